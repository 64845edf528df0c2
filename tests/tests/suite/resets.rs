//! Clients that wait on a connection to a failed server are reset after the hold time, and no others.

use std::net::{IpAddr, SocketAddr};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::{BUCKETS, Family, Mode, Place, Routing, Status, shell};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::inner::Inner;
use farm_tests::talk::{Servers, Talk};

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
    let vips = VIPS.map(|vip| format!("[[vip]]\naddress = '{vip}'\nmode = '{}'\n", farm.spec().mode.name()));
    let service = format!("[[service]]\nprotocol = 'tcp'\nport = {PORT}\ncriterion = 'source-port'\n");
    app.edit("module.toml", |_| format!("{keys}\n{}{service}", vips.concat()))?;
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
    let victim = talks[0].node;
    let (mut lost, mut others) = split(talks, victim)?;
    let before = Instant::now();
    farm.cut(victim)?;
    ensure!(lost[0].is_reset_within(hold + MARGIN)?, "{} still waits", lost[0].client);
    ensure!(before.elapsed() + RENEWAL >= hold, "reset after {:?}, within the hold time", before.elapsed());
    all_are_reset(&mut lost[1..], MARGIN)?;
    others.iter_mut().try_for_each(Talk::round)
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
    for node in farm.nodes() {
        shell::await_value(&format!("the filter of {node} remembers the flows"), LIMIT, || {
            let mut events = farm.events(node)?.into_iter();
            Ok(events.find(|e| e.kind == "sockets_elsewhere" && e.resource == format!("{service}/tcp")))
        })?;
    }
    cut_and_check(&farm, open(&farm, [service].into_iter())?, Duration::ZERO)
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
