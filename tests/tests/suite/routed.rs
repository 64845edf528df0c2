//! Routed addresses: across subnets with BGP, behind port security, and with a script that moves the address.

mod cloud;

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::{
    Condition, FIRST_VIP, FIRST_VIP6, Fault, HOP_PORT, Mode, Place, Routing, Status, WEB_PORT, shell,
};
use farm_tests::farm::{Farm, LIMIT, Service};
use farm_tests::fault::survive;
use farm_tests::talk::{Servers, Talk, Talking};
use socket2::SockRef;

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const THREE: Place = Place::Node(3);
const ALL: [Place; 3] = [ONE, TWO, THREE];
const ECHO_PORT: u16 = 7000;
/// The address of a module with files.
const SECOND_VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 102));
const PATIENCE: Duration = Duration::from_secs(2);

fn in_subnets(prefix: &str, routing: Routing) -> Result<Farm> {
    Farm::of(prefix, 3, |spec| spec.subnets(routing))
}

fn connect(farm: &Farm, from: Place, vip: IpAddr) -> Result<TcpStream> {
    farm.namespace(from).run(|| Ok(TcpStream::connect_timeout(&SocketAddr::new(vip, WEB_PORT), PATIENCE)?))
}

/// The nodes that answer forty requests. Each one must be answered.
fn answering(farm: &Farm, from: Place, vip: IpAddr) -> Result<Vec<Place>> {
    let ask = |_| -> Result<Place> {
        let (mut stream, mut text) = (connect(farm, from, vip)?, String::new());
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut text)?;
        text.lines().last().unwrap_or_default().parse()
    };
    Ok((0..40).map(ask).collect::<Result<BTreeSet<Place>>>()?.into_iter().collect())
}

fn await_answering(farm: &Farm, from: Place, vip: IpAddr, nodes: &[Place]) -> Result<()> {
    shell::await_value(&format!("{nodes:?} answer {from} at {vip}"), LIMIT, || {
        Ok(answering(farm, from, vip).is_ok_and(|found| found == nodes).then_some(()))
    })
}

fn find<'s>(status: &'s Status, code: &str) -> Option<&'s Condition> {
    status.conditions.iter().find(|condition| condition.code == code)
}

fn await_condition(farm: &Farm, node: Place, code: &str, colour: &str) -> Result<Condition> {
    let status = farm.await_status(node, code, LIMIT, |s| s.colour == colour && find(s, code).is_some())?;
    find(&status, code).cloned().context("just seen")
}

fn await_none(farm: &Farm, node: Place, code: &str) -> Result<()> {
    farm.await_status(node, &format!("no {code}"), LIMIT, |status| find(status, code).is_none()).map(drop)
}

/// Replaces the rules of the switch.
fn set_switch(farm: &Farm, rules: &str) -> Result<()> {
    let chain = format!("chain shut {{ type filter hook prerouting priority -200;\n{rules}\n}}");
    let table =
        format!("add table bridge shut\ndelete table bridge shut\ntable bridge shut {{\n{chain}\n}}\n");
    shell::feed(farm.command(Place::Switch, "nft")?.args(["-f", "-"]), &table).map(drop)
}

/// Applies a module with `SECOND_VIP` in routed mode, for the web servers of the lab.
fn apply(farm: &Farm, head: &str, vip: &str, attract: Option<&str>) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let module = scratch.path().join("second");
    std::fs::create_dir(&module)?;
    let service = format!("[[service]]\nprotocol = 'tcp'\nport = {WEB_PORT}\ncriterion = 'source-port'\n");
    let text = format!("{head}\n[[vip]]\naddress = '{SECOND_VIP}'\nmode = 'routed'\n{vip}\n{service}");
    std::fs::write(module.join("module.toml"), text)?;
    if let Some(script) = attract {
        std::fs::create_dir(module.join("bin"))?;
        shell::write_program(&module.join("bin/attract"), script)?;
    }
    farm.farmctl(ONE, &["module", "apply", module.to_str().context("UTF-8")?]).map(drop)
}

