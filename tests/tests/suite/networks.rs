//! Several cluster networks, and where the daemons listen.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::topology::mac_text;
use farm_lab::witness::{BootTime, Content, Speech};
use farm_lab::{FIRST_VIP, FIRST_VIP6, Mode, Network, Place, Status, shell};
use farm_tests::events::Event;
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::load::Load;
use nix::net::if_::if_nametoindex;

const ALL: [Place; 3] = [Place::Node(1), Place::Node(2), Place::Node(3)];
/// Nothing of the farm itself passes the first network at this node; clients do.
const DEAF: &str = "table inet deaf {
 chain input { type filter hook input priority 0; policy accept; iifname eth0 meta l4proto { tcp, udp } th dport 7601 drop; }
 chain output { type filter hook output priority 0; policy accept; oifname eth0 meta l4proto { tcp, udp } th dport 7601 drop; }
}
";

/// No lease message reaches this node: neither what others ask it, nor what they grant. All else does.
const UNGRANTED: &str = "table inet ungranted {
 chain input { type filter hook input priority 0; policy accept; udp dport 7601 drop; }
}
";

/// Is the second network missed, between the one that answers and `node`?
fn lost(status: &Status, node: Place) -> bool {
    let lost = status.conditions.iter().filter(|c| c.code == "network_lost");
    lost.into_iter().any(|c| c.resource == Network::Second.name() && c.cause.contains(&node.to_string()))
}

/// Is every member known with so many addresses?
fn known_on(status: &Status, networks: usize) -> bool {
    status.nodes.iter().all(|node| node.node.addresses.len() == networks)
}

fn moves(events: &[Event]) -> Vec<&Event> {
    events.iter().filter(|e| e.kind == "buckets_moved" || e.kind == "node_silent").collect()
}

