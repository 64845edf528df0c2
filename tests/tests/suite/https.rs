//! TLS on the ports for clients, as curl and OpenSSL see it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Result, ensure};
use farm_lab::{Place, shell};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::web::{HTTP_PORT, ask};

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const THREE: Place = Place::Node(3);
pub(crate) const NAME: &str = "farm.example.org";
/// The exit code of curl for a certificate that it does not trust.
const UNTRUSTED: i32 = 60;

/// Requests `url` from `node`, whatever host it names.
fn curl(farm: &Farm, node: Place, trusted: &Path, url: &str, more: &[&str]) -> Result<Output> {
    let mut curl = farm.command(Place::Client, "curl")?;
    curl.args([
        "-sSfi",
        "-m",
        "10",
        "--noproxy",
        "*",
        "--connect-to",
        &format!("::{}:", node.address()),
        url,
    ]);
    Ok(curl.args(more).arg("--cacert").arg(trusted).output()?)
}

/// Whether a client that trusts `trusted` accepts `node` as `host`.
pub(crate) fn accepts(farm: &Farm, node: Place, trusted: &Path, host: impl ToString) -> Result<bool> {
    let output =
        curl(farm, node, trusted, &format!("https://{}:{HTTP_PORT}/healthz", host.to_string()), &[])?;
    ensure!(matches!(output.status.code(), Some(0 | UNTRUSTED)), "{output:?}");
    Ok(output.status.success())
}

/// Waits until one exported authority covers the names and addresses of all `servers`, and returns a copy.
fn await_authority(farm: &Farm, servers: &[Place], file: &str) -> Result<PathBuf> {
    let path = farm.directory(ONE)?.join(file);
    shell::await_value("one authority covers all servers", LIMIT, || {
        let Ok(pem) = farm.farmctl(ONE, &["access", "certificate"]) else { return Ok(None) };
        fs::write(&path, pem)?;
        for node in servers {
            if !accepts(farm, *node, &path, node)? || !accepts(farm, *node, &path, node.address())? {
                return Ok(None);
            }
        }
        Ok(Some(path.clone()))
    })
}

fn start(farm: &Farm, node: Place, http: &str) -> Result<()> {
    let config = farm.configure(node)?;
    fs::write(&config, format!("{}\n[http]\n{http}\n", fs::read_to_string(&config)?))?;
    farm.start_farmd(node)?;
    let answers = || Ok(ask(farm, Place::Client, node.address().into(), "/healthz").ok().map(drop));
    shell::await_value("it answers without TLS", LIMIT, answers)
}

#[test]
fn one_authority_covers_all_servers_until_one_is_removed() -> Result<()> {
    let farm = Farm::bare("https", 3)?;
    start(&farm, ONE, "")?;
    start(&farm, TWO, "")?;
    start(&farm, THREE, &format!("names = ['{NAME}', '203.0.113.7']"))?;
    let self_signed = farm.directory(ONE)?.join("data/https.crt");
    ensure!(accepts(&farm, ONE, &self_signed, ONE.address())? && accepts(&farm, ONE, &self_signed, ONE)?);

    farm.farmctl(ONE, &["cluster", "init", "--profile", "standard"])?;
    let first = await_authority(&farm, &[ONE], "first.crt")?;
    farm.join(TWO, ONE)?;
    farm.join(THREE, ONE)?;
    let all = await_authority(&farm, &[ONE, TWO, THREE], "all.crt")?;
    ensure!(accepts(&farm, THREE, &all, NAME)? && accepts(&farm, THREE, &all, "203.0.113.7")?);
    ensure!(!accepts(&farm, TWO, &all, NAME)?, "only node3 has that name");
    ensure!(accepts(&farm, TWO, &first, TWO.address())?, "the first copy covers the same network");
    ensure!(!accepts(&farm, THREE, &first, NAME)? && !accepts(&farm, THREE, &first, "203.0.113.7")?);
    every_kind_of_client_is_served(&farm, &all)?;

    farm.farmctl(ONE, &["node", "leave", "node3"])?;
    for node in [ONE, TWO] {
        let replaced = || Ok((!accepts(&farm, node, &all, node.address())?).then_some(()));
        shell::await_value("the key that node3 knows is out of use", LIMIT, replaced)?;
    }
    await_authority(&farm, &[ONE, TWO], "last.crt").map(drop)
}

