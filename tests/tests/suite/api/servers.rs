//! Operating a farm of three servers: settings, downloads, streams and membership.

use anyhow::{Context, Result, ensure};
use farm_lab::{Mode, Place};
use farm_tests::farm::Farm;
use farm_tests::web::Caller;
use flate2::read::GzDecoder;
use serde_json::{Value, json};

use super::{ONE, with_role};

const TWO: Place = Place::Node(2);
const THREE: Place = Place::Node(3);

#[test]
#[ignore = "slow"]
fn a_farm_is_operated_through_the_api() -> Result<()> {
    let farm = Farm::up("api-farm", Mode::Directed)?;
    let admin = with_role(&farm, "admin")?;
    let printed: Value = farm.farmctl_json(ONE, &["module", "list"])?;
    ensure!(admin.get("/modules")?["modules"][0]["module"] == printed["modules"][0]["module"]);
    ensure!(admin.get("/servers/node1/counters")?["attached"] == true);
    admin.api("GET", "/servers/node2/counters", &Value::Null)?.problem(409, "other_node")?;
    change_settings(&farm, &admin)?;
    download(&admin)?;
    revoke_during_streams(&farm, &admin)?;

    let invitation = admin.api("POST", "/invitations", &json!({ "role": "witness" }))?.json(200)?;
    ensure!(invitation["command"].as_str().is_some_and(|line| line.contains("node join")), "{invitation}");
    admin.api("POST", "/farm/secure", &Value::Null)?.json(200)?;
    admin.api("DELETE", "/servers/node3?now=true", &Value::Null)?.json(202)?;
    farm.await_shared_by(&[ONE, TWO]).map(drop)
}

fn change_settings(farm: &Farm, admin: &Caller) -> Result<()> {
    let maintenance = "/servers/node2/maintenance";
    admin.api("PUT", &format!("{maintenance}?dry_run=true"), &Value::Null)?.json(200)?;
    ensure!(admin.get("/servers/node2")?["maintenance"].is_null());
    admin.api("PUT", maintenance, &json!({ "reason": "<b>\"disque\" à 100 %" }))?.json(200)?;
    farm.await_shared_by(&[ONE, THREE])?;
    admin.api("DELETE", &format!("{maintenance}?dry_run=true"), &Value::Null)?.json(200)?;
    ensure!(admin.get("/servers/node2")?["maintenance"]["reason"] == "<b>\"disque\" à 100 %");
    admin.api("DELETE", maintenance, &Value::Null)?.json(200)?;
    farm.await_shared_by(&[ONE, TWO, THREE])?;

    let service = json!({ "vip": "10.77.0.102", "port": 25, "criterion": "source-port" });
    admin.api("POST", "/modules/mail/services", &service)?.json(200)?;
    ensure!(farm.farmctl(ONE, &["service", "list"])?.contains("10.77.0.102"));
    admin.api("DELETE", "/modules/mail/services?vip=10.77.0.102&port=25", &Value::Null)?.json(200)?;
    ensure!(!farm.farmctl(ONE, &["service", "list"])?.contains("10.77.0.102"));
    Ok(())
}

fn download(admin: &Caller) -> Result<()> {
    let backup = admin.api("GET", "/farm/backup", &Value::Null)?;
    ensure!(
        backup.header("content-disposition").starts_with("attachment; filename=\"farm-backup-"),
        "{backup}"
    );
    ensure!(backup.text().contains("node3"));
    let support = admin.api("GET", "/farm/support", &Value::Null)?;
    let directory = tempfile::tempdir()?;
    tar::Archive::new(GzDecoder::new(&support.body[..])).unpack(&directory)?;
    let read = |path: &str| std::fs::read(directory.path().join("farm-snapshot").join(path));
    let manifest: Value = serde_json::from_slice(&read("MANIFEST.json")?)?;
    let files = manifest["files"].as_object().context("files")?;
    ensure!(files.keys().any(|path| path.starts_with("node3/")), "{manifest}");
    for (path, size) in files {
        ensure!(*size == read(path)?.len(), "{path}");
    }
    Ok(())
}

fn revoke_during_streams(farm: &Farm, admin: &Caller) -> Result<()> {
    let created = admin.api("POST", "/tokens", &json!({ "name": "wall", "role": "monitor" }))?.json(200)?;
    let wall = Caller::new(farm, ONE)?.with_token(created["token"].as_str().context("a token")?);
    let mut events = wall.follow("/api/v1/events?follow=true&last=1")?;
    let mut status = wall.with_header("Accept", "text/event-stream").follow("/api/v1/live")?;
    let mut page = wall.follow("/api/live")?;
    events.await_line("schema")?;
    admin.api("PATCH", "/farm", &json!({ "name": "north" }))?.json(200)?;
    ensure!(
        events.await_line("north")?.starts_with('{') && status.await_line("north")?.starts_with("data: {")
    );
    page.await_line("north")?;
    admin.api("DELETE", "/tokens/wall", &Value::Null)?.json(200)?;
    events.await_line("api_token_invalid")?;
    status.await_line("api_token_invalid")?;
    [events, status, page].into_iter().try_for_each(|stream| stream.await_end())
}
