//! What applications expect of an address: its answers, its own connections, and clients on the servers.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::shell::uninterrupted;
use farm_lab::{FIRST_VIP, FIRST_VIP6, Family, Mode, Place, WEB_MODULE, shell};
use farm_tests::farm::{Farm, LIMIT, Service};
use farm_tests::talk::{Servers, Talk};
use socket2::{Domain, Socket, Type};

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const THREE: Place = Place::Node(3);
const PORT: u16 = 7100;
/// After this time, a client tries again.
const PATIENCE: Duration = Duration::from_secs(2);
const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const ANY6: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

/// Any source of the family of `to`, which the kernel chooses.
fn any(to: IpAddr) -> SocketAddr {
    SocketAddr::new(if to.is_ipv4() { ANY } else { ANY6 }, 0)
}

fn output(farm: &Farm, node: Place, program: &str, arguments: &str) -> Result<String> {
    shell::run(farm.command(node, program)?.args(arguments.split(' ')))
}

/// The policy rules and the nftables tables of `node`.
fn rules(farm: &Farm, node: Place) -> Result<String> {
    let commands = [("ip", "-4 rule"), ("ip", "-6 rule"), ("nft", "list tables")];
    commands.into_iter().map(|(program, arguments)| output(farm, node, program, arguments)).collect()
}

fn await_that(what: &str, mut holds: impl FnMut() -> Result<bool>) -> Result<()> {
    shell::await_value(what, LIMIT, || Ok(holds()?.then_some(())))
}

/// Waits until a program on `from` that connects to `to` is answered by one of `servers`.
fn await_reaches(farm: &Farm, from: Place, to: SocketAddr, servers: &[Place]) -> Result<()> {
    await_that(&format!("{from} reaches {to} on {servers:?}"), || {
        Ok(Talk::open(farm, from, any(to.ip()), to).is_ok_and(|talk| servers.contains(&talk.node)))
    })
}

/// Waits until the policy rules of `node` send `vip` to the network, or no longer name it.
fn await_rules(farm: &Farm, node: Place, vip: IpAddr, present: bool) -> Result<()> {
    let what = format!("{node} has rules for {vip}: {present}");
    await_that(&what, || Ok(rules(farm, node)?.contains(&format!("to {vip} iif lo")) == present))
}

/// The source of the answer that `client` gets from `to`.
fn answered_from(client: &UdpSocket, to: IpAddr) -> Result<IpAddr> {
    client.set_read_timeout(Some(LIMIT))?;
    client.send_to(b"?", (to, PORT))?;
    Ok(uninterrupted(|| client.recv_from(&mut [0])).with_context(|| format!("no answer from {to}"))?.1.ip())
}

#[test]
fn udp_answers_come_from_the_address_that_was_asked() -> Result<()> {
    let farm = Farm::up("addr-udp", Mode::Directed)?;
    let vips = [(FIRST_VIP, IpAddr::V4(TWO.address())), (FIRST_VIP6, TWO.address6().into())];
    for (vip, _) in vips {
        farm.add_service(Service::udp(vip, PORT), "source-address")?;
    }
    farm.await_applied()?;
    let has_table =
        |node| Ok(output(&farm, node, "nft", "list ruleset")?.contains(&format!("set {FIRST_VIP6}")));
    farm.nodes().try_for_each(|node| await_that("the table is there", || has_table(node)))?;
    let _servers = Servers::echo_udp_on_all(&farm, PORT)?;
    for (vip, own) in vips {
        for (place, ip) in [Place::Client, Place::Remote]
            .into_iter()
            .flat_map(|place| place.crowd(Family::of(vip)).take(10).map(move |ip| (place, ip)))
        {
            let client = farm.namespace(place).run(|| Ok(UdpSocket::bind((ip, 0))?))?;
            for asked in [vip, own, vip] {
                let from = answered_from(&client, asked)?;
                ensure!(from == asked, "{ip} asked {asked}, and was answered from {from}");
            }
        }
    }
    output(&farm, TWO, "nft", "delete table inet farm_udp")?;
    await_that("the table is back", || has_table(TWO))?;
    for (vip, _) in vips {
        farm.service("remove", Service::udp(vip, PORT), &[])?;
    }
    await_that("the table is gone", || Ok(!rules(&farm, TWO)?.contains("farm_udp")))
}

