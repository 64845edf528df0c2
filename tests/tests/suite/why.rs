//! `farmctl why` explains a failure from the records of all nodes, on any node.

use std::net::{IpAddr, Ipv4Addr};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::{Mode, Network, Place, Status, WEB_MODULE, shell};
use farm_tests::events::json_lines;
use farm_tests::farm::{Farm, LIMIT};
use serde_json::Value;

const ALL: [Place; 3] = [Place::Node(1), Place::Node(2), Place::Node(3)];
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 101));

/// The lines of `farmctl why`, once one of them begins like this.
fn await_story(farm: &Farm, node: Place, about: &str, now: &str) -> Result<Vec<String>> {
    shell::await_value(&format!("the story of {about:?} says {now:?}"), LIMIT, || {
        let told = farm.farmctl(node, &["why", about])?;
        let lines: Vec<String> = told.lines().map(str::to_owned).collect();
        Ok(lines.iter().any(|line| line.starts_with(now)).then_some(lines))
    })
}

fn ensure_line(lines: &[String], begin: &str, contains: &str) -> Result<()> {
    let found = lines.iter().any(|line| line.starts_with(begin) && line.contains(contains));
    ensure!(found, "no line {begin:?} with {contains:?}: {lines:#?}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_death_of_an_application_is_told_on_another_node() -> Result<()> {
    let farm = Farm::up("why-app", Mode::Directed)?;
    let app = App::nginx("shop", VIP, 8080)?;
    app.run(&farm)?;
    let known = farm.events(ALL[1])?.len();
    app.die(&farm, ALL[1])?;
    farm.await_event(ALL[1], "module_opened", known)?;
    app.await_served_by(&farm, &ALL)?;
    let lines = await_story(&farm, ALL[0], "shop", "Now: resolved after ")?;
    ensure!(lines[0].starts_with("Cause: ") && lines[0].contains("(on node2)"), "{lines:#?}");
    ensure_line(&lines, "  +", "shop accepts no clients on node2")?;
    ensure_line(&lines, "  +", "new owners accept")?;
    ensure_line(&lines, "Clients: ", "waited up to ")?;
    ensure_line(&lines, "Next: ", "farmctl module applog shop --node node2")?;
    ensure!(lines.len() <= 12, "about ten lines: {lines:#?}");
    let all = farm.farmctl(ALL[0], &["events", "--all", "--last", "500"])?;
    ensure!(all.contains("node2 process_down"), "what only that node has seen is in the events of all");
    let one = farm.farmctl(ALL[0], &["events", "--node", "node2", "--last", "500"])?;
    let of_two = |line: &str| line.split(' ').nth(1) == Some("node2");
    ensure!(one.contains("node2 process_down") && one.lines().all(of_two), "{one}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_death_of_a_node_is_told_as_long_as_it_lasts_and_afterwards() -> Result<()> {
    let farm = Farm::up("why-node", Mode::Directed)?;
    let leader = farm.leader()?;
    let [dead, asked] = farm.others(leader)[..] else { anyhow::bail!("three nodes") };
    farm.await_owned_by(&ALL)?;
    farm.power_off(dead)?;
    farm.await_owned_by(&[leader, asked])?;
    let lines = await_story(&farm, asked, "", &format!("Now: {dead} does not respond"))?;
    ensure!(lines[0].starts_with(&format!("Cause: {dead} does not respond")), "{lines:#?}");
    ensure_line(&lines, "  +", &format!("{dead} lost"))?;
    ensure_line(&lines, "(incomplete: no answer from", &dead.to_string())?;
    farm.power_on(dead)?;
    farm.await_owned_by(&ALL)?;
    await_story(&farm, asked, &dead.to_string(), "Now: resolved after ")?;
    let nothing = farm.farmctl(asked, &["why", "mail"])?;
    ensure!(nothing.starts_with("no node, module or address is called \"mail\""), "{nothing}");
    // What it missed keeps its time, and its clock is not blamed.
    let events = farm.farmctl(asked, &["events", "--all", "--last", "500"])?;
    ensure!(!events.contains("(clock "), "{events}");
    an_application_that_fails_there_has_its_own_story(&farm, dead, asked)
}

/// `node` had died, which is over.
fn an_application_that_fails_there_has_its_own_story(farm: &Farm, node: Place, asked: Place) -> Result<()> {
    let app = App::small(1)?;
    let fail = format!("set -eu\n[ \"$FARM_NODE\" != {node} ] || exit 3\n");
    app.edit("bin/start_both", |text| text.replace("set -eu\n", &fail))?;
    app.apply(farm, asked)?;
    farm.farmctl(asked, &["module", "start", &app.name])?;
    let lines = await_story(farm, asked, &app.name, &format!("Now: {} is stopped on {node}", app.name))?;
    ensure!(lines[0].starts_with("Cause: start_both exited with 3"), "{lines:#?}");
    ensure!(!lines.iter().any(|line| line.contains("lease")), "{lines:#?}");
    ensure_line(&lines, "Next: ", &format!("farmctl module applog {} --node {node}", app.name))
}

#[test]
fn an_outage_is_told_while_it_lasts_and_with_its_length_afterwards() -> Result<()> {
    let farm = Farm::up("why-quorum", Mode::Directed)?;
    let [left, dead @ ..] = ALL;
    let known = farm.events(left)?.len();
    dead.iter().try_for_each(|node| farm.power_off(*node))?;
    // Until its peers count as unreachable, it knows only that it has no lease.
    farm.await_event(left, "quorum_lost", known)?;
    let lines = await_story(&farm, left, "", &format!("Clients: {WEB_MODULE} not served since "))?;
    ensure!(
        lines[0].starts_with(&format!("Cause: {left} lost quorum and accepts no clients: ")),
        "{lines:#?}"
    );
    ensure!(dead.iter().all(|node| lines[0].contains(&node.to_string())), "it names them: {lines:#?}");
    let of_module = farm.farmctl(left, &["why", WEB_MODULE])?;
    ensure!(
        of_module.starts_with(&format!("Cause: {left} lost quorum")),
        "it has the same cause: {of_module}"
    );
    dead.iter().try_for_each(|node| farm.power_on(*node).map(drop))?;
    farm.await_owned_by(&ALL)?;
    let lines = await_story(&farm, dead[0], WEB_MODULE, "Now: resolved after ")?;
    ensure_line(&lines, "Clients: ", &format!("{WEB_MODULE} not served for "))
}

#[test]
#[ignore = "slow"]
fn the_view_of_an_isolated_server_is_not_taken_for_an_outage() -> Result<()> {
    let farm = Farm::up("why-alone", Mode::Directed)?;
    let leader = farm.leader()?;
    let cut = farm.others(leader)[0];
    farm.await_owned_by(&ALL)?;
    let known = farm.events(cut)?.len();
    farm.cut(cut)?;
    farm.await_event(cut, "service_stopped", known)?;
    let alone: Value = farm.farmctl_json(cut, &["why", WEB_MODULE])?;
    let views = alone["incident"]["interruptions"].as_array().context("interruptions")?;
    let name = cut.to_string();
    ensure!(!views.is_empty() && views.iter().all(|view| view["view_of"] == name), "{alone}");
    farm.heal(cut)?;
    farm.await_event(cut, "service_resumed", known)?;
    farm.await_owned_by(&ALL)?;
    let events: Vec<Value> = json_lines(&farm.farmctl(cut, &["--json", "events", "--last", "500"])?)?;
    let resumed = events.iter().rfind(|event| event["kind"] == "service_resumed").context("its end")?;
    ensure!(
        resumed["isolated"] == true && resumed["coded_text"]["code"] == "service_resumed_here",
        "{resumed}"
    );
    for node in [cut, leader] {
        let told: Value = farm.farmctl_json(node, &["why", name.as_str()])?;
        let gaps = told["incident"]["interruptions"].as_array().context("interruptions")?;
        ensure!(gaps.iter().all(|gap| gap["view_of"] == "" && gap["unserved_permille"] != 1000), "{told}");
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn an_outage_without_an_event_is_recorded_and_outlasts_the_daemon() -> Result<()> {
    let farm = Farm::of("why-switch", 3, |spec| spec.second_network().mode(Mode::Directed))?;
    farm.await_status(ALL[0], "all is well", LIMIT, |s| s.at_rest() && s.colour == "green")?;
    farm.set_switch(Network::Lan, "down")?;
    farm.await_outage(ALL[0], &["why"], false)?;
    farm.await_outage(ALL[0], &["cluster", "status"], false)?;
    // The loss of a network may cause an election.
    let leader = shell::await_value("the leader has written it", LIMIT, || {
        let leader = farm.leader()?;
        let record = std::fs::read_to_string(farm.directory(leader)?.join("data/incidents.jsonl"))?;
        Ok(record.contains("service_network_down").then_some(leader))
    })?;
    farm.set_switch(Network::Lan, "up")?;
    farm.await_status(ALL[0], "it is over", LIMIT, |s| s.at_rest() && s.colour == "green")?;
    farm.terminate_farmd(leader)?;
    farm.start_farmd(leader)?;
    farm.await_owned_by(&ALL)?;
    farm.await_outage(ALL[0], &["why", "eth0"], true).map(drop)
}

/// A server that rejoins gets a new id, and keeps its record.
#[test]
#[ignore = "slow"]
fn a_rejoin_belongs_to_its_failover_and_not_to_a_later_outage() -> Result<()> {
    let [one, two, _] = ALL;
    let farm = Farm::of("why-rejoin", 2, |spec| spec.mode(Mode::Directed))?;
    farm.set_tie_break()?;
    farm.await_owned_by(&[one, two])?;
    let known = farm.events(one)?.len();
    farm.cut(one)?;
    farm.await_event(one, "service_stopped", known)?;
    farm.await_event(two, "taken_over", 0)?;
    farm.heal(one)?;
    farm.await_owned_by(&[two, one])?;
    let is_pair = |s: &Status| s.electors.len() == 2 && s.at_rest() && s.conditions.is_empty();
    farm.await_status(two, "both vote again", LIMIT, is_pair)?;
    for end in ["lease_regained", "service_resumed"] {
        farm.await_event(one, end, known)?;
    }
    for node in [one, two] {
        let lines = await_story(&farm, node, "", "Now: resolved after ")?;
        ensure!(lines[0].starts_with("Cause: node1 does not respond"), "{lines:#?}");
        ensure_line(&lines, "Clients: ", "new connections to node1 waited up to ")?;
        for scope in [&[][..], &["--all"]] {
            let events = farm.farmctl(node, &[&["events", "--last", "500"], scope].concat())?;
            ensure!(events.lines().all(|line| line.split(' ').nth(1) != Some("node")), "an id: {events}");
        }
    }

    let (known, began) = (farm.events(one)?.len(), SystemTime::now().duration_since(UNIX_EPOCH)?);
    let lost = [(one, two), (two, one), (Place::Router, one), (Place::Router, two)];
    farm.block(&lost)?;
    farm.await_event(one, "service_stopped", known)?;
    farm.unblock(&lost)?;
    farm.await_event(one, "service_resumed", known)?;
    await_story(&farm, one, WEB_MODULE, "Now: resolved after ")?;
    let told: Value = farm.farmctl_json(one, &["why", WEB_MODULE])?;
    let gaps = told["incident"]["interruptions"].as_array().context("interruptions")?;
    // P7: a recorded start is at most a second off.
    let is_new = |gap: &Value| gap["began_ms"].as_u64().map(u128::from) > Some(began.as_millis() - 1_000);
    ensure!(!gaps.is_empty() && gaps.iter().all(is_new), "it began at {began:?}: {told:#}");
    Ok(())
}
