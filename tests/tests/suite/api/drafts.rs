//! From a draft to a revision: import, probe, and authors.

use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use farm_lab::{Mode, Place, shell};
use farm_tests::farm::Farm;
use farm_tests::web::Caller;
use serde_json::{Value, json};

use super::modules::upload;
use super::{ONE, PASSWORD, with_role};

const TWO: Place = Place::Node(2);
const DRAFT: &str = r#"kind = "farm"
vip = [{ address = "10.77.0.101", mode = "directed" }]
service = [{ protocol = "tcp", port = 8080 }, { protocol = "udp", port = 8080 }]
check = [{ name = "port", tcp = "8080" }, { name = "own", program = "start_both" }]
"#;
const USERCONFIG: &str = r#"<safe><service mode="farm"><vip>
<interface_list><interface><virtual_interface type="vmac_directed">
<virtual_addr addr="10.77.0.102" where="alias"/>
</virtual_interface></interface></interface_list>
<loadbalancing_list><group name="web"><rule port="8082" proto="tcp" filter="on_addr"/></group></loadbalancing_list>
</vip><user/></service></safe>
"#;

#[test]
#[ignore = "slow"]
fn drafts_are_probed_imported_and_applied() -> Result<()> {
    let farm = Farm::up("con-drafts", Mode::Directed)?;
    let (admin, directory) = (with_role(&farm, "admin")?, tempfile::tempdir()?);
    probe(&farm, &admin, &directory.path().join("ran"))?;
    authors(&farm, &admin)?;
    import(&farm, directory.path())?;
    import_mistakes(&admin, directory.path())
}

fn probe(farm: &Farm, admin: &Caller, trace: &Path) -> Result<()> {
    let mut draft = upload(&format!("touch {}", trace.display()));
    draft["files"][3]["content"] = json!(DRAFT);
    let _taken = farm
        .namespace(TWO)
        .run(|| Ok((TcpListener::bind("0.0.0.0:8080")?, UdpSocket::bind("0.0.0.0:8080")?)))?;
    let servers = admin.api("POST", "/modules/shop/probe", &draft)?.json(200)?["servers"].take();
    let results = |at: usize| {
        let (ports, checks) = (&servers[at]["ports"], &servers[at]["checks"]);
        json!([ports[0]["state"], ports[1]["state"], checks[0]["result"], checks[1]["result"]])
    };
    ensure!(results(0) == json!(["free", "free", "failing", "skipped"]), "{servers}");
    ensure!(results(1) == json!(["taken", "taken", "passing", "skipped"]), "{servers}");
    ensure!(
        servers[1]["ports"][0]["holder"].to_string().contains(&format!("(pid {})", std::process::id())),
        "{servers}"
    );
    ensure!(!trace.exists(), "a program of the draft has run");
    draft["files"][3]["content"] = json!("kind = ");
    admin.api("POST", "/modules/shop/probe", &draft)?.problem(422, "module_invalid")
}

fn authors(farm: &Farm, admin: &Caller) -> Result<()> {
    admin.api("PUT", "/modules/shop", &upload("echo first"))?.json(200)?;
    farm.add_user(TWO, "marie", "admin", PASSWORD)?;
    let marie =
        Caller::new(farm, TWO)?.log_in("marie", PASSWORD)?.with_header("Sec-Fetch-Site", "same-origin");
    marie.with_header("If-Match", "*").api("PUT", "/modules/shop", &upload("echo second"))?.json(200)?;
    farm.farmctl(TWO, &["module", "rollback", "shop"])?;
    farm.await_applied()?;
    let revisions = admin.get("/modules/shop/versions")?["revisions"].take();
    for (at, author) in ["admin", "marie", "root"].into_iter().enumerate() {
        ensure!(revisions[at]["author"] == author && revisions[at]["applied_ms"] != 0, "{revisions}");
    }
    ensure!(farm.farmctl(Place::Node(3), &["module", "history", "shop"])?.contains("marie"));
    farm.farmctl(ONE, &["module", "start", "shop", "--wait"])?;
    let own = admin.api("POST", "/modules/shop/probe", &upload(""))?.json(200)?;
    ensure!(own["servers"][1]["ports"][0]["state"] == "own", "{own}");
    Ok(())
}

fn import(farm: &Farm, directory: &Path) -> Result<()> {
    let script = "#!/bin/sh\necho from SafeKit\n";
    for (folder, name, text) in [
        ("old/conf", "userconfig.xml", USERCONFIG),
        ("old/bin", "start_both", script),
        ("old/bin", "stop_both", script),
    ] {
        fs::create_dir_all(directory.join(folder))?;
        fs::write(directory.join(folder).join(name), text)?;
    }
    sh(directory, "cd old && zip -qr ../My_App.safe conf bin")?;
    let farmctl =
        |args: [&str; 3]| shell::run(farm.command(ONE, "farmctl")?.current_dir(directory).args(args));
    ensure!(farmctl(["module", "import", "My_App.safe"])?.contains("created my-app/"));
    ensure!(fs::read_to_string(directory.join("my-app/bin/start_both"))?.contains("echo from SafeKit"));
    ensure!(farmctl(["module", "probe", "my-app"])?.matches("10.77.0.102 8082/tcp").count() == 3);
    farmctl(["module", "apply", "my-app"]).map(drop)
}

fn import_mistakes(admin: &Caller, directory: &Path) -> Result<()> {
    let import = |script: &str, status| -> Result<Value> {
        let upload = json!({ "module": "old", "base64": sh(directory, &format!("({script}) | base64"))? });
        admin.api("POST", "/imports/safekit", &upload)?.json(status)
    };
    for script in
        ["zip -qr - old", "zip -0qr stored.zip old && cat stored.zip", "cat old/conf/userconfig.xml"]
    {
        ensure!(import(script, 200)?["files"].to_string().contains("10.77.0.102"), "{script}");
    }
    for (script, cause) in [
        ("head -c 300 My_App.safe", "incomplete"),
        ("sed s/SafeKit/SafeKat/ stored.zip", "damaged"),
        ("zip -qr -P secret - old", "encrypted"),
        ("zip -qr - old/bin", "neither"),
        ("tar cz old", "neither"),
        ("truncate -s 9M old/large && zip -qr - old", "8 MiB"),
    ] {
        let problem = import(script, 400)?;
        ensure!(
            problem["code"] == "bad_archive" && problem["fact"].to_string().contains(cause),
            "{script}: {problem}"
        );
    }
    Ok(())
}

fn sh(directory: &Path, script: &str) -> Result<String> {
    shell::run(Command::new("sh").current_dir(directory).args(["-c", script]))
}
