use std::fs;
use std::os::unix::fs::PermissionsExt;

use farm_auth::certificate::self_signed;
use tempfile::TempDir;

use super::*;

const NODE: &str = "name = 'node1'\n[[address]]\nnetwork = 'lan'\nip = '127.0.0.2'\n";
const DAY: Duration = Duration::from_hours(24);

fn start(directory: &TempDir, confirm_within: Duration) -> Arc<Console> {
    let config = Config::load(&directory.path().join("farmd.toml"), None).unwrap();
    Arc::new(Console { confirm_within, ..Console::new(config, Journal::open(directory.path(), "node1")) })
}

fn configured(http: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("farmd.toml"), format!("{NODE}{http}")).unwrap();
    directory
}

fn named(name: &str) -> v1::ConsoleSetRequest {
    v1::ConsoleSetRequest { names: vec![name.into()], ..Default::default() }
}

fn listening_on(addresses: &[&str]) -> v1::ConsoleSetRequest {
    v1::ConsoleSetRequest {
        listen: addresses.iter().map(ToString::to_string).collect(),
        ..Default::default()
    }
}

fn upload(issued: SystemTime) -> v1::ConsoleSetRequest {
    let directory = tempfile::tempdir().unwrap();
    let [certificate, key] = ["crt", "key"].map(|name| directory.path().join(name));
    let files = farm_auth::certificate::PemFiles { certificate, key };
    self_signed(&files, &ServerNames { dns: ["a.example".into()].into(), ..Default::default() }, issued)
        .unwrap();
    let [certificate, key] = [files.certificate, files.key].map(|path| fs::read_to_string(path).unwrap());
    v1::ConsoleSetRequest { certificate, key, ..Default::default() }
}

#[tokio::test]
async fn unconfirmed_changes_revert_to_the_confirmed_settings() {
    let directory = configured("");
    let console = start(&directory, Duration::from_millis(20));
    let before = console.show();
    console.clone().set(named("a.example")).await.unwrap();
    let changed = console.clone().set(listening_on(&["127.0.0.1", "0.0.0.0"])).await.unwrap();
    assert_eq!([changed.listen, changed.urls], [["0.0.0.0"], ["https://a.example:9010/"]]);
    assert_eq!(start(&directory, DAY).show(), before, "after a restart");
    let mut settings = console.watch();
    tokio::time::timeout(CONFIRM_WITHIN, settings.changed()).await.unwrap().unwrap();
    assert_eq!(console.show(), before);
    assert_eq!(console.confirm().await.unwrap_err().code, "console_unchanged");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_confirmation_changes_only_its_keys_in_the_file() {
    let directory = configured("");
    let (console, path) = (start(&directory, DAY), directory.path().join("farmd.toml"));
    let by_hand = format!("{NODE}[http]\n# above\nnames = [] # beside\nlisten = ['::']\n");
    fs::write(&path, "[http").unwrap();
    console.clone().set(named("a.example")).await.unwrap();
    assert_eq!(console.confirm().await.unwrap_err().code, "console_not_saved");
    fs::write(&path, &by_hand).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    assert_eq!(console.confirm().await.unwrap().reverts_in_ms, None);
    assert_eq!(fs::read_to_string(&path).unwrap(), by_hand.replace("[]", "[\"a.example\"]"));
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o640);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_uploaded_certificate_is_stored_privately_and_removed_with_its_setting() {
    let directory = configured("[http]\ncertificate = '/nonexistent/a'\nkey = '/nonexistent/b'\n");
    let (console, pem) = (start(&directory, DAY), directory.path().join("farmd.https.pem"));
    console.clone().set(upload(SystemTime::now())).await.unwrap();
    assert!(!pem.exists());
    let confirmed = console.confirm().await.unwrap();
    assert!(confirmed.certificate_expires_ms.is_some());
    assert_eq!(start(&directory, DAY).show(), confirmed);
    assert_eq!(pem.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    console.clone().set(v1::ConsoleSetRequest { no_certificate: true, ..Default::default() }).await.unwrap();
    console.confirm().await.unwrap();
    assert!(!pem.exists() && start(&directory, DAY).show().certificate.is_empty());
}

#[tokio::test]
async fn a_mistake_is_named_and_changes_nothing() {
    let (directory, now) = (configured(""), SystemTime::now());
    let console = start(&directory, DAY);
    let before = console.show();
    for (request, cause) in [
        (named("https://a.example"), "without https://"),
        (listening_on(&["127.0.0.1:9010"]), "is not an IP address"),
        (listening_on(&["203.0.113.77"]), "not an address of this machine"),
        (v1::ConsoleSetRequest { key: upload(now).key, ..upload(now) }, "has no certificate for the key"),
        (upload(now - 900 * DAY), "has expired"),
    ] {
        let refusal = console.clone().set(request).await.unwrap_err().fact;
        assert!(refusal.contains(cause) && console.show() == before, "{refusal}");
    }
}

#[test]
fn the_warning_about_a_certificate_begins_yellow_and_turns_red_before_it_expires() {
    let now = SystemTime::now();
    let request = upload(now);
    let own = OwnCertificate::uploaded(&request.certificate, &request.key).unwrap();
    // A self-signed certificate lasts 820 days.
    let is_yellow =
        [805, 807, 817, 821].map(|day| own.condition("node1", now + day * DAY).map(|open| open.passing));
    assert_eq!(is_yellow, [None, Some(true), Some(false), Some(false)]);
}