/// Waits until `node` reaches the others on the second network.
fn second_works(farm: &Farm, node: Place) -> Result<()> {
    for other in farm.others(node) {
        let host = other.host().context("it is a node")?;
        let address = Network::Second.address(host).to_string();
        let what = format!("{node} reaches {other} on the second network");
        shell::await_value(&what, LIMIT, || {
            let answered = farm.exec(node, "ping", &["-n", "-c", "1", "-W", "1", &address])?;
            Ok(answered.status.success().then_some(()))
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_loss_of_one_of_two_networks_moves_nothing() -> Result<()> {
    let farm = Farm::of("networks", 3, farm_lab::Spec::second_network)?;
    // What is judged are networks, not how busy this machine is: a node is missed after 300 ms here, not after 75.
    farm.farmctl(ALL[0], &["cluster", "profile", "standard"])?;
    let leader = farm.leader()?;
    let follower = *farm.others(leader).first().context("two follow")?;
    let load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&ALL)?;
    let known = farm.events(follower)?.len();
    // The second one of each in turn, then the first one of each.
    for node in [follower, leader] {
        farm.cut_from(node, Network::Second)?;
        load.await_everybody()?;
        for told in ALL {
            farm.await_status(told, "the network is missed", LIMIT, |status| lost(status, node))?;
        }
        farm.heal(node)?;
        // A carrier that is back takes a while to be believed; two networks at once are not to be lost here.
        second_works(&farm, node)?;
    }
    for node in [follower, leader] {
        shell::feed(farm.command(node, "nft")?.args(["-f", "-"]), DEAF)?;
        load.await_everybody()?;
        load.await_everybody()?;
        shell::run(farm.command(node, "nft")?.args(["delete", "table", "inet", "deaf"]))?;
    }
    farm.await_shared_by(&ALL)?;
    let events = farm.events(follower)?.split_off(known);
    ensure!(moves(&events).is_empty(), "nobody was missed and nothing moved: {events:?}");
    load.upheld(follower).map(drop)
}

#[test]
fn the_first_command_after_the_loss_of_either_network_succeeds() -> Result<()> {
    let farm = Farm::of("networks-call", 3, farm_lab::Spec::second_network)?;
    farm.farmctl(ALL[0], &["cluster", "profile", "standard"])?;
    farm.await_status(ALL[0], "both networks are known", LIMIT, |status| known_on(status, 2))?;
    App::nginx("shop", [10, 77, 0, 101].into(), 8080)?.run(&farm)?;
    for (network, verb) in [(Network::Lan, "stop"), (Network::Second, "start")] {
        let interface = network.interface();
        let node = farm.others(farm.leader()?)[0];
        shell::feed(farm.command(node, "nft")?.args(["-f", "-"]), &DEAF.replace("eth0", interface))?;
        await_disconnected(&farm, node, network)?;
        // Unlike most changes, this one is not repeated after a failure.
        farm.farmctl(node, &["cluster", "rename", interface])?;
        farm.farmctl(node, &["module", verb, "shop", "--wait"])?;
        shell::run(farm.command(node, "nft")?.args(["delete", "table", "inet", "deaf"]))?;
    }
    Ok(())
}

fn await_disconnected(farm: &Farm, node: Place, network: Network) -> Result<()> {
    let filter = format!("src {} dport 7601", network.address(node.host().context("it is a node")?));
    let mut open = String::new();
    shell::await_value("the connections have timed out", LIMIT, || {
        open = shell::run(farm.command(node, "ss")?.args(["-Htnio", "state", "established", &filter]))?;
        Ok(open.is_empty().then_some(()))
    })
    .context(open)
}

#[test]
#[ignore = "slow"]
fn a_network_comes_and_goes_while_clients_are_served() -> Result<()> {
    let farm = Farm::of("networks-new", 3, farm_lab::Spec::second_network)?;
    farm.farmctl(ALL[0], &["cluster", "profile", "standard"])?;
    farm.await_status(ALL[0], "both networks are known", LIMIT, |status| known_on(status, 2))?;
    let load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&ALL)?;
    let known = farm.events(ALL[0])?.len();
    let mut with = Vec::new();
    for node in ALL {
        let config = farm.directory(node)?.join("farmd.toml");
        let text = std::fs::read_to_string(&config)?;
        std::fs::write(&config, without(&text, node)?)?;
        with.push((config, text));
    }
    farm.farmctl(ALL[0], &["node", "restart", "--all"])?;
    farm.await_status(ALL[0], "one network is known", LIMIT, |status| known_on(status, 1))?;
    farm.cut_from(ALL[1], Network::Second)?;
    load.await_everybody()?;
    farm.heal(ALL[1])?;
    for (config, text) in with {
        std::fs::write(config, text)?;
    }
    farm.farmctl(ALL[0], &["node", "restart", "--all"])?;
    farm.await_status(ALL[0], "both are known again", LIMIT, |status| known_on(status, 2))?;
    farm.cut_from(ALL[1], Network::Second)?;
    farm.await_status(ALL[0], "and used", LIMIT, |status| lost(status, ALL[1]))?;
    let second = Network::Second.name();
    farm.farmctl(ALL[0], &["node", "set", &ALL[1].to_string(), "--no-address", second])?;
    farm.await_status(ALL[0], "what is out of service is not missed", LIMIT, |status| !lost(status, ALL[1]))?;
    farm.heal(ALL[1])?;
    load.await_everybody()?;
    let events = farm.events(ALL[0])?.split_off(known);
    ensure!(moves(&events).is_empty(), "nobody was missed and nothing moved: {events:?}");
    load.upheld(ALL[0]).map(drop)
}

/// The configuration of `node` without the second network.
fn without(text: &str, node: Place) -> Result<String> {
    let (name, host) = (Network::Second.name(), node.host().context("it is a node")?);
    let block = format!("[[address]]\nnetwork = \"{name}\"\nip = \"{}\"\n", Network::Second.address(host));
    ensure!(text.contains(&block), "{text}");
    Ok(text.replace(&block, ""))
}

#[test]
#[ignore = "slow"]
fn a_leader_that_leases_do_not_reach_neither_leads_nor_serves() -> Result<()> {
    let farm = Farm::up("ungranted", Mode::Directed)?;
    let victim = farm.leader()?;
    let survivors = farm.others(victim);
    let mut load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&ALL)?;
    let at = BootTime::now();
    shell::feed(farm.command(victim, "nft")?.args(["-f", "-"]), UNGRANTED)?;
    farm.await_shared_by(&survivors)?;
    farm.leader_among(&survivors)?;
    let told =
        |s: &Status| s.conditions.iter().any(|c| c.code == "node_idle" && c.resource == victim.to_string());
    farm.await_status(survivors[0], "the node without a lease is named", LIMIT, told)?;
    load.await_answers_of(&survivors)?;
    load.await_everybody()?;
    survivors.iter().for_each(|survivor| load.expect_change(victim, *survivor, at));
    shell::run(farm.command(victim, "nft")?.args(["delete", "table", "inet", "ungranted"]))?;
    farm.await_shared_by(&ALL)?;
    load.await_answers_of(&ALL)?;
    load.await_everybody()?;
    load.upheld(survivors[0]).map(drop)
}

#[test]
fn a_daemon_listens_on_its_own_addresses_only() -> Result<()> {
    let farm = Farm::of("listens", 3, farm_lab::Spec::second_network)?;
    for node in ALL {
        let host = node.host().context("it is a node")?;
        let own = [Network::Lan, Network::Second].map(|network| network.address(host).to_string());
        let listed = shell::run(farm.command(node, "ss")?.args(["-H", "-l", "-n", "-t", "-u", "-p"]))?;
        let farms: Vec<&str> = listed.lines().filter(|line| line.contains("farmd")).collect();
        ensure!(farms.len() >= 2 * own.len(), "leases, peers and clients on each network: {listed}");
        for line in farms {
            let local =
                line.split_whitespace().nth(4).and_then(|at| at.rsplit_once(':')).context("an address")?;
            // What the machine asks of itself comes from nowhere else.
            let from_itself = local == ("127.0.0.1", "9010");
            ensure!(
                from_itself || own.iter().any(|ip| ip == local.0),
                "{node} listens on {}: {line}",
                local.0
            );
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_stranger_with_the_virtual_ip_is_named_as_long_as_it_has_it() -> Result<()> {
    let farm = Farm::of("stranger", 2, |spec| spec)?;
    let known = farm.nodes().map(|node| Ok((node, farm.events(node)?.len()))).collect::<Result<Vec<_>>>()?;
    let address = format!("{FIRST_VIP}/32 dev eth0\n");
    farm.namespace(Place::Router).ip(&format!("addr add {address}"))?;
    let stranger = mac_text(Place::Router.mac(Network::Lan).context("it is on the link")?);
    let named = |s: &Status| s.conditions.iter().any(|c| c.code == "vip_duplicate");
    // It announces nothing, so each server must find it by probing, leader or not.
    for (node, known) in known {
        let told = || Ok(farm.events(node)?.into_iter().skip(known).find(|e| e.kind == "vip_duplicate"));
        let told = shell::await_value(&format!("{node} reports vip_duplicate"), LIMIT, told)?;
        ensure!(told.resource == FIRST_VIP.to_string() && told.text.contains(&stranger), "{told:?}");
        farm.await_status(node, "the stranger is named", LIMIT, named)?;
    }
    farm.namespace(Place::Router).ip(&format!("addr del {address}"))?;
    farm.nodes()
        .try_for_each(|node| farm.await_status(node, "the stranger is gone", LIMIT, |s| !named(s)).map(drop))
}

/// From seed 1799066609, in which the stranger was a server that did not know of its removal yet.
#[test]
fn the_virtual_ip_is_defended_against_the_probe_of_a_stranger() -> Result<()> {
    let farm = Farm::on("probed", Mode::Directed, FIRST_VIP6)?;
    let load = Load::on(&farm, Place::Client, FIRST_VIP6)?;
    load.await_everybody()?;
    let mac = Place::Router.mac(Network::Lan).context("it is on the link")?;
    farm.namespace(Place::Router).run(|| {
        let probes =
            farm_host::probe::holders(if_nametoindex("eth0")?, mac, FIRST_VIP6, Duration::from_secs(1));
        Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(probes)?)
    })?;
    load.witness().await_sighting("the reply to the probe", LIMIT, |sighting| {
        let Content::Neighbour(said) = sighting.frame.content else { return false };
        said.speech == Speech::Announcement && said.about == FIRST_VIP6 && said.hardware.is_none()
    })?;
    load.upheld(ALL[0]).map(drop)
}
