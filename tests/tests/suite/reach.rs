//! Only reachable servers get clients. The servers probe each other over the clients' path.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Result, ensure};
use farm_lab::app::App;
use farm_lab::{Mode, Network, Place, Status, WEB_MODULE, shell};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::load::Load;

const ALL: [Place; 3] = [Place::Node(1), Place::Node(2), Place::Node(3)];

/// A farm whose leases survive a failure of the service network.
fn farm(prefix: &str, mode: Mode) -> Result<Farm> {
    let farm = Farm::of(prefix, 3, |spec| spec.second_network().mode(mode))?;
    farm.farmctl(ALL[0], &["cluster", "profile", "standard"])?;
    Ok(farm)
}

fn says<'s>(status: &'s Status, code: &str, resource: &str) -> Option<&'s str> {
    let found = status.conditions.iter().find(|c| c.code == code && c.resource == resource);
    found.map(|c| c.cause.as_str())
}

#[test]
fn a_server_that_loses_its_service_cable_gives_up_its_clients() -> Result<()> {
    let farm = farm("reach-cable", Mode::Directed)?;
    let load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&ALL)?;
    farm.cut_from(ALL[1], Network::Lan)?;
    farm.await_owned_by(&[ALL[0], ALL[2]])?;
    load.await_everybody()?;
    let status =
        farm.await_status(ALL[1], "it says why", LIMIT, |s| says(s, "node_unreached", "node2").is_some())?;
    let cause = says(&status, "node_unreached", "node2").unwrap_or_default();
    ensure!(cause.contains("eth0 has no carrier on node2") && cause.contains("node1 and node3"), "{cause}");
    farm.heal(ALL[1])?;
    farm.await_shared_by(&ALL)?;
    load.await_everybody()?;
    load.stop(ALL[0]).map(drop)
}

/// The carrier stays up, so only a client or a probe notices.
#[test]
#[ignore = "slow"]
fn a_server_that_nobody_reaches_gives_up_its_clients() -> Result<()> {
    let nothing =
        "table netdev lost { chain in { type filter hook ingress device eth0 priority 0; policy drop; }\n}";
    unreached("reach-port", Mode::Directed, nothing, "netdev")
}

#[test]
#[ignore = "slow"]
fn a_server_whose_firewall_drops_clients_gives_them_up_in_flood_mode() -> Result<()> {
    let clients = "table inet lost { chain in { type filter hook input priority 0; iifname eth0 ip daddr 10.77.0.100 drop; }\n}";
    unreached("reach-flood", Mode::Flood, clients, "inet")
}

fn unreached(prefix: &str, mode: Mode, rules: &str, family: &str) -> Result<()> {
    let farm = farm(prefix, mode)?;
    let load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&ALL)?;
    shell::feed(farm.command(ALL[1], "nft")?.args(["-f", "-"]), &format!("{rules}\n"))?;
    farm.await_owned_by(&[ALL[0], ALL[2]])?;
    load.await_everybody()?;
    let status =
        farm.await_status(ALL[0], "it says why", LIMIT, |s| says(s, "node_unreached", "node2").is_some())?;
    let cause = says(&status, "node_unreached", "node2").unwrap_or_default();
    ensure!(cause.starts_with("no other server reaches node2 on eth0"), "{cause}");
    shell::run(farm.command(ALL[1], "nft")?.args(["delete", "table", family, "lost"]))?;
    farm.await_shared_by(&ALL)?;
    load.await_everybody()?;
    load.stop(ALL[0]).map(drop)
}

/// Requests for another one are answered as before.
#[test]
#[ignore = "slow"]
fn a_server_that_drops_one_of_two_virtual_ips_gives_up_its_clients() -> Result<()> {
    let farm = farm("reach-vip", Mode::Directed)?;
    let app = App::small(1)?;
    app.run(&farm)?;
    let rules = format!(
        "table inet lost {{ chain in {{ type filter hook input priority 0; iifname eth0 ip daddr {} drop; }}\n}}\n",
        app.at.ip()
    );
    shell::feed(farm.command(ALL[1], "nft")?.args(["-f", "-"]), &rules)?;
    app.await_served_by(&farm, &[ALL[0], ALL[2]])?;
    let status =
        farm.await_status(ALL[0], "it says why", LIMIT, |s| says(s, "node_unreached", "node2").is_some())?;
    let cause = says(&status, "node_unreached", "node2").unwrap_or_default();
    ensure!(cause.contains(&format!("eth0 ({})", app.at.ip())), "{cause}");
    shell::run(farm.command(ALL[1], "nft")?.args(["delete", "table", "inet", "lost"]))?;
    app.await_served_by(&farm, &ALL)
}

/// If a fault affects all nodes, moving clients cannot help: each keeps its own, and Farm reports the fault.
#[test]
fn a_dead_switch_moves_nothing() -> Result<()> {
    let farm = farm("reach-switch", Mode::Directed)?;
    let epoch = farm.await_shared_by(&ALL)?.epoch;
    switch_off(&farm)?;
    ensure!(farm.status(ALL[0])?.epoch == epoch, "something moved");
    switch_on(&farm)?;
    ensure!(farm.status(ALL[0])?.epoch == epoch, "something moved");
    Ok(())
}

