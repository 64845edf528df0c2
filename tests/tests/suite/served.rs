//! Status shows whether clients are served, also when leases, probes and health checks all pass.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::topology::mac_text;
use farm_lab::witness::{RunningSyns, SynStream};
use farm_lab::{BUCKETS, Condition, FIRST_VIP, Family, Mode, Network, Place, Status, WEB_MODULE, shell};
use farm_telemetry::journal::now_ms;
use farm_tests::farm::{Farm, LIMIT, Service, WEB};
use farm_tests::load::Load;
use serde_json::Value;
use socket2::{Domain, Socket, Type};

use crate::rolling::ROLL;

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const THREE: Place = Place::Node(3);

/// Blocks the port of `shop` for clients, but not for its local check.
const DROP_SHOP: &str = "iifname eth0 tcp dport 8088 drop";

fn shop() -> Result<App> {
    App::nginx("shop", IpAddr::V4(Ipv4Addr::new(10, 77, 0, 110)), 8088)
}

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

/// Waits for the recorded share of one server, and returns it when it has ended.
fn await_recorded_share(farm: &Farm) -> Result<Value> {
    shell::await_value("the share of one server is recorded, with its end", LIMIT, || {
        let why: Value = serde_json::from_str(&farm.farmctl(ONE, &["--json", "why", WEB_MODULE])?)?;
        let gaps = why["incident"]["interruptions"].as_array().cloned().unwrap_or_default();
        Ok(gaps.into_iter().find(|gap| gap["unserved_permille"] == 333 && gap["ended_ms"] != 0))
    })
}

