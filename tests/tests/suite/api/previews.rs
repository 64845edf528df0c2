//! What a dry run predicts is what the action then does.

use anyhow::{Context, Result, ensure};
use farm_lab::{FIRST_VIP, Mode, Place, Status};
use farm_tests::farm::{Farm, LIMIT, Service};
use farm_tests::talk::{Servers, Talk};
use farm_tests::web::Caller;
use serde_json::{Value, json};

use super::modules::upload;
use super::{ONE, with_role};
use crate::facts::ensure_coded;

const TWO: Place = Place::Node(2);

#[test]
#[ignore = "slow"]
fn predictions_come_true() -> Result<()> {
    let farm = Farm::up("con-preview", Mode::Directed)?;
    let admin = with_role(&farm, "admin")?;
    count_connections(&farm, &admin)?;
    for (node, weight) in [("node2", 35), ("node3", 0)] {
        carry_out(&farm, &admin, "PUT /modules/web/weights", &json!({ "node": node, "weight": weight }))?;
    }
    let second = Caller::new(&farm, TWO)?.with_token(&farm.create_token(TWO, "second", "admin")?);
    ensure_coded(&second.api("DELETE", "/servers/node2/maintenance", &Value::Null)?.json(409)?, "fact")?;
    stop_everywhere(&farm, &admin)?;
    let cut = predict(&admin, "DELETE /servers/node2?now=true", &Value::Null)?;
    ensure!(cut["drain_ms"] == 0 && admin.get("/servers/node2")?["node"]["phase"] == "member", "{cut}");
    carry_out(&farm, &admin, "PUT /servers/node2/maintenance", &Value::Null)?;
    // No server can take over, so node1 keeps its clients.
    let kept =
        carry_out(&farm, &admin, "PUT /modules/web/weights", &json!({ "node": "node1", "weight": 0 }))?;
    ensure!(kept["served_after"] == true && kept["buckets_moved"] == 0, "{kept}");
    farm.namespace(Place::Client)
        .run(|| Ok(std::net::TcpStream::connect_timeout(&farm_tests::farm::WEB, LIMIT)?))
        .map(drop)
}

fn count_connections(farm: &Farm, admin: &Caller) -> Result<()> {
    let service = Service::tcp(FIRST_VIP, 8081);
    // First, because the filter remembers the connections of a service without a socket, and later drains would wait for them.
    let _servers = Servers::echo_tcp(farm, service.at)?;
    farm.add_service(service, "source-port")?;
    farm.await_applied()?;
    let talks = Talk::open_many(farm, service.at, 60)?;
    let held = talks.iter().filter(|talk| talk.node == TWO).count();
    let predicted = predict(admin, "PUT /servers/node2/maintenance", &Value::Null)?;
    ensure!(predicted["connections"] == held && predicted["drain_ms"] == 300_000, "{held}: {predicted}");
    let printed = farm.farmctl(ONE, &["preview", "maintenance", "node2"])?;
    ensure!(printed.contains(&format!("{held} open connections would have 5")), "{printed}");
    Ok(())
}

fn stop_everywhere(farm: &Farm, admin: &Caller) -> Result<()> {
    admin.api("POST", "/modules/web/stop?dry_run=true", &Value::Null)?.problem(409, "no_application")?;
    admin.api("PUT", "/modules/shop", &upload(""))?.json(200)?;
    farm.farmctl(ONE, &["module", "start", "shop", "--wait"])?;
    let all: Vec<Place> = farm.nodes().collect();
    farm.await_status(ONE, "all serve shop", LIMIT, |status| status.settled("shop", &all))?;
    ensure!(predict(admin, "POST /modules/shop/restart", &Value::Null)?["served_after"] == false);
    for node in ["node2", "node3"] {
        carry_out(farm, admin, "POST /modules/shop/stop", &json!({ "node": node }))?;
    }
    let last = predict(admin, "POST /modules/shop/stop", &json!({ "node": "node1" }))?;
    ensure!(
        last["served_before"] == true && last["served_after"] == false && last["drain_ms"] == 0,
        "{last}"
    );
    ensure!(farm.farmctl_output(ONE, &["preview", "stop", "shop"])?.status.code() == Some(8));
    let life = admin.get("/modules/shop/status")?["lives"][0].take();
    ensure!(life["place"] == "up" && life["wanted"] == true, "{life}");
    ensure_coded(&life, "cause")
}

fn send(admin: &Caller, route: &str, body: &Value) -> Result<Value> {
    let (method, path) = route.split_once(' ').context("a method")?;
    admin.api(method, path, body)?.json(if method == "PUT" { 200 } else { 202 })
}

/// The consequences for the last module that the request concerns.
fn predict(admin: &Caller, route: &str, body: &Value) -> Result<Value> {
    let separator = if route.contains('?') { '&' } else { '?' };
    let reply = send(admin, &format!("{route}{separator}dry_run=true"), body)?;
    reply["consequences"]["modules"]
        .as_array()
        .and_then(|modules| modules.last())
        .cloned()
        .with_context(|| reply.to_string())
}

/// Compares the prediction with the shares before and after the real request.
fn carry_out(farm: &Farm, admin: &Caller, route: &str, body: &Value) -> Result<Value> {
    let predicted = predict(admin, route, body)?;
    let module = predicted["module"].as_str().context("a module")?;
    let matches = |status: &Status, when: &str| {
        farm.nodes()
            .enumerate()
            .all(|(at, node)| predicted["shares"][at][when] == status.buckets(module, node))
    };
    ensure!(matches(&farm.status(ONE)?, "before"), "{predicted}");
    ensure!(send(admin, route, body)?["consequences"].is_null());
    farm.await_status(ONE, &predicted.to_string(), LIMIT, |status| matches(status, "after"))?;
    Ok(predicted)
}