fn every_kind_of_client_is_served(farm: &Farm, trusted: &Path) -> Result<()> {
    for options in [&["--tls-max", "1.2"][..], &["--http1.0"], &["--haproxy-protocol"]] {
        let output = curl(farm, TWO, trusted, &format!("https://node2:{HTTP_PORT}/healthz"), options)?;
        ensure!(output.status.success(), "{options:?}: {output:?}");
    }
    let empty_message = farm.directory(ONE)?.join("message");
    fs::write(&empty_message, [0; 5])?;
    let body = format!("@{}", empty_message.display());
    let grpc = ["--http2-prior-knowledge", "-H", "content-type: application/grpc", "--data-binary", &body];
    for scheme in ["http", "https"] {
        let output =
            curl(farm, TWO, trusted, &format!("{scheme}://node2:7600/grpc.health.v1.Health/Check"), &grpc)?;
        ensure!(String::from_utf8_lossy(&output.stdout).contains("grpc-status: 0"), "{scheme}: {output:?}");
    }
    Ok(())
}

/// Makes a certificate for [`NAME`] that lasts ten days, with a key of `kind`, and returns both files.
pub(crate) fn issue(stem: &Path, kind: &str) -> Result<[PathBuf; 2]> {
    let [certificate, key] = ["crt", "key"].map(|extension| stem.with_extension(extension));
    let options = format!(
        "req -x509 -days 10 -nodes -subj /CN={NAME} -addext subjectAltName=DNS:{NAME} -newkey {kind}"
    );
    shell::run(
        Command::new("openssl")
            .args(options.split(' '))
            .arg("-out")
            .arg(&certificate)
            .arg("-keyout")
            .arg(&key),
    )?;
    Ok([certificate, key])
}

#[test]
fn an_own_certificate_is_replaced_without_a_restart() -> Result<()> {
    let farm = Farm::bare("https-own", 1)?;
    let home = farm.directory(ONE)?;
    let [certificate, key] = issue(&home.join("own"), "rsa:2048")?;
    let [new, new_key] = issue(&home.join("new"), "ec -pkeyopt ec_paramgen_curve:P-384")?;
    start(&farm, ONE, &format!("names = ['{NAME}']\ncertificate = {certificate:?}\nkey = {key:?}"))?;
    farm.farmctl(ONE, &["cluster", "init", "--profile", "standard"])?;
    ensure!(accepts(&farm, ONE, &certificate, NAME)?);

    fs::copy(new_key, key)?;
    ensure!(accepts(&farm, ONE, &certificate, NAME)?, "half a renewal changes nothing");
    let event = farm.await_event(ONE, "certificate_invalid", 0)?;
    ensure!(event.text.contains("own.crt has no certificate for the key"), "{event:?}");
    let check =
        || shell::run(farm.command(ONE, "farmd")?.args(["--check", "--config"]).arg(home.join("farmd.toml")));
    ensure!(check().is_err_and(|error| format!("{error:#}").contains("certificate_invalid")));

    fs::copy(&new, certificate)?;
    ensure!(accepts(&farm, ONE, &new, NAME)?);
    check().map(drop)
}

#[test]
#[ignore = "slow"]
fn console_settings_apply_at_once_and_survive_a_restart_only_if_confirmed() -> Result<()> {
    let farm = Farm::of("https-set", 2, |spec| spec)?;
    let console = |words: &[&str]| farm.farmctl(TWO, &[&["access", "console"], words].concat());
    let restart = || farm.kill_farmd(TWO).and_then(|()| farm.start_farmd(TWO));
    let await_listening = |wanted: bool| {
        let listens = || ask(&farm, Place::Client, TWO.address().into(), "/healthz").is_ok();
        shell::await_value("the listener follows", LIMIT, || Ok((listens() == wanted).then_some(())))
    };
    console(&["set", "--names", NAME])?;
    shell::await_value("the authority covers the new name", LIMIT, || {
        Ok(accepts(&farm, TWO, &await_authority(&farm, &[TWO], "farm.crt")?, NAME)?.then_some(()))
    })?;
    console(&["set", "--listen", "127.0.0.1"])?;
    await_listening(false)?;
    restart()?;
    await_listening(true)?;
    ensure!(!console(&["show"])?.contains(NAME) && console(&["confirm"]).is_err());

    let [certificate, key] = issue(&farm.directory(TWO)?.join("own"), "rsa:2048")?;
    console(&["set", "--certificate", &certificate.to_string_lossy(), "--key", &key.to_string_lossy()])?;
    ensure!(accepts(&farm, TWO, &certificate, NAME)?);
    console(&["confirm"])?;
    restart()?;
    await_listening(true)?;
    ensure!(accepts(&farm, TWO, &certificate, NAME)?);
    shell::await_value("the other server warns", LIMIT, || {
        let status = farm.farmctl(ONE, &["cluster", "status", "--json"]).unwrap_or_default();
        Ok(status.contains("the HTTPS certificate of node2 expires").then_some(()))
    })
}