/// Runs `fault`, and waits for its record. By P7, that begins within a second of the fault, however late Farm is sure of it.
fn ensure_recorded_in_time(farm: &Farm, fault: impl FnOnce() -> Result<()>) -> Result<()> {
    const PRECISION_MS: u64 = 1_000;
    let earliest = now_ms() - PRECISION_MS;
    fault()?;
    let expected = earliest..=now_ms() + PRECISION_MS;
    let began = await_recorded_share(farm)?["began_ms"].as_u64().context("no start")?;
    ensure!(expected.contains(&began), "the record begins at {began}, not in {expected:?}");
    Ok(())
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
    let app = shop()?;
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
#[ignore = "slow"]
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

/// Clients at `from` that keep trying `service`. Their kernel resets every answer, which counts as a completion.
fn call(farm: &Farm, from: Place, service: SocketAddr, rate: u32) -> Result<RunningSyns> {
    SynStream { from, sources: SynStream::clients(from, Family::V4, 60), service, rate }.start(farm)
}

/// No fact on the way in explains this fault.
const DROP_ANSWERS: &str = "tcp sport 80 drop";

#[test]
#[ignore = "slow"]
fn a_peer_confirms_that_no_connection_completes() -> Result<()> {
    let farm = Farm::up("served-peer", Mode::Directed)?;
    let clients = call(&farm, Place::Client, WEB, 50)?;
    shut(&farm, TWO, "inet", "output", DROP_ANSWERS)?;
    await_red(&farm, "connections_failing", &["node2", "10.77.0.100:80"])?;
    farm.await_owned_by(&[ONE, THREE])?;
    reopen(&farm, TWO, "inet")?;
    farm.await_shared_by(&[ONE, TWO, THREE])?;
    await_green(&farm)?;
    clients.stop().map(drop)
}

#[test]
#[ignore = "slow"]
fn an_outage_that_continues_behind_a_firewall_is_never_green() -> Result<()> {
    const OUTAGE: Duration = Duration::from_secs(6);
    let farm = Farm::up("served-again", Mode::Directed)?;
    let app = shop()?;
    app.apply(&farm, ONE)?;
    let clients = call(&farm, Place::Client, app.at, 50)?;
    let faults = [
        ("input", DROP_SHOP, "port_blocked"),
        ("output", "oifname eth0 tcp sport 8088 drop", "connections_failing"),
    ];
    for (hook, rule, code) in faults {
        farm.farmctl(ONE, &["module", "start", "shop", "--wait"])?;
        await_green(&farm)?;
        farm.farmctl(ONE, &["module", "stop", "shop", "--no-drain", "--wait"])?;
        farm.nodes().try_for_each(|node| shut(&farm, node, "inet", hook, rule))?;
        std::thread::sleep(OUTAGE);
        farm.farmctl(ONE, &["module", "start", "shop"])?;
        let status =
            farm.await_status(ONE, code, LIMIT, |s| s.colour == "green" || find(s, code).is_some())?;
        ensure!(status.colour == "red", "it is green before {code}");
        farm.nodes().try_for_each(|node| reopen(&farm, node, "inet"))?;
    }
    await_green(&farm)?;
    clients.stop().map(drop)
}

#[test]
#[ignore = "slow"]
fn a_blocked_server_gets_no_clients_when_its_application_restarts_or_its_maintenance_ends() -> Result<()> {
    let farm = Farm::up("served-back", Mode::Directed)?;
    let app = shop()?;
    app.run(&farm)?;
    let clients = call(&farm, Place::Client, app.at, 50)?;
    shut(&farm, TWO, "inet", "input", DROP_SHOP)?;
    farm.await_status(ONE, "node2 has given up its clients", LIMIT, |s| s.buckets("shop", TWO) == 0)?;
    let commands = [
        "module restart shop --node node2 --wait",
        "module restart shop --rolling",
        "node drain node2",
        "node maintenance off node2",
    ];
    for command in commands {
        farm.farmctl(ONE, &command.split(' ').collect::<Vec<_>>())?;
        // Longer than the grace of the finding.
        let until = Instant::now() + Duration::from_secs(5);
        while Instant::now() < until {
            ensure!(farm.status(ONE)?.buckets("shop", TWO) == 0, "node2 has clients after: {command}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    reopen(&farm, TWO, "inet")?;
    app.await_served_by(&farm, &[ONE, TWO, THREE])?;
    clients.stop().map(drop)
}

#[test]
#[ignore = "slow"]
fn a_rolling_restart_spares_the_only_server_whose_port_is_open() -> Result<()> {
    ensure_roll_spares_first("served-roll", |_| Ok(()))
}

/// For a second, a frozen daemon does not count as lost, but no longer says that its port is blocked.
#[test]
#[ignore = "slow"]
fn a_rolling_restart_does_not_count_on_a_server_that_stops_answering() -> Result<()> {
    ensure_roll_spares_first("served-mute", |farm| {
        shell::await_value("the other servers are restarted", LIMIT, || {
            let shown = farm.farmctl(ONE, &["module", "show", "shop"])?;
            Ok((shown.matches(": up again").count() == 2).then_some(()))
        })?;
        farm.freeze(THREE)
    })
}

/// Node 1 goes first if another server is asked. It must wait until the faults of the others are reported.
#[test]
#[ignore = "slow"]
fn a_rolling_restart_does_not_count_on_servers_whose_fault_is_not_reported_yet() -> Result<()> {
    /// A check has seen the fault by then, but its grace period has not ended.
    const SEEN: Duration = Duration::from_millis(2_500);
    let farm = Farm::up("served-new", Mode::Directed)?;
    let app = shop()?;
    app.run(&farm)?;
    let processes = app.group(&farm, ONE)?.processes()?;
    for (asked, rule) in [(THREE, DROP_SHOP), (ONE, "iifname eth0 tcp dport 8088 tcp flags & syn == 0 drop")]
    {
        await_green(&farm)?;
        shut(&farm, TWO, "inet", "input", rule)?;
        farm.namespace(THREE).ip("route del default\n")?;
        std::thread::sleep(SEEN);
        ensure_stops_at_first(farm.farmctl(asked, &ROLL))?;
        ensure!(app.group(&farm, ONE)?.processes()? == processes, "node1 was restarted: {rule}");
        reopen(&farm, TWO, "inet")?;
        farm.namespace(THREE).ip("route add default via 10.77.0.1\n")?;
        farm.farmctl(ONE, &[&ROLL[..], &["--cancel"]].concat())?;
    }
    Ok(())
}

fn ensure_stops_at_first(answer: Result<String>) -> Result<()> {
    let answer = answer.unwrap_or_else(|refusal| format!("{refusal:#}"));
    ensure!(answer.contains("node1 is the only server that serves"), "{answer}");
    Ok(())
}

/// Only node 1 has an open port. It goes last, because it is asked.
fn ensure_roll_spares_first(prefix: &str, meanwhile: impl FnOnce(&Farm) -> Result<()>) -> Result<()> {
    let farm = Farm::up(prefix, Mode::Directed)?;
    let app = shop()?;
    app.run(&farm)?;
    for node in [TWO, THREE] {
        shut(&farm, node, "inet", "input", DROP_SHOP)?;
    }
    await_red(&farm, "port_blocked", &["node2", "node3"])?;
    let (lab, processes) = (&*farm, app.group(&farm, ONE)?.processes()?);
    let answer = std::thread::scope(|scope| {
        let roll = scope.spawn(|| lab.farmctl(ONE, &ROLL));
        meanwhile(&farm).map(|()| roll.join().expect("farmctl does not panic"))
    })?;
    ensure_stops_at_first(answer)?;
    ensure!(app.group(&farm, ONE)?.processes()? == processes, "node1 was restarted");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn predictions_do_not_count_on_servers_whose_port_is_blocked() -> Result<()> {
    let farm = Farm::up("served-check", Mode::Directed)?;
    let exits = || {
        let exit = |args: &[&str]| farm.farmctl_output(ONE, args).map(|output| output.status.code());
        let preview = |node| exit(&["preview", "maintenance", node]);
        anyhow::Ok([exit(&["cluster", "check"])?, preview("node1")?, preview("node2")?])
    };
    shut(&farm, TWO, "inet", "input", "iifname eth0 tcp dport 80 drop")?;
    await_red(&farm, "port_blocked", &["node2"])?;
    assert_eq!(exits()?, [0, 0, 0].map(Some));
    shut(&farm, THREE, "inet", "input", "iifname eth0 tcp dport 80 drop")?;
    await_red(&farm, "port_blocked", &["node2", "node3"])?;
    assert_eq!(exits()?, [8, 8, 0].map(Some));
    Ok(())
}

/// Without clients, a blocked server that became active would stay so.
#[test]
#[ignore = "slow"]
fn a_blocked_standby_is_passed_over_by_a_swap_and_by_a_failover() -> Result<()> {
    let farm = Farm::up("served-sb", Mode::Directed)?;
    let app = shop()?;
    app.edit("module.toml", |text| {
        text.replace("kind = \"farm\"", "kind = \"standby\"") + "\n[priorities]\nnode1 = 200\nnode2 = 150\n"
    })?;
    app.apply(&farm, ONE)?;
    farm.farmctl(ONE, &["module", "start", "shop", "--wait"])?;
    let await_active =
        |node| farm.await_status(ONE, "the active server", LIMIT, |s| s.buckets("shop", node) == BUCKETS);
    await_active(ONE)?;
    shut(&farm, TWO, "inet", "input", DROP_SHOP)?;
    await_red(&farm, "port_blocked", &["node2"])?;

    let refusal =
        farm.farmctl(ONE, &["module", "prim", "shop", "node2"]).err().context("node2 was accepted")?;
    let refusal = format!("{refusal:#}");
    ensure!(refusal.contains("standby_not_ready") && refusal.contains("10.77.0.110:8088"), "{refusal}");
    farm.farmctl(ONE, &["module", "swap", "shop", "--wait"])?;
    await_active(THREE)?;
    farm.farmctl(ONE, &["module", "prim", "shop", "node1", "--wait"])?;
    await_active(ONE)?;
    app.die(&farm, ONE)?;
    await_active(THREE).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_switch_that_checks_source_addresses_is_red() -> Result<()> {
    let rule = |n: u8| format!("iifname node{n} ip saddr != {{ 10.77.0.1{n}, 10.77.0.100 }} drop");
    behind_port_security(Mode::Directed, rule, "forwarding_blocked")
}

#[test]
#[ignore = "slow"]
fn a_switch_that_inspects_arp_is_red_in_flood_mode() -> Result<()> {
    let rule = |n: u8| {
        let own = mac_text(Place::Node(n).mac(Network::Lan).expect("nodes are on the link"));
        format!("iifname node{n} arp saddr ether != {own} drop")
    };
    behind_port_security(Mode::Flood, rule, "arp_blocked")
}

fn behind_port_security(mode: Mode, rule: fn(u8) -> String, code: &str) -> Result<()> {
    let farm = Farm::up(if mode == Mode::Flood { "served-arp" } else { "served-port" }, mode)?;
    shut(&farm, Place::Switch, "bridge", "prerouting", &[1, 2, 3].map(rule).join("\n"))?;
    farm.namespace(Place::Router).ip("neigh flush all\n")?;
    let clients = call(&farm, Place::Remote, WEB, 50)?;
    await_red(&farm, code, &[])?;
    reopen(&farm, Place::Switch, "bridge")?;
    await_green(&farm)?;
    clients.stop().map(drop)
}

/// The remote machine drops all answers, so its SYNs look like those of forged sources and of broken clients.
#[test]
#[ignore = "slow"]
fn unanswered_syns_a_scan_and_a_mute_udp_service_raise_no_alarm() -> Result<()> {
    const WATCHED: Duration = Duration::from_secs(15);
    let farm = Farm::up("served-calm", Mode::Directed)?;
    let mute = Service::udp(FIRST_VIP, 5140);
    let bind =
        |place, port| farm.namespace(place).run(|| Ok(UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?));
    let _receivers = farm.nodes().map(|node| bind(node, mute.at.port())).collect::<Result<Vec<_>>>()?;
    farm.add_service(mute, "source-port")?;
    let epoch = farm.await_status(ONE, "at rest", LIMIT, Status::at_rest)?.epoch;
    shut(&farm, Place::Remote, "inet", "input", "ip saddr 10.77.0.100 drop")?;
    let (flood, talker) = (call(&farm, Place::Remote, WEB, 1_000)?, bind(Place::Client, 0)?);
    let start = Instant::now();
    for port in (1_000..u16::MAX).take_while(|_| start.elapsed() < WATCHED) {
        talker.send_to(b"log", mute.at)?;
        let closed = SocketAddr::new(FIRST_VIP, port);
        let scan = || Ok(TcpStream::connect_timeout(&closed, Duration::from_millis(100)).is_err());
        ensure!(farm.namespace(Place::Client).run(scan)?, "void: {closed} is open");
        let status = farm.status(ONE)?;
        ensure!(status.colour != "red" && status.epoch == epoch, "{status:?}");
    }
    for node in farm.nodes() {
        ensure!(farm.counter(node, "accept_owner")? > 500, "void: the flood missed {node}");
    }
    flood.stop().map(drop)
}

#[test]
#[ignore = "slow"]
fn a_server_that_blocks_the_port_gives_up_its_clients_until_it_is_open() -> Result<()> {
    let farm = Farm::up("served-move", Mode::Directed)?;
    let load = Load::start(&farm, Place::Client)?;
    load.await_answers_of(&[ONE, TWO, THREE])?;
    shut(&farm, TWO, "inet", "input", "tcp dport 80 drop")?;
    farm.await_owned_by(&[ONE, THREE])?;
    load.await_everybody()?;
    await_red(&farm, "port_blocked", &["node2"])?;
    await_recorded_share(&farm)?;
    reopen(&farm, TWO, "inet")?;
    farm.await_shared_by(&[ONE, TWO, THREE])?;
    load.await_everybody()?;
    load.stop(ONE).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_server_whose_firewall_fails_only_real_clients_gives_them_up() -> Result<()> {
    let farm = Farm::up("served-part", Mode::Directed)?;
    let clients = call(&farm, Place::Client, WEB, 50)?;
    let rules = [
        ("ip saddr != 10.77.0.11-10.77.0.13 tcp dport 80 drop", "listed sources"),
        ("tcp dport 80 tcp flags & syn == 0 drop", "first packet"),
    ];
    for (rule, cause) in rules {
        shut(&farm, TWO, "inet", "input", rule)?;
        let found = await_red(&farm, "port_blocked", &["node2", cause])?;
        farm.await_owned_by(&[ONE, THREE])?;
        let advice = farm.farmctl(ONE, &found.next.split(' ').skip(1).collect::<Vec<_>>())?;
        ensure!(advice.starts_with("the firewall of node2"), "{advice}");
        let cure = advice.lines().find(|line| line.contains("inet shut shut")).context(advice.clone())?;
        shell::run(farm.command(TWO, "sh")?.args(["-c", cure]))?;
        farm.await_shared_by(&[ONE, TWO, THREE])?;
        await_green(&farm)?;
        reopen(&farm, TWO, "inet")?;
    }
    clients.stop().map(drop)
}

#[test]
#[ignore = "slow"]
fn a_server_with_a_dead_gateway_gives_up_its_clients_until_it_answers() -> Result<()> {
    let farm = Farm::up("served-gate", Mode::Directed)?;
    let load = Load::start(&farm, Place::Remote)?;
    load.await_answers_of(&[ONE, TWO, THREE])?;
    farm.namespace(TWO).ip("route replace default via 10.77.0.2\n")?;
    await_red(&farm, "no_route_back", &["node2", "10.77.0.2"])?;
    farm.await_owned_by(&[ONE, THREE])?;
    load.await_everybody()?;
    farm.namespace(Place::Router).ip("address add 10.77.0.2/24 dev eth0\n")?;
    farm.await_shared_by(&[ONE, TWO, THREE])?;
    await_green(&farm)?;
    load.stop(ONE).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_server_whose_frames_do_not_reach_a_known_router_gives_up_its_clients() -> Result<()> {
    let farm = Farm::up("served-deaf", Mode::Directed)?;
    // Otherwise the kernel could doubt the router by itself during the test.
    farm.namespace(TWO).ip("ntable change name arp_cache dev eth0 base_reachable 3600000\n")?;
    let load = Load::start(&farm, Place::Remote)?;
    load.await_answers_of(&[ONE, TWO, THREE])?;
    ensure_recorded_in_time(&farm, || farm.block(&[(TWO, Place::Router)]))?;
    await_red(&farm, "no_route_back", &["node2"])?;
    farm.await_owned_by(&[ONE, THREE])?;
    farm.unblock(&[(TWO, Place::Router)])?;
    farm.await_shared_by(&[ONE, TWO, THREE])?;
    await_green(&farm)?;
    load.stop(ONE).map(drop)
}

#[test]
#[ignore = "slow"]
fn the_next_step_replaces_the_last_server_if_it_fails_its_clients() -> Result<()> {
    let farm = Farm::up("served-last", Mode::Directed)?;
    farm.farmctl(ONE, &["module", "weights", WEB_MODULE, "node1=0", "node3=0"])?;
    farm.await_owned_by(&[TWO])?;
    let load = Load::start(&farm, Place::Client)?;
    shut(&farm, TWO, "inet", "input", "tcp dport 80 drop")?;
    let found = await_red(&farm, "port_blocked", &["node2", "node1, node3"])?;
    farm.farmctl(ONE, &found.next.split(' ').skip(1).collect::<Vec<_>>())?;
    farm.await_owned_by(&[ONE])?;
    load.await_everybody()?;
    load.stop(ONE).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_handshake_from_before_a_firewall_rule_does_not_hide_it() -> Result<()> {
    let farm = Farm::up("served-late", Mode::Directed)?;
    farm.farmctl(ONE, &["module", "weights", WEB_MODULE, "node1=0", "node3=0"])?;
    farm.await_shared_by(&[TWO])?;
    shut(&farm, Place::Client, "inet", "input", "tcp sport 80 drop")?;
    let _late = farm.namespace(Place::Client).run(|| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), None)?;
        ensure!(socket.connect(&SocketAddr::new(FIRST_VIP, 80).into()).is_err(), "the answer has arrived");
        Ok(socket)
    })?;
    shell::await_value("the handshake has begun", LIMIT, || {
        let sockets =
            shell::run(farm.command(TWO, "ss")?.args(["-Htn", "state", "syn-recv", "sport = :80"]))?;
        Ok((!sockets.is_empty()).then_some(()))
    })?;
    shut(&farm, TWO, "inet", "input", "tcp dport 80 drop")?;
    await_red(&farm, "port_blocked", &["node2"])?;
    // The server repeats its answer, and the client completes the handshake.
    reopen(&farm, Place::Client, "inet")?;
    farm.await_status(ONE, "the rule seems refuted", LIMIT, |status| find(status, "port_blocked").is_none())?;
    let clients = call(&farm, Place::Client, WEB, 50)?;
    await_red(&farm, "port_blocked", &["node2"])?;
    clients.stop().map(drop)
}

#[test]
#[ignore = "slow"]
fn servers_that_all_fail_alike_keep_their_clients() -> Result<()> {
    let farm = Farm::up("served-alike", Mode::Directed)?;
    let epoch = farm.await_shared_by(&[ONE, TWO, THREE])?.epoch;
    farm.nodes().try_for_each(|node| shut(&farm, node, "inet", "output", DROP_ANSWERS))?;
    let clients = call(&farm, Place::Client, WEB, 50)?;
    await_red(&farm, "connections_failing", &["node1", "node2", "node3"])?;
    ensure!(farm.status(ONE)?.epoch == epoch, "something moved");
    farm.nodes().try_for_each(|node| reopen(&farm, node, "inet"))?;
    await_green(&farm)?;
    clients.stop().map(drop)
}

/// The address of a peer belongs to one server only, so most attempts need a borrowed source.
#[test]
#[ignore = "slow"]
fn peers_confirm_a_failure_of_a_service_that_balances_by_address() -> Result<()> {
    let farm = Farm::up("served-addr", Mode::Directed)?;
    let service = Service::tcp(FIRST_VIP, 8090);
    let listen = |node| farm.namespace(node).run(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, 8090))?));
    let _listeners = farm.nodes().map(listen).collect::<Result<Vec<_>>>()?;
    farm.add_service(service, "source-address")?;
    farm.nodes().try_for_each(|node| shut(&farm, node, "inet", "output", "tcp sport 8090 drop"))?;
    let known = farm.events(ONE)?.len();
    let clients = call(&farm, Place::Client, service.at, 50)?;
    await_red(&farm, "connections_failing", &["node1", "node2", "node3"])?;
    ensure!(farm.events(ONE)?[known..].iter().all(|event| event.kind != "buckets_moved"), "all fail alike");
    // The answers reach the peers, but not the clients, like those to a flood with forged sources.
    shut(&farm, Place::Client, "inet", "input", "tcp sport 8090 drop")?;
    farm.nodes().try_for_each(|node| reopen(&farm, node, "inet"))?;
    await_green(&farm)?;
    clients.stop().map(drop)
}