#[test]
fn connections_in_three_subnets_survive_a_drain_a_return_and_a_new_route() -> Result<()> {
    let farm = in_subnets("rt-drain", Routing::Bird)?;
    let echo = SocketAddr::new(FIRST_VIP, ECHO_PORT);
    let _servers = Servers::echo_tcp(&farm, echo)?;
    farm.add_service(Service::tcp(FIRST_VIP, ECHO_PORT), "source-port")?;
    farm.await_applied()?;
    let talking = Talking::start(Talk::open_many(&farm, echo, 30)?);
    for (weight, nodes) in [("0", &ALL[..2]), ("100", &ALL[..])] {
        farm.farmctl(ONE, &["module", "weight", "web", "node3", weight])?;
        farm.await_next_hops(FIRST_VIP, nodes)?;
        talking.await_rounds(5)?;
    }
    farm.set_route(FIRST_VIP, &[(TWO, 1)])?;
    talking.await_rounds(5)?;
    talking.stop().map(drop)
}

/// Both families are announced, and withdrawn without any help of a frozen or dead daemon.
fn announces_only_while_it_serves(prefix: &str, routing: Routing) -> Result<()> {
    let farm = in_subnets(prefix, routing)?;
    farm.add_service(Service::tcp(FIRST_VIP6, WEB_PORT), "source-port")?;
    let served_by = |nodes: &[Place]| {
        [FIRST_VIP, FIRST_VIP6].into_iter().try_for_each(|vip| {
            farm.await_next_hops(vip, nodes)?;
            await_answering(&farm, Place::Remote, vip, nodes)
        })
    };
    served_by(&ALL)?;
    for fault in [Fault::Freeze, Fault::Kill, Fault::Terminate] {
        fault.inject(&farm, THREE)?;
        served_by(&[ONE, TWO]).with_context(|| format!("{fault:?}"))?;
        fault.repair(&farm, THREE)?;
        served_by(&ALL).with_context(|| format!("after {fault:?}"))?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn bird_announces_only_while_the_server_serves() -> Result<()> {
    announces_only_while_it_serves("rt-bird", Routing::Bird)
}

#[test]
#[ignore = "slow"]
fn frr_announces_only_while_the_server_serves() -> Result<()> {
    announces_only_while_it_serves("rt-frr", Routing::Frr)
}

#[test]
#[ignore = "slow"]
fn one_node_accepts_while_a_server_is_cut_off_and_returns() -> Result<()> {
    let farm = in_subnets("rt-cut", Routing::Bird)?;
    survive(&farm, THREE, Place::Client, Fault::Cut).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_planned_restart_keeps_the_route_and_the_hop() -> Result<()> {
    let farm = in_subnets("rt-restart", Routing::Bird)?;
    let before = hop_of(&farm, TWO)?;
    std::thread::scope(|scope| {
        let restart = scope.spawn(|| farm.farmctl(TWO, &["node", "restart"]));
        while !restart.is_finished() {
            ensure!(farm.next_hops(FIRST_VIP)? == ALL, "the route was withdrawn");
            answering(&farm, Place::Remote, FIRST_VIP)?;
        }
        restart.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map(drop)
    })?;
    ensure!(hop_of(&farm, TWO)? == before, "the device was replaced");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_switch_that_checks_source_addresses_lets_every_client_be_served() -> Result<()> {
    let farm = Farm::up("rt-port", Mode::Routed)?;
    let rule = |n: u8| format!("iifname node{n} ip saddr != {{ 10.77.0.1{n}, {FIRST_VIP} }} drop");
    set_switch(&farm, &[1, 2, 3].map(rule).join("\n"))?;
    for from in [Place::Client, Place::Remote] {
        ensure!(answering(&farm, from, FIRST_VIP)? == ALL, "from {from}");
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn status_is_red_when_no_routing_daemon_announces_the_address() -> Result<()> {
    let farm = in_subnets("rt-nobgp", Routing::Bird)?;
    farm.kill_routing(TWO)?;
    let found = await_condition(&farm, ONE, "no_routing_daemon", "yellow")?;
    ensure!(found.cause.contains("node2") && !found.cause.contains("node1"), "{found:?}");
    ensure!(answering(&farm, Place::Remote, FIRST_VIP)? == ALL, "the others forward to it");
    [ONE, THREE].into_iter().try_for_each(|node| farm.kill_routing(node))?;
    let found = await_condition(&farm, ONE, "not_attracted", "red")?;
    ensure!(found.resource == FIRST_VIP.to_string(), "{found:?}");
    farm.start_routing(TWO)?;
    await_none(&farm, ONE, "not_attracted")
}

#[test]
#[ignore = "slow"]
fn a_blocked_port_and_a_small_mtu_are_named() -> Result<()> {
    let farm = in_subnets("rt-shut", Routing::Manual)?;
    let mss = SockRef::from(&connect(&farm, Place::Remote, FIRST_VIP)?).tcp_mss()?;
    ensure!((1398..=1410).contains(&mss), "segments leave room for the tunnel: {mss}");
    set_switch(&farm, &format!("udp dport {HOP_PORT} meta length > 1400 drop"))?;
    await_condition(&farm, ONE, "hop_mtu", "red")?;
    set_switch(&farm, &format!("udp dport {HOP_PORT} drop"))?;
    let found = await_condition(&farm, ONE, "hop_blocked", "red")?;
    ensure!(found.cause.contains(&HOP_PORT.to_string()), "{found:?}");
    set_switch(&farm, "")?;
    ["hop_blocked", "hop_mtu"].into_iter().try_for_each(|code| await_none(&farm, ONE, code))?;
    await_answering(&farm, Place::Remote, FIRST_VIP, &ALL)
}

#[test]
#[ignore = "slow"]
fn the_device_and_the_rules_are_repaired_and_go_with_the_daemon() -> Result<()> {
    let farm = in_subnets("rt-repair", Routing::Manual)?;
    farm.namespace(TWO).sysctl(&[("net/ipv4/conf/all/rp_filter", "1")])?;
    for (entry, node, damage) in [
        (ONE, ONE, "nft delete table netdev farm_hop"),
        (ONE, TWO, "ip link delete farm-hop"),
        (TWO, TWO, "ip link set farm-hop down"),
        (TWO, TWO, "nft flush ruleset"),
    ] {
        farm.set_route(FIRST_VIP, &[(entry, 1)])?;
        shell::run(farm.command(node, "sh")?.args(["-c", damage]))?;
        await_answering(&farm, Place::Remote, FIRST_VIP, &ALL).context(damage)?;
    }
    farm.terminate_farmd(THREE)?;
    let left = shell::run(farm.command(THREE, "sh")?.args(["-c", "nft list tables; ip -brief address"]))?;
    ensure!(!left.contains("farm") && !left.contains(&FIRST_VIP.to_string()), "{left}");
    Ok(())
}

/// The index and the MAC of the hop of `node`.
fn hop_of(farm: &Farm, node: Place) -> Result<(u64, Vec<u8>)> {
    let shown = shell::run(farm.command(node, "ip")?.args(["-json", "link", "show", "farm-hop"]))?;
    let link: serde_json::Value = serde_json::from_str(&shown)?;
    let bytes =
        link[0]["address"].as_str().context("a MAC")?.split(':').map(|byte| u8::from_str_radix(byte, 16));
    Ok((link[0]["ifindex"].as_u64().context("an index")?, bytes.collect::<Result<_, _>>()?))
}

/// The datagram is for a port without a service, so the counter `no_service` shows that the filter took it for a member's.
#[test]
#[ignore = "slow"]
fn only_members_can_use_the_hop() -> Result<()> {
    let farm = Farm::up("rt-member", Mode::Routed)?;
    let ((_, to), (_, member)) = (hop_of(&farm, ONE)?, hop_of(&farm, TWO)?);
    let send = |from: Place, source: &[u8]| {
        let packet = [
            8, 0, 0x45, 0, 0, 28, 0, 0, 0, 0, 64, 17, 0, 0, 10, 88, 0, 50, 10, 77, 0, 100, 0x9c, 0x40, 0, 9,
            0, 8, 0, 0,
        ];
        let datagram = [&[8, 0, 0, 0, 0, 0, 1, 0][..], &to, source, &packet].concat();
        farm.namespace(from)
            .run(|| Ok(UdpSocket::bind("0.0.0.0:0")?.send_to(&datagram, (ONE.address(), HOP_PORT))?))
    };
    let counts =
        || -> Result<[u64; 2]> { Ok([farm.counter(ONE, "no_service")?, farm.counter(ONE, "wrong_mac")?]) };
    let [accepted, refused] = counts()?;
    send(Place::Client, &member)?;
    send(TWO, &TWO.mac(farm_lab::Network::Lan).context("nodes are on the link")?)?;
    send(TWO, &member)?;
    let now = shell::await_value("both datagrams of the member arrive", LIMIT, || {
        Ok(Some(counts()?).filter(|now| now[0] > accepted && now[1] > refused))
    })?;
    ensure!(now[0] == accepted + 1, "the datagram of the client reached the filter");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_standby_module_is_reached_through_any_server_and_from_them() -> Result<()> {
    let farm = in_subnets("rt-standby", Routing::Bird)?;
    apply(&farm, "kind = 'standby'\n[priorities]\nnode3 = 200\nnode2 = 150", "", None)?;
    farm.await_next_hops(SECOND_VIP, &ALL)?;
    for from in [Place::Remote, ONE] {
        await_answering(&farm, from, SECOND_VIP, &[THREE])?;
    }
    farm.set_connected(THREE, false)?;
    await_answering(&farm, Place::Remote, SECOND_VIP, &[TWO])
}

#[test]
#[ignore = "slow"]
fn a_range_leaves_out_the_port_of_the_hop_only_while_there_is_one() -> Result<()> {
    let farm = Farm::up("rt-range", Mode::Directed)?;
    let service = ["--module", "range", "--vip", "10.77.0.110", "--protocol", "udp", "--port", "7590-7610"];
    farm.farmctl(ONE, &[&["service", "add"][..], &service].concat())?;
    farm.await_applied()?;
    let at = format!("10.77.0.110:{HOP_PORT}/udp");
    let explain = ["explain", "10.77.0.50", &at];
    farm.farmctl(ONE, &explain)?;
    apply(&farm, "kind = 'farm'", "", None)?;
    farm.await_applied()?;
    farm.refuses(ONE, &explain, "unknown_service")
}

#[test]
#[ignore = "slow"]
fn the_hop_goes_with_the_last_routed_address_and_no_lease_lapses() -> Result<()> {
    let farm = Farm::up("rt-last", Mode::Directed)?;
    let add = ["service", "add", "--mode", "routed", "--criterion", "source-port"];
    for last in 111..=116 {
        let vip = format!("10.77.0.{last}");
        let service = ["--module", "brief", "--vip", &vip, "--protocol", "tcp", "--port", "80"];
        farm.farmctl(ONE, &[&add[..], &service].concat())?;
        await_answering(&farm, Place::Client, vip.parse()?, &ALL)?;
        farm.farmctl(ONE, &[&["service", "remove"][..], &service].concat())?;
        shell::await_value("no server has a hop", LIMIT, || {
            Ok(ALL.into_iter().all(|node| hop_of(&farm, node).is_err()).then_some(()))
        })?;
    }
    let events = farm.farmctl(ONE, &["events", "--last", "1000"])?;
    ensure!(!events.contains("lease_lost"), "{events}");
    Ok(())
}