#[test]
fn a_program_on_a_server_in_maintenance_reaches_the_others() -> Result<()> {
    through_maintenance("addr-local", Mode::Directed, FIRST_VIP)
}

#[test]
#[ignore = "slow"]
fn a_program_on_a_server_in_maintenance_reaches_the_others_by_ipv6() -> Result<()> {
    through_maintenance("addr-local6", Mode::Directed, FIRST_VIP6)
}

#[test]
#[ignore = "slow"]
fn a_program_on_a_server_in_maintenance_reaches_the_others_in_flood_mode() -> Result<()> {
    through_maintenance("addr-localf", Mode::Flood, FIRST_VIP)
}

/// Connections survive the start and the end of the maintenance, unless their bucket moves.
fn through_maintenance(prefix: &str, mode: Mode, vip: IpAddr) -> Result<()> {
    let farm = Farm::up(prefix, mode)?;
    let service = Service::tcp(vip, PORT);
    farm.add_service(service, "source-port")?;
    farm.await_applied()?;
    farm.namespace(TWO).sysctl(&[("net/ipv4/conf/all/rp_filter", "1")])?;
    let _servers = Servers::echo_tcp(&farm, service.at)?;
    await_reaches(&farm, TWO, service.at, &[TWO])?;
    let open = || Talk::open(&farm, TWO, any(vip), service.at);
    let mut local = open()?;

    farm.farmctl(ONE, &["node", "maintenance", "on", "node2"])?;
    await_rules(&farm, TWO, vip, true)?;
    await_reaches(&farm, TWO, service.at, &[ONE, THREE])?;
    local.round()?;
    drop(local);
    let mut talks: Vec<Talk> = (0..30).map(|_| open()).collect::<Result<_>>()?;
    ensure!(talks.iter().all(|talk| talk.node != TWO), "node2 answered its own program");
    farm.namespace(TWO).run(|| Ok(TcpListener::bind((vip, PORT + 1)).map(drop)?))?;

    farm.farmctl(ONE, &["node", "maintenance", "off", "node2"])?;
    farm.await_owned_by(&[ONE, TWO, THREE])?;
    await_reaches(&farm, TWO, service.at, &[TWO])?;
    // Those whose bucket moves to node2 are draining.
    talks.iter_mut().try_for_each(Talk::round)?;
    let has_rule_for_address = |line: &str| line.contains("iif lo") && !line.contains("sport");
    await_that("only connections have rules", || Ok(!rules(&farm, TWO)?.lines().any(has_rule_for_address)))?;
    let own = if vip.is_ipv4() { IpAddr::V4(TWO.address()) } else { TWO.address6().into() };
    let open_bound = |_| Talk::open(&farm, TWO, SocketAddr::new(own, 0), service.at);
    let mut bound: Vec<Talk> = (0..10).map(open_bound).collect::<Result<_>>()?;
    drop(talks);
    await_rules(&farm, TWO, vip, false)?;
    bound.iter_mut().try_for_each(Talk::round)
}

