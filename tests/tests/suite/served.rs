//! Status shows whether clients are served, also when leases, probes and health checks all pass.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::{Condition, Mode, Place, Status, WEB_MODULE, shell};
use farm_tests::farm::{Farm, LIMIT};

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);

fn find<'s>(status: &'s Status, code: &str) -> Option<&'s Condition> {
    status.conditions.iter().find(|condition| condition.code == code)
}

/// Waits until status is red with `code`, and its cause names all of `names`.
fn await_red(farm: &Farm, code: &str, names: &[&str]) -> Result<Condition> {
    let is_named = |c: &Condition| names.iter().all(|name| c.cause.contains(name));
    let status =
        farm.await_status(ONE, code, LIMIT, |s| s.colour == "red" && find(s, code).is_some_and(is_named))?;
    find(&status, code).cloned().context("just seen")
}

fn await_green(farm: &Farm) -> Result<()> {
    farm.await_status(ONE, "green", LIMIT, |status| status.colour == "green").map(drop)
}

/// Adds the table `shut` with one chain.
fn shut(farm: &Farm, place: Place, family: &str, hook: &str, rules: &str) -> Result<()> {
    let chain = format!("chain shut {{ type filter hook {hook} priority -200;\n{rules}\n}}");
    let table = format!("table {family} shut {{\n{chain}\n}}\n");
    shell::feed(farm.command(place, "nft")?.args(["-f", "-"]), &table).map(drop)
}

fn reopen(farm: &Farm, place: Place, family: &str) -> Result<()> {
    shell::run(farm.command(place, "nft")?.args(["delete", "table", family, "shut"])).map(drop)
}

#[test]
#[ignore = "slow"]
fn an_application_that_listens_only_on_loopback_is_red_without_any_client() -> Result<()> {
    let farm = Farm::up("served-lo", Mode::Directed)?;
    let app = App::nginx("shop", IpAddr::V4(Ipv4Addr::new(10, 77, 0, 110)), 8088)?;
    app.edit("nginx.conf", |text| {
        text.replace("listen @PORT@;", "listen 127.0.0.1:@PORT@;").replace("listen [::]:@PORT@;", "")
    })?;
    app.apply(&farm, ONE)?;
    farm.farmctl(ONE, &["module", "start", "shop"])?;
    let found = await_red(&farm, "no_listener", &["10.77.0.110:8088", "127.0.0.1:8088"])?;
    ensure!(found.resource == "shop", "{found:?}");
    let sockets = shell::run(farm.command(ONE, "sh")?.args(["-c", &found.next]))?;
    ensure!(sockets.contains("127.0.0.1:8088"), "{sockets}");
    farm.farmctl(ONE, &["module", "stop", "shop", "--wait"])?;
    farm.await_status(ONE, "a stopped module needs no listener", LIMIT, |s| find(s, "no_listener").is_none())
        .map(drop)
}

#[test]
fn a_firewall_that_drops_the_port_of_a_service_is_red_without_any_client() -> Result<()> {
    let farm = Farm::up("served-shut", Mode::Directed)?;
    shut(&farm, ONE, "inet", "input", "ip saddr != 10.77.0.0/24 tcp dport 80 drop")?;
    shut(&farm, TWO, "inet", "input", "iifname eth0 tcp dport 80 drop")?;
    let found = await_red(&farm, "port_blocked", &["node2", "10.77.0.100:80"])?;
    ensure!(found.resource == WEB_MODULE && !found.cause.contains("node1"), "{found:?}");
    reopen(&farm, TWO, "inet")?;
    await_green(&farm)
}

#[test]
#[ignore = "slow"]
fn a_server_without_the_default_route_of_its_peers_is_red() -> Result<()> {
    let farm = Farm::up("served-route", Mode::Directed)?;
    farm.namespace(TWO).ip("route del default\n")?;
    await_red(&farm, "no_route_back", &["node2"])?;
    farm.namespace(TWO).ip("route add default via 10.77.0.1\n")?;
    await_green(&farm)
}
