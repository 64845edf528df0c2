//! The OpenAPI description is complete and current, and every route obeys the role that it states.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use farm_tests::farm::Farm;
use farm_tests::web::Caller;
use serde_json::{Value, json};

use super::{ONE, PASSWORD, with_role};

const COPY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/openapi.json");
const LEVELS: [&str; 6] = ["public", "read", "monitor", "control", "admin", "local"];
const DENIALS: [&str; 5] = ["login_required", "read_only", "forbidden", "tls_required", "local_only"];
/// Fields that the description calls optional, because another can take their place.
const ALTERNATIVES: [&str; 2] = ["node", "port"];

/// Method, path and description of every route.
fn operations() -> Result<Vec<(String, String, Value)>> {
    let description: Value = serde_json::from_str(&std::fs::read_to_string(COPY)?)?;
    let mut all = Vec::new();
    for (path, methods) in description["paths"].as_object().context("paths")? {
        for (method, operation) in methods.as_object().context("methods")? {
            all.push((method.to_uppercase(), path.clone(), operation.clone()));
        }
    }
    Ok(all)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[test]
fn every_call_but_script_has_a_route() -> Result<()> {
    let lines = include_str!("../../../../proto/farm/v1/api.proto").lines();
    let calls =
        lines.filter_map(|line| Some(line.trim().strip_prefix("rpc ")?.split_once('(')?.0.to_lowercase()));
    let operations = operations()?;
    let routed = operations.iter().flat_map(|(_, _, operation)| items(&operation["x-calls"]));
    let routed: BTreeSet<String> = routed.filter_map(|call| Some(call.as_str()?.replace('_', ""))).collect();
    let missing: Vec<String> = calls.filter(|call| !routed.contains(call)).collect();
    ensure!(missing == ["script"], "calls without a route: {missing:?}");
    Ok(())
}

#[test]
fn the_copy_in_docs_is_current() -> Result<()> {
    let farm = Farm::of("api-copy", 1, |spec| spec)?;
    let served = with_role(&farm, "monitor")?.send("GET", "/api/v1/openapi.json", b"")?;
    served.json(200)?;
    if std::env::var_os("FARM_REWRITE").is_some() {
        std::fs::write(COPY, &served.body)?;
    }
    ensure!(
        std::fs::read(COPY)? == served.body,
        "docs/openapi.json is outdated: run this test with FARM_REWRITE=1"
    );
    Ok(())
}

#[test]
#[ignore = "slow"]
fn every_route_obeys_its_role_over_https_and_http() -> Result<()> {
    let farm = Farm::of("api-roles", 1, |spec| spec)?;
    let anonymous = Caller::new(&farm, ONE)?;
    try_all(&anonymous, "public")?;
    try_all(&anonymous.plain(), "public")?;
    for role in ["monitor", "control", "admin"] {
        let script = with_role(&farm, role)?;
        try_all(&script, role)?;
        try_all(&script.plain(), "monitor")?;
        farm.add_user(ONE, role, role, PASSWORD)?;
        let user = anonymous.log_in(role, PASSWORD)?.with_header("Sec-Fetch-Site", "same-origin");
        try_all(&user, role)?;
        try_all(&user.plain(), "public")?;
    }
    farm.open_access()?;
    try_all(&anonymous, "read")?;
    try_all(&anonymous.plain(), "read")
}

/// Exactly the routes up to `level` must be allowed.
fn try_all(caller: &Caller, level: &str) -> Result<()> {
    let rank = |level: &str| LEVELS.iter().position(|known| *known == level).context("a known level");
    for (method, path, operation) in operations()? {
        let allowed = rank(operation["x-access"].as_str().unwrap_or_default())? <= rank(level)?;
        // These need a password or a cookie besides the role. The tests of the login cover them.
        if allowed && method != "GET" && (path.starts_with("/login") || path == "/setup") {
            continue;
        }
        // HEAD, because the stream has no end.
        let method = if allowed && path == "/live" { "HEAD" } else { &method };
        let (url, body) = harmless_request(&path, &operation);
        let reply = caller.api(method, &url, &body)?;
        let denied = [401, 403].contains(&reply.status);
        let known = !denied || DENIALS.contains(&reply.code().as_str());
        let routed = reply.status < 500 && reply.code() != "unknown_route";
        ensure!(denied != allowed && known && routed, "as {level}: {reply}");
    }
    for path in ["/", "/api/status", "/api/events", "/api/live", "/metrics"] {
        let reply = caller.send("HEAD", path, b"")?;
        let expected: &[u16] = if level == "public" { &[303, 401, 403] } else { &[200] };
        ensure!(expected.contains(&reply.status), "as {level}: {reply}");
    }
    for path in ["/healthz", "/var/modules/web/ready.txt"] {
        let reply = caller.send("GET", path, b"")?;
        ensure!(reply.status == 200, "as {level}: {reply}");
    }
    Ok(())
}

/// A well-formed request about things that do not exist.
fn harmless_request(path: &str, operation: &Value) -> (String, Value) {
    let mut url = format!("{path}?");
    let is_needed = |p: &&Value| p["required"] == true || ALTERNATIVES.iter().any(|name| p["name"] == *name);
    for parameter in items(&operation["parameters"]).filter(is_needed) {
        let name = parameter["name"].as_str().unwrap_or_default();
        let value = sample(&parameter["schema"]).to_string().replace('"', "");
        url = if parameter["in"] == "path" {
            url.replace(&format!("{{{name}}}"), &value)
        } else {
            format!("{url}{name}={value}&")
        };
    }
    let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
    let names = items(&schema["required"]).filter_map(Value::as_str).chain(ALTERNATIVES).chain(["name"]);
    (url, names.filter_map(|name| Some((name, sample(schema["properties"].get(name)?)))).collect())
}

fn sample(schema: &Value) -> Value {
    match schema["type"].as_str() {
        Some("integer") => json!(1),
        Some("boolean") => json!(false),
        Some("array") => json!([]),
        None if schema["anyOf"][0]["$ref"].is_string() => json!({}),
        _ => schema["x-extensible-enum"].get(0).cloned().unwrap_or(json!("no-such")),
    }
}
