//! Clients that wait on a connection to a failed server are reset after the hold time, and no others.

use std::net::{IpAddr, SocketAddr};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::witness::SynStream;
use farm_lab::{BUCKETS, Family, Mode, NetNs, Network, Place, Routing, Status, WEB_MODULE, shell};
use farm_tests::farm::{Farm, LIMIT, Service};
use farm_tests::inner::Inner;
use farm_tests::talk::{Servers, Talk};
use serde_json::Value;

const ONE: Place = Place::Node(1);
const MODULE: &str = "small1";
const PORT: u16 = 7_005;
const VIPS: [&str; 2] = ["10.77.0.61", "fd77::61"];
/// Connections of each client machine to each virtual IP: enough for every node to hold some.
const EACH: u16 = 20;
/// The age from which a connection is known to the other servers, with a margin for a busy machine.
const LISTED: Duration = Duration::from_secs(1);
/// The hold time counts from when a renewal was due, which a busy machine sends late.
const RENEWAL: Duration = Duration::from_millis(100);
/// The time for a takeover and for all repetitions, on a busy machine.
const MARGIN: Duration = Duration::from_secs(5);

fn services() -> impl Iterator<Item = SocketAddr> {
    VIPS.into_iter().map(|vip| SocketAddr::new(vip.parse().expect("an address"), PORT))
}

/// Applies a module without scripts that has [`services`], and waits until it is served. `keys` begins its `module.toml`.
fn apply(farm: &Farm, keys: &str) -> Result<()> {
    let app = App::small(1)?;
    std::fs::remove_dir_all(app.directory().join("bin"))?;
    let mode = farm.spec().mode.name();
    let tables = VIPS.map(|vip| {
        format!(
            "[[vip]]\naddress = '{vip}'\nmode = '{mode}'\n\
             [[service]]\nvip = '{vip}'\nprotocol = 'tcp'\nport = {PORT}\ncriterion = 'source-port'\n"
        )
    });
    app.edit("module.toml", |_| format!("{keys}\n{}", tables.concat()))?;
    app.apply(farm, ONE)?;
    let nodes: Vec<Place> = farm.nodes().collect();
    let is_served = |status: &Status| {
        status.settled(MODULE, &nodes)
            || (keys.contains("standby") && nodes.iter().any(|node| status.buckets(MODULE, *node) == BUCKETS))
    };
    farm.await_status(ONE, "the module is served", LIMIT, is_served)?;
    farm.await_applied().map(drop)
}

fn echo_servers(farm: &Farm) -> Result<Vec<Servers>> {
    services().map(|service| Servers::echo_tcp(farm, service)).collect()
}

/// Connections from the link and from behind the router, which the other servers know by now.
fn open(farm: &Farm, services: impl Iterator<Item = SocketAddr>) -> Result<Vec<Talk>> {
    let mut talks = Vec::new();
    for service in services {
        for from in [Place::Client, Place::Remote] {
            let ip: IpAddr = from.crowd(Family::of(service.ip())).next().context("a crowd")?;
            for port in 21_000..21_000 + EACH {
                talks.push(Talk::open(farm, from, SocketAddr::new(ip, port), service)?);
            }
        }
    }
    sleep(LISTED);
    Ok(talks)
}

/// The connections of `node`, and the others.
fn split(talks: Vec<Talk>, node: Place) -> Result<(Vec<Talk>, Vec<Talk>)> {
    let (its, others): (Vec<Talk>, Vec<Talk>) = talks.into_iter().partition(|talk| talk.node == node);
    ensure!(!its.is_empty(), "void: {node} holds no connection");
    Ok((its, others))
}

fn all_are_reset(talks: &mut [Talk], limit: Duration) -> Result<()> {
    let end = Instant::now() + limit;
    for talk in talks {
        let left = end.saturating_duration_since(Instant::now());
        ensure!(talk.is_reset_within(left)?, "{} still waits for {}", talk.client, talk.node);
    }
    Ok(())
}