/// The application of node2 does not listen, so its checks would pass only if they reached another server.
#[test]
#[ignore = "slow"]
fn scripts_and_checks_of_a_module_stay_on_their_server() -> Result<()> {
    let farm = Farm::up("addr-checks", Mode::Directed)?;
    let app = App::small(1)?;
    let (shared, at) = (app.beside("shared")?, app.at);
    let ask = format!("busybox wget -q -O - http://{at}/");
    let checks = format!(
        "[[check]]\nname = \"port\"\ntcp = \"{at}\"\n[[check]]\nname = \"page\"\nprogram = \"page\"\n"
    );
    app.edit("module.toml", |text| format!("{text}{checks}"))?;
    let (slow, log) =
        (shared.join("slow").display().to_string(), shared.display().to_string() + "/$FARM_NODE");
    let bin = app.directory().join("bin");
    shell::write_program(
        &bin.join("page"),
        &format!("#!/bin/sh\n{{ {ask} || echo refused; }} >>{log}.check\n"),
    )?;
    shell::write_program(&bin.join("stop_both"), &format!("#!/bin/sh\n{ask} >>{log}.stop\nexit 0\n"))?;
    let elsewhere = format!("[ ! -e {slow} ] || PORT=127.0.0.1:$PORT\nexec busybox");
    app.edit("bin/start_both", |text| text.replace("exec busybox", &elsewhere))?;
    app.run(&farm)?;

    std::fs::write(&slow, "")?;
    farm.farmctl(ONE, &["module", "restart", &app.name, "--node", "node2"])?;
    let read = |name: &str| std::fs::read_to_string(shared.join(name)).unwrap_or_default();
    await_that("the stop script has asked node2", || Ok(read("node2.stop").contains("node2")))?;
    let refusals = || read("node2.check").matches("refused").count();
    let before = refusals();
    await_that("the check has failed often", || Ok(refusals() >= before + 8))?;
    let answers = app.answers(&farm, TWO, 20)?;
    ensure!(answers.keys().eq(&[ONE, THREE]), "a program on node2 is answered by {answers:?}");
    let seen = read("node2.check") + &read("node2.stop");
    ensure!(!seen.contains("node1") && !seen.contains("node3"), "{seen}");
    ensure!(farm.status(ONE)?.buckets(&app.name, TWO) == 0, "the port check of node2 has passed");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_active_server_connects_from_the_address_and_the_others_reach_it() -> Result<()> {
    let farm = Farm::up("addr-active", Mode::Directed)?;
    let vips: [IpAddr; 2] = ["10.77.0.110".parse()?, "fd77::110".parse()?];
    let directory = tempfile::tempdir()?;
    let module = directory.path().join("whole");
    std::fs::create_dir(&module)?;
    let tables = vips.map(|vip| format!("[[vip]]\naddress = \"{vip}\"\n")).concat();
    std::fs::write(module.join("module.toml"), format!("kind = \"standby\"\n{tables}"))?;
    farm.farmctl(ONE, &["module", "apply", module.to_str().context("UTF-8")?])?;
    let _servers = vips.map(|vip| Servers::echo_tcp(&farm, SocketAddr::new(vip, PORT)));
    let outside = farm.namespace(Place::Remote).run(|| Ok(TcpListener::bind((ANY6, PORT))?))?;
    let remote = [IpAddr::V4(Place::Remote.address()), Place::Remote.address6().into()];
    for _ in 0..2 {
        let sole = |s: &farm_lab::Status| farm.nodes().find(|node| s.settled("whole", &[*node]));
        let status = farm.await_status(ONE, "one server is active", LIMIT, |s| sole(s).is_some())?;
        let active = sole(&status).context("an active server")?;
        for (vip, remote) in vips.into_iter().zip(remote) {
            farm.nodes()
                .try_for_each(|node| await_reaches(&farm, node, SocketAddr::new(vip, PORT), &[active]))?;
            let _stream = connect_from(&farm, active, vip, SocketAddr::new(remote, PORT))?;
            let source = outside.accept()?.1.ip().to_canonical();
            ensure!(source == vip, "the connection of {active} came from {source}");
        }
        fragmented_answer_arrives(&farm, vips[0], active, farm.others(active)[0])?;
        farm.farmctl(ONE, &["module", "swap", "whole"])?;
        farm.await_status(ONE, "it has moved", LIMIT, |s| s.buckets("whole", active) == 0)?;
    }
    Ok(())
}

fn connect_from(farm: &Farm, node: Place, from: IpAddr, to: SocketAddr) -> Result<TcpStream> {
    farm.namespace(node).run(|| {
        let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
        socket.bind(&SocketAddr::new(from, 0).into())?;
        socket.connect_timeout(&to.into(), PATIENCE * 5).with_context(|| format!("{from} to {to}"))?;
        Ok(socket.into())
    })
}

/// The kernel of `to` checks the source of each fragment, because it has `vip` too.
fn fragmented_answer_arrives(farm: &Farm, vip: IpAddr, from: Place, to: Place) -> Result<()> {
    let bind = |node, ip: IpAddr, port| farm.namespace(node).run(|| Ok(UdpSocket::bind((ip, port))?));
    bind(to, vip, 0).context("void: the address is not local")?;
    let (server, client) = (bind(from, vip, PORT)?, bind(to, to.address().into(), 0)?);
    let mut answer = [0; 4000];
    server.send_to(&answer, client.local_addr()?)?;
    client.set_read_timeout(Some(LIMIT))?;
    ensure!(
        uninterrupted(|| client.recv(&mut answer)).context("no answer")? == answer.len(),
        "the answer is cut short"
    );
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_rules_outlive_a_killed_daemon_and_leave_with_the_node() -> Result<()> {
    let farm = Farm::unborn("addr-clean", Mode::Directed)?;
    let before = rules(&farm, TWO)?;
    farm.run_farm()?;
    let service = Service::tcp(FIRST_VIP, PORT);
    farm.add_service(service, "source-address")?;
    farm.add_service(Service::udp(FIRST_VIP, PORT), "source-address")?;
    let _servers = Servers::echo_tcp(&farm, service.at)?;
    farm.farmctl(ONE, &["node", "maintenance", "on", "node2"])?;
    await_reaches(&farm, TWO, service.at, &[ONE, THREE])?;
    await_that("the table is there", || Ok(rules(&farm, TWO)?.contains("farm_udp")))?;
    let mut talk = Talk::open(&farm, TWO, any(FIRST_VIP), service.at)?;

    farm.kill_farmd(TWO)?;
    talk.round()?;
    farm.start_farmd(TWO)?;
    farm.await_members(ONE, 3)?;
    talk.round()?;
    farm.namespace(TWO).ip("route flush table 64018\n")?;
    await_reaches(&farm, TWO, service.at, &[ONE, THREE])?;

    farm.kill_farmd(TWO)?;
    let config = farm.directory(TWO)?.join("farmd.toml");
    output(&farm, TWO, "farmd", &format!("cleanup --config {}", config.display()))?;
    ensure!(rules(&farm, TWO)? == before, "cleanup left {}", rules(&farm, TWO)?);

    farm.start_farmd(TWO)?;
    await_rules(&farm, TWO, FIRST_VIP, true)?;
    farm.farmctl(ONE, &["node", "leave", "node2"])?;
    await_that("node2 has its former rules", || Ok(rules(&farm, TWO)? == before))
}

#[test]
#[ignore = "slow"]
fn an_address_of_another_subnet_is_served_on_the_link() -> Result<()> {
    let farm = Farm::up("addr-subnet", Mode::Directed)?;
    let router = "address add 10.99.0.1/29 dev eth0\naddress add fd99::1/64 dev eth0 nodad preferred_lft 0\n";
    farm.namespace(Place::Router).ip(router)?;
    let add = |vip| ["service", "add", "--module", WEB_MODULE, "--vip", vip, "--port", "80"];
    farm.refuses(ONE, &add("10.99.0.1"), "vip_in_use")?;
    let services = [Service::tcp("10.99.0.2".parse()?, PORT), Service::tcp("fd99::2".parse()?, PORT)];
    farm.service("add", services[0], &[])?;
    farm.service("add", services[1], &["--interface", "eth0"])?;
    farm.await_applied()?;
    let _servers = services.map(|service| Servers::echo_tcp(&farm, service.at));
    let reach_all = |from: Place, servers: &[Place]| {
        services.iter().try_for_each(|service| {
            for ip in from.crowd(Family::of(service.at.ip())).take(20) {
                let talk = Talk::open(&farm, from, SocketAddr::new(ip, 0), service.at)?;
                ensure!(servers.contains(&talk.node), "{} answered {ip}", talk.node);
            }
            Ok(())
        })
    };
    reach_all(Place::Remote, &[ONE, TWO, THREE])?;

    farm.farmctl(ONE, &["node", "maintenance", "on", "node2"])?;
    farm.power_off(THREE)?;
    farm.await_shared_by(&[ONE])?;
    reach_all(Place::Remote, &[ONE])?;
    services.iter().try_for_each(|service| await_reaches(&farm, TWO, service.at, &[ONE]))
}
