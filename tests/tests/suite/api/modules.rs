//! The life of a module, only through the API.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::{Place, shell};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::web::{Caller, await_ready};
use serde_json::{Value, json};

use super::{ONE, with_role};

const SHOP: &str = "/modules/shop";
const DEFINITION: &str = r#"kind = "farm"
vip = [{ address = "10.77.0.101", mode = "directed" }]
service = [{ protocol = "tcp", port = 8080 }]
process = [{ name = "httpd", regex = "^busybox httpd" }]
"#;

/// The files in the order of their paths. `start_both` first runs `line`.
pub(super) fn upload(line: &str) -> Value {
    let text = |path: &str, content: &str| json!({ "path": path, "content": content, "base64": null, "executable": path.starts_with("bin/") });
    json!({ "files": [
        text("bin/start_both", &format!("#!/bin/sh\n{line}\nexec busybox httpd -p 8080 -h $FARM_VAR\n")),
        text("bin/stop_both", "#!/bin/sh\n"),
        { "path": "logo.bin", "content": null, "base64": "AP8NCg==", "executable": false },
        text("module.toml", DEFINITION),
    ] })
}

#[test]
#[ignore = "slow"]
fn a_module_is_created_changed_run_and_removed() -> Result<()> {
    let farm = Farm::of("api-module", 1, |spec| spec)?;
    let admin = with_role(&farm, "admin")?;
    create(&admin)?;
    change_and_roll_back(&admin)?;
    run(&farm, &admin)?;
    admin.api("DELETE", SHOP, &Value::Null)?.json(200)?;
    admin.api("GET", SHOP, &Value::Null)?.problem(404, "unknown_module")
}

fn create(admin: &Caller) -> Result<()> {
    ensure!(admin.get("/templates")?["templates"][0] == "nginx");
    let template = admin.get("/templates/nginx")?["files"].to_string().replace("192.0.2.10", "10.77.0.101");
    let template = json!({ "files": serde_json::from_str::<Value>(&template)? });
    let planned = admin.api("PUT", "/modules/shop?dry_run=true", &template)?.json(200)?;
    ensure!(planned["revision"] == 0 && planned["changes"][0]["text"].is_string(), "{planned}");
    let broken = admin.api("PUT", SHOP, &upload("fi"))?.json(422)?;
    ensure!(
        broken["findings"][0]["file"] == "bin/start_both" && broken["findings"][0]["line"] == 2,
        "{broken}"
    );
    let mut escaping = upload("");
    escaping["files"][2]["path"] = json!("../logo.bin");
    admin.api("PUT", SHOP, &escaping)?.problem(422, "module_invalid")?;
    admin.with_header("If-Match", "*").api("PUT", SHOP, &upload(""))?.problem(404, "unknown_module")?;
    admin.api("PUT", SHOP, &upload("echo première"))?.json(200)?;
    ensure!(admin.get(SHOP)?["files"] == upload("echo première")["files"]);
    Ok(())
}

fn change_and_roll_back(admin: &Caller) -> Result<()> {
    let first = admin.api("GET", SHOP, &Value::Null)?;
    let second = upload("echo second");
    admin.api("PUT", SHOP, &second)?.problem(428, "revision_conflict")?;
    admin.with_header("If-None-Match", "*").api("PUT", SHOP, &second)?.problem(412, "revision_conflict")?;
    let editor = admin.with_header("If-Match", first.header("etag"));
    let mut statuses = std::thread::scope(|scope| {
        let edit = |line| Ok(editor.api("PUT", SHOP, &upload(line))?.status);
        let editors = ["echo a", "echo b", "echo c"].map(|line| scope.spawn(move || edit(line)));
        editors.into_iter().map(|editor| editor.join().expect("no panic")).collect::<Result<Vec<_>>>()
    })?;
    statuses.sort_unstable();
    ensure!(statuses == [200, 412, 412], "exactly one editor wins: {statuses:?}");
    admin.api("POST", "/modules/shop/rollback?dry_run=true", &Value::Null)?.json(200)?;
    let revisions = admin.get("/modules/shop/versions")?["revisions"].take();
    ensure!(revisions.as_array().map(Vec::len) == Some(2), "{revisions}");
    ensure!(admin.get(&format!("{SHOP}/versions/{}", revisions[0]["number"]))? == first.json(200)?);
    admin.api("POST", "/modules/shop/rollback", &Value::Null)?.json(200).map(drop)
}

fn run(farm: &Farm, admin: &Caller) -> Result<()> {
    let life = || Ok::<_, anyhow::Error>(admin.get("/modules/shop/status")?["lives"][0].take());
    let mut output = admin.follow("/api/v1/modules/shop/output?follow=true")?;
    admin.api("POST", "/modules/shop/start", &Value::Null)?.json(202)?;
    output.await_line("première")?;
    await_ready(farm, ONE, "shop", true)?;
    let vip = SocketAddr::from(([10, 77, 0, 101], 8080));
    farm.namespace(Place::Client).run(|| Ok(TcpStream::connect_timeout(&vip, Duration::from_secs(10))?))?;
    ensure!(admin.get("/modules/shop/owner?client=10.77.0.50")?["owner"] == life()?["node"]);

    let check = format!("{SHOP}/checks/{}", life()?["resources"][0]["name"].as_str().context("a check")?);
    for off in [true, false] {
        admin.api("PATCH", &check, &json!({ "off": off }))?.json(200)?;
        shell::await_value("the check is switched", LIMIT, || {
            Ok((life()?["resources"][0]["off"] == off).then_some(()))
        })?;
    }
    admin.api("PATCH", "/modules/shop/checks/none", &json!({ "off": true }))?.problem(409, "not_accepted")?;
    admin.api("DELETE", SHOP, &Value::Null)?.problem(409, "module_runs")?;
    for action in ["restart", "stopstart"] {
        admin.api("POST", &format!("{SHOP}/{action}"), &json!({ "no_drain": true }))?.json(202)?;
        output.await_line("première")?;
        await_ready(farm, ONE, "shop", true)?;
    }
    admin.api("POST", "/modules/shop/stop", &json!({ "node": "node1" }))?.json(202)?;
    let stopped = |life: &Value| life["place"] == "stop" && life["busy"] == false;
    shell::await_value("shop has stopped", LIMIT, || Ok(Some(life()?).filter(stopped)))?;
    admin.follow("/api/v1/modules/shop/log")?.await_line("shop").map(drop)
}