/// Cuts off the node of the first connection.
fn cut_and_check(farm: &Farm, talks: Vec<Talk>, hold: Duration) -> Result<()> {
    fail_and_check(talks, hold, |victim| farm.cut(victim))
}

/// Causes `fault` on the node of the first connection.
fn fail_and_check(talks: Vec<Talk>, hold: Duration, fault: impl FnOnce(Place) -> Result<()>) -> Result<()> {
    let victim = talks[0].node;
    let (mut lost, mut others) = split(talks, victim)?;
    let before = Instant::now();
    fault(victim)?;
    ensure!(lost[0].is_reset_within(hold + MARGIN)?, "{} still waits", lost[0].client);
    ensure!(before.elapsed() + RENEWAL >= hold, "reset after {:?}, within the hold time", before.elapsed());
    all_are_reset(&mut lost[1..], MARGIN)?;
    others.iter_mut().try_for_each(Talk::round)
}

fn await_flows(farm: &Farm, service: SocketAddr) -> Result<()> {
    for node in farm.nodes() {
        shell::await_value(&format!("the filter of {node} remembers the flows"), LIMIT, || {
            let mut events = farm.events(node)?.into_iter();
            Ok(events.find(|e| e.kind == "sockets_elsewhere" && e.resource == format!("{service}/tcp")))
        })?;
    }
    Ok(())
}

/// The number of connections in the events `clients_reset` of `nodes`.
fn count_resets(farm: &Farm, nodes: &[Place]) -> Result<usize> {
    let mut total = 0;
    for node in nodes {
        for line in farm.farmctl(*node, &["events", "--last", "2000", "--json"])?.lines() {
            let event: Value = serde_json::from_str(line)?;
            if event["kind"] == "clients_reset" {
                let mut values = event["coded_text"]["values"].as_array().into_iter().flatten();
                let count = values.find(|value| value["name"] == "count").and_then(|v| v["text"].as_str());
                total += count.with_context(|| format!("no count in {line}"))?.parse::<usize>()?;
            }
        }
    }
    Ok(total)
}

#[test]
fn waiting_clients_of_a_dead_server_are_reset_after_the_hold_time() -> Result<()> {
    let farm = Farm::up("reset", Mode::Directed)?;
    let _servers = echo_servers(&farm)?;
    apply(&farm, "kind = 'farm'\nhold = '1500ms'")?;
    cut_and_check(&farm, open(&farm, services())?, Duration::from_millis(1_500))
}

#[test]
#[ignore = "slow"]
fn waiting_clients_are_reset_in_flood_mode_and_for_a_standby_module() -> Result<()> {
    for (mode, kind) in [(Mode::Flood, "farm"), (Mode::Directed, "standby")] {
        let farm = Farm::up("reset-kinds", mode)?;
        let _servers = echo_servers(&farm)?;
        apply(&farm, &format!("kind = '{kind}'\nhold = '0s'"))?;
        cut_and_check(&farm, open(&farm, services())?, Duration::ZERO).context(kind)?;
    }
    Ok(())
}

