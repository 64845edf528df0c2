//! What released versions stored opens whole, and says what it said before. `tests/released` has a folder for each version of
//! a stored format, named after the commit that introduced or released it (docs/formats.md).

use std::fs::{read_dir, read_to_string};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use farm_lab::{Place, shell};
use farm_tests::farm::{Farm, LIMIT, farmctl_problem};
use farm_tests::load::Load;
use serde_json::Value;

const ONE: Place = Place::Node(1);
const ALL: [Place; 3] = [ONE, Place::Node(2), Place::Node(3)];
const LEVEL: u32 = farm_core::apply::LEVEL.0;
/// What depends on the moment, not on what is stored.
const MOMENTARY: [&str; 16] = [
    "answered_by",
    "applied",
    "cause",
    "commit_index",
    "epoch",
    "feature_level",
    "history",
    "leader",
    "lease_left_ms",
    "loops",
    "open_changes",
    "run",
    "silent_ms",
    "since_ms",
    "term",
    "version",
];

fn releases() -> Result<Vec<PathBuf>> {
    let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("released");
    let mut found = read_dir(all)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    found.sort();
    ensure!(!found.is_empty(), "there is no release to open");
    Ok(found)
}

/// The first field of `before` that `now` lacks or has another value for. Fields may be added.
fn difference(before: &Value, now: &Value) -> Option<String> {
    match (before, now) {
        (Value::Object(before), Value::Object(now)) => {
            before.iter().filter(|(key, _)| !MOMENTARY.contains(&key.as_str())).find_map(|(key, value)| {
                let found = now.get(key).map_or(Some(" is missing".into()), |now| difference(value, now));
                found.map(|found| format!(".{key}{found}"))
            })
        }
        (Value::Array(before), Value::Array(now)) if before.len() == now.len() => before
            .iter()
            .zip(now)
            .enumerate()
            .find_map(|(at, (before, now))| difference(before, now).map(|found| format!("[{at}]{found}"))),
        _ => (before != now).then(|| format!(" was {before} and is {now}")),
    }
}

fn answer(farm: &Farm, node: Place, args: &[&str]) -> Result<Value> {
    let output = farm.farmctl_output(node, args)?;
    serde_json::from_slice(&output.stdout).with_context(|| format!("{args:?}: {output:?}"))
}

fn said(release: &Path, file: &str) -> Result<Value> {
    Ok(serde_json::from_str(&read_to_string(release.join(file))?)?)
}

/// Waits until `farmctl` says what the release said `before`.
fn says_the_same(farm: &Farm, before: &Value, args: &[&str]) -> Result<()> {
    let mut differs = None;
    let same = shell::await_value("the answer of the release", LIMIT, || {
        differs = difference(before, &answer(farm, ONE, args)?);
        Ok(differs.is_none().then_some(()))
    });
    same.with_context(|| format!("{args:?}{}", differs.unwrap_or_default()))
}

/// Gives each node the data, the secret and the `farmd.toml` of the release, with the paths of this lab.
fn install(farm: &Farm, release: &Path) -> Result<()> {
    let unpacked = tempfile::tempdir()?;
    let archive = release.join("data.tar.gz");
    shell::run(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(unpacked.path()))?;
    for node in ALL {
        let config = farm.configure(node)?;
        let home = farm.directory(node)?;
        let of_lab = read_to_string(&config)?;
        let released = read_to_string(unpacked.path().join(node.to_string()).join("farmd.toml"))?;
        let with_own_path = |line: &str| {
            let key = line.split(" = ").next().filter(|key| line.contains("/") && !key.is_empty());
            let own = key.and_then(|key| of_lab.lines().find(|own| own.starts_with(&format!("{key} = "))));
            own.unwrap_or(line).to_owned() + "\n"
        };
        std::fs::write(&config, released.lines().map(with_own_path).collect::<String>())?;
        std::fs::remove_dir_all(home.join("data"))?;
        let data = unpacked.path().join(node.to_string()).join("data");
        shell::run(Command::new("cp").arg("-a").arg(data).arg(&home))?;
    }
    let secret = farm.directory(ONE)?.with_file_name("secret");
    let released = unpacked.path().join("secret");
    // A farm that was founded with keys has none.
    if !released.exists() {
        return Ok(std::fs::remove_file(secret)?);
    }
    shell::run(Command::new("cp").arg("-a").arg(released).arg(secret)).map(drop)
}

