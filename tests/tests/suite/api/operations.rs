//! Long actions are followed to their end, also on another server than the one that was asked.

use anyhow::{Context, Result, ensure};
use farm_lab::{Mode, Place};
use farm_tests::farm::Farm;
use farm_tests::web::Caller;
use serde_json::{Value, json};

use super::ONE;
use super::modules::upload;

const TWO: Place = Place::Node(2);

#[test]
#[ignore = "slow"]
fn an_operation_outlives_the_server_that_was_asked() -> Result<()> {
    let farm = Farm::up("api-operation", Mode::Directed)?;
    let token = farm.create_token(ONE, "admin", "admin")?;
    let [one, two] =
        [Caller::new(&farm, ONE)?.with_token(&token), Caller::new(&farm, TWO)?.with_token(&token)];
    let directory = tempfile::tempdir()?;
    let (hold, fail) = (directory.path().join("hold"), directory.path().join("fail"));
    let script =
        format!("while [ -e {} ]; do sleep 0.1; done; [ ! -e {} ] || exit 1", hold.display(), fail.display());
    one.api("PUT", "/modules/shop", &upload(&script))?.json(200)?;
    let on_two = json!({ "node": "node2" });

    ensure!(finish(&one, "POST", "/servers/node3/restart", &Value::Null)?["state"] == "done");
    ensure!(one.api("POST", "/modules/shop/stop?dry_run=true", &on_two)?.json(202)?["operation"].is_null());
    one.api("GET", "/operations/start", &Value::Null)?.problem(404, "unknown_operation")?;

    std::fs::write(&hold, "")?;
    let reply = one.with_header("Prefer", "wait=1").api("POST", "/modules/shop/start", &on_two)?;
    let begun = reply.json(202)?;
    ensure!(begun["nodes"][0]["name"] == "node2" && begun["operation"]["state"] == "running", "{begun}");
    let path = format!("/operations/{}", begun["operation"]["id"].as_str().context("an id")?);
    ensure!(reply.header("location") == format!("/api/v1{path}"), "{reply}");

    farm.kill_farmd(ONE)?;
    let mut stream = two.follow(&format!("/api/v1{path}?follow=true"))?;
    stream.await_line(r#""state":"running""#)?;
    std::fs::remove_file(&hold)?;
    let ended = two.with_header("Prefer", "wait=50").get(&path)?;
    ensure!(ended["servers"] == json!([{ "name": "node2", "state": "done", "text": "UP" }]), "{ended}");
    stream.await_line(r#""state":"done""#)?;
    stream.await_end()?;

    ensure!(finish(&two, "POST", "/modules/shop/stop", &on_two)?["state"] == "done");
    std::fs::write(&fail, "")?;
    let failed = finish(&two, "POST", "/modules/shop/start", &on_two)?;
    ensure!(failed["state"] == "failed" && failed["servers"].to_string().contains("start_both"), "{failed}");

    ensure!(finish(&two, "DELETE", "/servers/node1", &Value::Null)?["state"] == "done");
    // Not through the API, because a removal replaces the authority that the callers trust.
    let left: Value = farm.farmctl_json(TWO, &["node", "list"])?;
    ensure!(left["nodes"].as_array().map(Vec::len) == Some(2), "{left}");
    Ok(())
}

/// The operation of an action, after its end.
fn finish(caller: &Caller, method: &str, path: &str, body: &Value) -> Result<Value> {
    Ok(caller.with_header("Prefer", "wait=50").api(method, path, body)?.json(202)?["operation"].take())
}