/// The router sends some answers to the dead server until BFD has noticed, so these clients need the repetitions.
#[test]
#[ignore = "slow"]
fn waiting_clients_of_a_routed_address_are_reset_across_subnets() -> Result<()> {
    for kind in ["farm", "standby"] {
        let farm = Farm::of("reset-routed", 3, |spec| spec.subnets(Routing::Bird))?;
        let _servers = echo_servers(&farm)?;
        apply(&farm, &format!("kind = '{kind}'\nhold = '0s'"))?;
        let nodes: Vec<Place> = farm.nodes().collect();
        for (vip, router) in VIPS.into_iter().zip(["10.77.0.1", "fd77::1"]) {
            // The address lies in the client's own subnet.
            farm.namespace(Place::Client).ip(&format!("route add {vip} via {router}\n"))?;
            farm.await_next_hops(vip.parse()?, &nodes)?;
        }
        cut_and_check(&farm, open(&farm, services())?, Duration::ZERO).context(kind)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn waiting_clients_of_a_container_are_reset() -> Result<()> {
    let farm = Farm::up("reset-dnat", Mode::Directed)?;
    let service = services().next().context("a service")?;
    let inner = Inner::behind(&farm, service)?;
    let _servers = Servers::echo_tcp_in(inner.namespaces(), service)?;
    apply(&farm, "kind = 'farm'\nhold = '0s'")?;
    await_flows(&farm, service)?;
    cut_and_drain(&farm, open(&farm, [service].into_iter())?)
}

#[test]
#[ignore = "slow"]
fn a_server_that_returns_keeps_no_connection_that_was_reset() -> Result<()> {
    let farm = Farm::up("reset-back", Mode::Directed)?;
    let _servers = echo_servers(&farm)?;
    apply(&farm, "kind = 'farm'\nhold = '0s'")?;
    cut_and_drain(&farm, open(&farm, services())?)
}

/// Cuts off the node of the first connection until its clients are reset. Its next drain must have nothing to wait for.
fn cut_and_drain(farm: &Farm, talks: Vec<Talk>) -> Result<()> {
    let (victim, nodes) = (talks[0].node, farm.nodes().collect::<Vec<_>>());
    cut_and_check(farm, talks, Duration::ZERO)?;
    farm.heal(victim)?;
    let others = farm.others(victim);
    farm.await_status(others[0], "it has its share again", LIMIT, |status| status.settled(MODULE, &nodes))?;
    farm.farmctl(others[0], &["node", "maintenance", "on", &victim.to_string()])?;
    farm.await_status(others[0], "it is drained", LIMIT, |status| status.settled(MODULE, &others)).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_drain_survives_a_hold_of_zero_and_its_timeout_resets_the_rest() -> Result<()> {
    let farm = Farm::up("reset-drain", Mode::Directed)?;
    let _servers = echo_servers(&farm)?;
    apply(&farm, "kind = 'farm'\nhold = '0s'\ndrain = '6s'")?;
    let (mut drained, mut others) = split(open(&farm, services())?, Place::Node(2))?;
    farm.farmctl(ONE, &["node", "maintenance", "on", "node2"])?;
    farm.await_status(ONE, "node2 has no bucket", LIMIT, |s| s.buckets(MODULE, Place::Node(2)) == 0)?;
    ensure!(!drained[0].is_reset_within(Duration::from_secs(2))?, "the drain has ended at once");
    drained.iter_mut().try_for_each(Talk::round)?;
    all_are_reset(&mut drained, Duration::from_secs(6) + MARGIN)?;
    others.iter_mut().try_for_each(Talk::round)
}

#[test]
#[ignore = "slow"]
fn a_daemon_that_is_frozen_for_less_than_the_hold_loses_no_connection() -> Result<()> {
    let farm = Farm::up("reset-frozen", Mode::Directed)?;
    let _servers = echo_servers(&farm)?;
    apply(&farm, "kind = 'farm'\nhold = '4s'")?;
    let leader = farm.leader()?;
    let victim = farm.others(leader)[0];
    let (mut held, mut others) = split(open(&farm, services())?, victim)?;
    farm.freeze(victim)?;
    sleep(Duration::from_secs(3));
    farm.thaw(victim)?;
    ensure!(!held[0].is_reset_within(Duration::from_secs(3))?, "{} was reset", held[0].client);
    ensure!(farm.events(leader)?.iter().any(|e| e.kind == "node_silent"), "void: the freeze was not noticed");
    held.iter_mut().chain(&mut others).try_for_each(Talk::round)
}

#[test]
#[ignore = "slow"]
fn waiting_clients_are_reset_when_only_the_service_link_is_dead() -> Result<()> {
    let farm = Farm::of("reset-link", 3, |spec| spec.second_network().mode(Mode::Directed))?;
    let _servers = echo_servers(&farm)?;
    apply(&farm, "kind = 'farm'\nhold = '0s'")?;
    let talks = open(&farm, services())?;
    let victim = talks[0].node;
    fail_and_check(talks, Duration::ZERO, |victim| farm.cut_from(victim, Network::Lan))?;
    let status = farm.status(farm.others(victim)[0])?;
    ensure!(status.nodes.iter().all(|node| node.heard), "void: {victim} has also left the cluster network");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_module_without_files_gets_its_hold_from_a_command() -> Result<()> {
    let farm = Farm::up("reset-set", Mode::Directed)?;
    let service = services().next().context("a service")?;
    let _servers = Servers::echo_tcp(&farm, service)?;
    farm.add_service(Service::tcp(service.ip(), PORT), "source-port")?;
    farm.farmctl(ONE, &["module", "set", WEB_MODULE, "--hold", "5s"])?;
    farm.await_applied()?;
    let shown = farm.farmctl(ONE, &["module", "show", WEB_MODULE])?;
    ensure!(shown.contains("hold time: 5s"), "{shown}");
    cut_and_check(&farm, open(&farm, [service].into_iter())?, Duration::from_secs(5))
}

#[test]
#[ignore = "slow"]
fn a_syn_flood_adds_nothing_to_the_lists() -> Result<()> {
    let farm = Farm::up("reset-syns", Mode::Directed)?;
    let service = services().next().context("a service")?;
    let _servers = Servers::echo_tcp(&farm, service)?;
    apply(&farm, "kind = 'farm'\nhold = '0s'")?;
    flood_and_check(&farm, service, |victim| Ok(farm.namespace(victim)))
}

#[test]
#[ignore = "slow"]
fn a_syn_flood_of_a_container_adds_nothing_to_the_lists() -> Result<()> {
    let farm = Farm::up("reset-syns-in", Mode::Directed)?;
    let service = services().next().context("a service")?;
    let inner = Inner::behind(&farm, service)?;
    let _servers = Servers::echo_tcp_in(inner.namespaces(), service)?;
    apply(&farm, "kind = 'farm'\nhold = '0s'")?;
    await_flows(&farm, service)?;
    flood_and_check(&farm, service, |victim| {
        inner
            .namespaces()
            .find_map(|(node, inside)| (node == victim).then_some(inside))
            .context("a container")
    })
}

/// Cuts off a node that has half-open connections in the namespace `listener`. The others must reset only the open ones.
fn flood_and_check(
    farm: &Farm,
    service: SocketAddr,
    listener: impl Fn(Place) -> Result<NetNs>,
) -> Result<()> {
    // The client's kernel would otherwise reset each half-open connection.
    const IGNORE_ANSWERS: &str = "table inet flood {\nchain in {\ntype filter hook input priority 0\ntcp dport 61000-65000 drop\n}\n}\n";
    const HALF_OPEN: usize = 50;
    let talks = open(farm, [service].into_iter())?;
    let victim = talks[0].node;
    let (held, listener) = (talks.iter().filter(|talk| talk.node == victim).count(), listener(victim)?);
    let from = Place::Client;
    shell::feed(farm.command(from, "nft")?.args(["-f", "-"]), IGNORE_ANSWERS)?;
    let sources = SynStream::clients(from, Family::V4, 20_000);
    let flood = SynStream { from, sources, service, rate: 1_000 }.start(farm)?;
    shell::await_value(&format!("{victim} has {HALF_OPEN} half-open connections"), LIMIT, || {
        let sockets = shell::run(listener.command("ss")?.args(["-Htn", "state", "syn-recv"]))?;
        Ok((sockets.lines().count() >= HALF_OPEN).then_some(()))
    })?;
    sleep(LISTED);
    flood.stop()?;
    cut_and_check(farm, talks, Duration::ZERO)?;
    let survivors = farm.others(victim);
    let reset = shell::await_value("the resets are in the journals", LIMIT, || {
        Ok(Some(count_resets(farm, &survivors)?).filter(|reset| *reset >= held))
    })?;
    ensure!(reset == held, "{victim} had {held} open connections, but {reset} were listed");
    Ok(())
}