#[test]
fn servers_go_on_with_what_a_release_stored() -> Result<()> {
    for release in releases()? {
        let farm = Farm::bare("released", 3)?;
        install(&farm, &release)?;
        for node in ALL {
            farm.start_nginx(node)?;
            farm.spawn_farmd(node)?;
        }
        ALL.iter().try_for_each(|node| farm.await_farmd(*node))?;
        let mut status = said(&release, "status.json")?;
        let level = status["feature_level"].as_u64().context("the status has no feature level")?;
        // With the data of an earlier level, these servers are a farm whose upgrade is not finished.
        if level < LEVEL.into()
            && let Some(Value::Array(advice)) = status.get_mut("recommendations")
        {
            advice.insert(0, serde_json::json!({"code": "upgrade_unfinished"}));
        }
        says_the_same(&farm, &status, &["cluster", "status", "--json"])?;
        says_the_same(&farm, &said(&release, "nodes.json")?, &["node", "list", "--json"])?;
        says_the_same(&farm, &said(&release, "services.json")?, &["service", "list", "--json"])?;
        says_the_same(&farm, &said(&release, "module-shop.json")?, &["module", "show", "shop", "--json"])?;
        ensure!(u64::from(farm.status(ONE)?.feature_level) == level, "the level rose by itself");
        if level < LEVEL.into() {
            finalizes(&farm, level)?;
        }
        accepts_the_same_credentials(&farm, &release, || Ok(release.join("authority.pem")))?;
        let events = farm.events(ONE)?;
        ensure!(events.iter().any(|event| event.kind == "cluster_founded"), "the journal: {events:?}");
        let load = Load::start(&farm, Place::Client)?;
        load.await_answers_of(&ALL)?;
        load.upheld(ONE)?;
    }
    Ok(())
}

/// From feature level 3 on, the data includes a certificate authority and a token. If it has a user, `login` is the login form.
fn accepts_the_same_credentials(
    farm: &Farm,
    release: &Path,
    authority: impl Fn() -> Result<PathBuf>,
) -> Result<()> {
    if !release.join("token").exists() {
        return Ok(());
    }
    let status = |path: &str, args: &[&str]| {
        let mut curl = farm.command(Place::Client, "curl")?;
        curl.args(["-sS", "-m", "10", "-o", "/dev/null", "-w", "%{http_code}", "--cacert"]).arg(authority()?);
        shell::run(curl.args(args).arg(format!("https://{}:9010{path}", ONE.address())))
    };
    shell::await_value("a certificate from the authority", LIMIT, || Ok(status("/healthz", &[]).ok()))?;
    assert_eq!(status("/metrics", &[])?, "401");
    assert_eq!(
        status("/metrics", &["--oauth2-bearer", read_to_string(release.join("token"))?.trim()])?,
        "200"
    );
    let login = release.join("login");
    if login.exists() {
        assert_eq!(status("/login", &["--data", read_to_string(login)?.trim()])?, "303");
    }
    Ok(())
}

/// What the release did not know can be used when people say so, and not before.
fn finalizes(farm: &Farm, level: u64) -> Result<()> {
    let rename = ["cluster", "rename", "renamed", "--json"];
    if level == 1 {
        let problem = farmctl_problem(&farm.farmctl_output(ONE, &rename)?)?;
        ensure!(problem.code == "level_not_final", "{problem:?}");
    }
    farm.farmctl(ONE, &["cluster", "finalize"])?;
    farm.await_status(ALL[2], "it uses the new level", LIMIT, |s| s.feature_level == LEVEL)?;
    farm.farmctl(ALL[2], &rename)?;
    farm.await_status(ALL[1], "all know the new name", LIMIT, |s| s.name == "renamed").map(drop)
}

#[test]
fn a_fresh_server_restores_the_backup_of_a_release() -> Result<()> {
    for release in releases()? {
        let farm = Farm::bare("restored", 1)?;
        farm.configure(ONE)?;
        let restored = farm.restore(ONE, &release.join("backup.farm"), &["--yes"])?;
        ensure!(restored.status.success(), "{restored:?}");
        farm.start_nginx(ONE)?;
        farm.start_farmd(ONE)?;
        says_the_same(&farm, &said(&release, "services.json")?, &["service", "list", "--json"])?;
        let before = said(&release, "module-shop.json")?;
        let now = answer(&farm, ONE, &["module", "show", "shop", "--json"])?;
        for setting in ["vips", "services", "drain_ms", "kind"] {
            let differs = difference(&before["module"][setting], &now["module"][setting]);
            ensure!(differs.is_none(), "{setting}{}", differs.unwrap_or_default());
        }
        let exported = farm.directory(ONE)?.join("shop");
        farm.farmctl(ONE, &["module", "export", "shop", &exported.to_string_lossy()])?;
        ensure!(read_to_string(exported.join("module.toml"))?.contains("[[service]]"));
        // A restore replaces the authority, because the old servers know its key.
        accepts_the_same_credentials(&farm, &release, || farm.authority(ONE))?;
    }
    Ok(())
}

#[test]
fn a_value_that_changed_is_named() {
    let before = serde_json::json!({"a": [{"b": 1, "term": 1}], "c": "x"});
    let now = |b: u8, c: &str| serde_json::json!({"a": [{"b": b, "term": 2, "new": 0}], "c": c});
    assert_eq!(difference(&before, &now(1, "x")), None);
    assert_eq!(difference(&before, &now(2, "x")).as_deref(), Some(".a[0].b was 1 and is 2"));
    assert_eq!(
        difference(&before, &serde_json::json!({"a": []})).as_deref(),
        Some(".a was [{\"b\":1,\"term\":1}] and is []")
    );
}