fn is_network_down(status: &Status) -> bool {
    status.conditions.iter().any(|c| c.code == "service_network_down")
}

/// Stops the switch of the service network until Farm reports that.
fn switch_off(farm: &Farm) -> Result<()> {
    farm.set_switch(Network::Lan, "down")?;
    farm.await_status(ALL[0], "all have lost the switch", LIMIT, is_network_down).map(drop)
}

fn switch_on(farm: &Farm) -> Result<()> {
    farm.set_switch(Network::Lan, "up")?;
    farm.await_status(ALL[0], "it is over", LIMIT, |status| !is_network_down(status)).map(drop)
}

#[test]
#[ignore = "slow"]
fn the_record_of_a_dead_switch_does_not_begin_with_an_earlier_loss_of_carrier() -> Result<()> {
    dead_switch_is_dated("reach-record", "down")
}

/// That server misses the others long before they miss each other.
#[test]
#[ignore = "slow"]
fn the_record_of_a_dead_switch_does_not_begin_with_an_earlier_dead_port() -> Result<()> {
    dead_switch_is_dated("reach-record-port", "nomaster")
}

/// P7. Each relapse delays the detection. Before the switch fails, `ip link set` applies `fault` to the port of one server.
fn dead_switch_is_dated(prefix: &str, fault: &str) -> Result<()> {
    let farm = farm(prefix, Mode::Directed)?;
    let set_port = |setting: &str| {
        farm.namespace(Place::Switch).ip(&format!("link set dev {} {setting}\n", Network::Lan.port(ALL[2])))
    };
    // Not until they share the clients again: each relapse doubles the wait for buckets, too.
    let await_reached = || {
        let are_reached = |s: &Status| s.conditions.iter().all(|c| c.code != "node_unreached");
        farm.await_status(ALL[0], "all are reached", LIMIT, are_reached)
    };
    for _relapse in 0..4 {
        switch_off(&farm)?;
        switch_on(&farm)?;
        await_reached()?;
    }
    set_port(fault)?;
    farm.await_status(ALL[0], "node3 is cut off", LIMIT, |s| says(s, "node_unreached", "node3").is_some())?;
    std::thread::sleep(Duration::from_secs(3));

    let began = UNIX_EPOCH.elapsed()?;
    switch_off(&farm)?;
    farm.await_outage(ALL[0], &["why"], false)?;
    // The leader records what it has observed twice.
    std::thread::sleep(Duration::from_secs(2));
    set_port(&format!("master {} up", Network::Lan.bridge()))?;
    switch_on(&farm)?;
    await_reached()?;
    let error = farm.await_outage(ALL[0], &["why"], true)?.abs_diff(began);
    ensure!(error <= Duration::from_secs(1), "the recorded start is wrong by {error:?}");
    Ok(())
}

/// Two servers cannot tell by probes which of them has lost the network. The manual recommends this check.
#[test]
#[ignore = "slow"]
fn a_check_of_the_router_moves_the_clients_of_two_servers_away_from_a_dead_switch_port() -> Result<()> {
    let farm = Farm::of("reach-two", 2, |spec| spec.second_network().mode(Mode::Directed))?;
    let app = App::small(1)?;
    let check = "\n[[check]]\nname = \"router\"\nping = \"10.77.0.1\"\naction = \"wait\"\n";
    app.edit("module.toml", |text| format!("{text}{check}"))?;
    app.run(&farm)?;
    let leader = farm.leader()?;
    let port = Network::Lan.port(leader);
    let rules = format!(
        "table bridge dead {{ chain forward {{ type filter hook forward priority 0; iifname {port} drop; oifname {port} drop; }}\n}}\n"
    );
    shell::feed(farm.command(Place::Switch, "nft")?.args(["-f", "-"]), &rules)?;
    app.await_served_by(&farm, &farm.others(leader))?;
    shell::run(farm.command(Place::Switch, "nft")?.arg("delete table bridge dead"))?;
    app.await_served_by(&farm, &ALL[..2])
}

#[test]
#[ignore = "slow"]
fn followers_that_cannot_reach_each_other_report_no_outage() -> Result<()> {
    let farm = Farm::of("reach-bridge", 3, |spec| spec.mode(Mode::Directed))?;
    let leader = farm.leader()?;
    let followers = farm.others(leader);
    // As the only owner, it is what a standby or the primary of a mirror is.
    let (asked, owner) = (followers[0], followers[1]);
    for idle in [leader, asked] {
        farm.farmctl(leader, &["module", "weight", WEB_MODULE, &idle.to_string(), "0"])?;
    }
    farm.await_shared_by(&[owner])?;
    farm.block(&[(asked, owner), (owner, asked)])?;
    let name = owner.to_string();
    let expected = format!("{owner} has a lease and reaches {leader}, but not {asked}");
    let status = farm.await_status(asked, &expected, LIMIT, |status| {
        says(status, "peer_port_closed", &name).is_some_and(|cause| cause.starts_with(&expected))
    })?;
    ensure!(status.conditions.len() == 1, "{:#?}", status.conditions);
    let why = farm.farmctl(asked, &["why"])?;
    ensure!(!why.contains("not served"), "{why}");

    farm.power_off(owner)?;
    farm.await_status(asked, "a failure is still one", LIMIT, |s| says(s, "node_silent", &name).is_some())?;
    Ok(())
}
