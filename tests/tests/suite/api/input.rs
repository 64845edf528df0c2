//! Mistakes are refused with their cause, and neither they nor dry runs change anything.

use anyhow::{Result, ensure};
use farm_tests::farm::Farm;
use farm_tests::web::Caller;
use serde_json::{Value, json};

use super::{ONE, with_role};

const WEIGHTS: &str = "PUT /modules/web/weights";

/// Request, body, status, and a part of the fact.
const MISTAKES: &[(&str, &str, u16, &str)] = &[
    (WEIGHTS, r#"{"node":"node1"}"#, 400, "weight is required"),
    (WEIGHTS, r#"{"server":"node1","weight":1}"#, 400, "known fields: node, weight"),
    (WEIGHTS, r#"{"node":"node1","weight":-1}"#, 400, "body.weight must be a whole number"),
    (WEIGHTS, r#"{"node":"node1","weight":1,"dry_run":true}"#, 400, "?dry_run=true"),
    (WEIGHTS, r#"{"node":"node1","weight":1,"module":"x"}"#, 400, "unknown field"),
    (WEIGHTS, "node=node1&weight=1", 400, "not valid JSON"),
    (WEIGHTS, "[]", 400, "JSON object"),
    (WEIGHTS, "\u{feff}{\"node\":\"nœud\",\"weight\":1}\r\n", 404, "no node nœud"),
    ("POST /modules/web/stop", r#"{"node":""}"#, 400, "must not be empty"),
    ("POST /modules/web/stop", r#"{"node":null}"#, 400, "must be a string"),
    ("POST /modules/web/stop?node=node1", "", 400, "unknown field"),
    ("POST /modules/web/start", r#"{"action":"kill"}"#, 400, "unknown field"),
    ("DELETE /modules/web?dry_run=true", "", 400, "no dry run"),
    ("DELETE /modules/web?dryrun=true", "", 400, "unknown field"),
    ("DELETE /modules/web?dry_run", "", 400, "true or false"),
    ("DELETE /modules/web?dry_run=true&dry_run=false", "", 400, "twice"),
    ("DELETE /modules/web", r#"{"dry_run":true}"#, 400, "?dry_run=true"),
    ("PATCH /farm", r#"{"name":"new","profile":"quick"}"#, 400, "fast, standard, virtual"),
    ("PATCH /farm?dry_run=true", r#"{"name":"<b>"}"#, 400, "<b>"),
    ("PATCH /farm", "", 400, "name or profile"),
    ("PATCH /servers/node1", r#"{"addresses":[{"net":"a"}]}"#, 400, "body.addresses[0]"),
    ("GET /modules/..%2F..%2Fetc", "", 404, "no module ../../etc"),
    ("GET /modules/%22%0D%0AX:%20%00/output", "", 404, "no module"),
    ("GET /modules/%FF", "", 400, "UTF-8"),
    ("GET /modules/web/versions/latest", "", 400, "whole number"),
    ("POST /drills", r#"{"node":"node1","leader":true}"#, 400, "one target"),
    ("GET /nothing", "", 404, "no path"),
    ("PUT /farm", "", 405, "does not support PUT"),
];

#[test]
fn mistakes_and_dry_runs_change_nothing() -> Result<()> {
    let farm = Farm::of("api-input", 1, |spec| spec)?;
    let admin = with_role(&farm, "admin")?;
    let before = admin.get("/farm")?["commit_index"].take();
    for (request, body, status, fact) in MISTAKES {
        let (method, path) = request.split_once(' ').unwrap_or_default();
        let reply = admin.send(method, &format!("/api/v1{path}"), body.as_bytes())?;
        ensure!(reply.json(*status)?["fact"].as_str().is_some_and(|text| text.contains(fact)), "{reply}");
        ensure!(reply.header("content-type") == "application/problem+json", "{reply}");
    }
    admin
        .with_header("If-Match", "\"1\"")
        .api("DELETE", "/modules/web", &Value::Null)?
        .problem(400, "bad_request")?;
    for caller in [&admin, &admin.with_header("Transfer-Encoding", "chunked")] {
        caller.send("PATCH", "/api/v1/farm", &[b' '; 17 << 10])?.problem(413, "too_large")?;
        caller.send("PUT", "/api/v1/modules/big", &vec![b' '; 3 << 20])?.problem(413, "too_large")?;
    }
    Caller::new(&farm, ONE)?
        .send("PUT", "/api/v1/modules/big", &[b'['; 17 << 10])?
        .problem(401, "login_required")?;
    dry_runs(&admin)?;
    ensure!(admin.get("/farm")?["commit_index"] == before, "the log has grown");
    Ok(())
}

fn dry_runs(admin: &Caller) -> Result<()> {
    for (method, path, body) in [
        ("PATCH", "/farm", json!({ "name": "new", "profile": "virtual" })),
        ("PATCH", "/servers/node1", json!({ "room": "north" })),
        ("PATCH", "/modules/web", json!({ "drain_ms": 1000 })),
        ("PUT", "/modules/web/hold", json!({ "hold_ms": 1000 })),
        ("PUT", "/modules/web/weights", json!({ "node": "node1", "weight": 7 })),
        ("POST", "/modules/dns/services", json!({ "vip": "10.77.0.102", "port": 53, "protocol": "UDP" })),
    ] {
        ensure!(
            admin.api(method, &format!("{path}?dry_run=True"), &body)?.json(200)?["index"] == 0,
            "{path}"
        );
    }
    ensure!(admin.api("POST", "/servers/node1/restart?dry_run=1", &Value::Null)?.json(202)?["index"] == 0);
    Ok(())
}
