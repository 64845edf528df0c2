//! Ranges of ports, and addresses with all ports.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use farm_lab::witness::{RunningSyns, SynStream};
use farm_lab::{Family, Mode, Place, shell};
use farm_tests::farm::{Farm, LIMIT, Service};
use farm_tests::talk::{Servers, Talk, Talking};

const ALL: [Place; 3] = [Place::Node(1), Place::Node(2), Place::Node(3)];
const ONE: Place = ALL[0];
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 110));
const MODULE: &str = "wide";
const ECHO: SocketAddr = SocketAddr::new(VIP, 2222);

fn service<'a>(verb: &'a str, ports: &'a str) -> [&'a str; 8] {
    ["service", verb, "--module", MODULE, "--vip", "10.77.0.110", "--port", ports]
}

fn await_settled(farm: &Farm, places: &[Place]) -> Result<()> {
    farm.await_status(ONE, "the module is served", LIMIT, |status| status.settled(MODULE, places)).map(drop)
}

/// Whether the filter lets a SYN pass: a server accepts or refuses it.
fn passes(farm: &Farm, port: u16) -> Result<bool> {
    let connect = || Ok(TcpStream::connect_timeout(&(VIP, port).into(), Duration::from_millis(500)));
    let result = farm.namespace(Place::Client).run(connect)?;
    Ok(result.err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused))
}

#[test]
fn all_ports_are_served_except_those_of_farm() -> Result<()> {
    let farm = Farm::up("ports-all", Mode::Directed)?;
    let _servers = Servers::echo_tcp(&farm, ECHO)?;
    let said = farm.farmctl(ONE, &service("add", "all"))?;
    ensure!(said.contains("80/tcp (nginx) on node3") && said.contains("2222/tcp"), "{said}");
    await_settled(&farm, &ALL)?;
    Talk::open_many(&farm, ECHO, 40)?.iter_mut().try_for_each(Talk::round)?;
    for port in [1, 7599, 7600, 7601, 7602, 9010, u16::MAX] {
        ensure!(passes(&farm, port)? != [7600, 7601, 9010].contains(&port), "port {port}");
    }
    farm.refuses(ONE, &["explain", "10.77.0.50", "10.77.0.110:9010"], "unknown_service")?;
    farm.refuses(ONE, &service("add", "30-39"), "service_overlaps")?;
    farm.refuses(ONE, &service("remove", "22"), "unknown_service")
}

#[test]
#[ignore = "slow"]
fn a_drain_waits_for_the_connections_of_a_range() -> Result<()> {
    let farm = Farm::up("ports-drain", Mode::Directed)?;
    let _servers = Servers::echo_tcp(&farm, ECHO)?;
    farm.refuses(ONE, &service("add", "21,2000-2999,2999"), "service_overlaps")?;
    ensure!(farm.status(ONE)?.module(MODULE).is_none(), "a part of the list was added");
    farm.farmctl(ONE, &service("add", "21,2000-2999"))?;
    await_settled(&farm, &ALL)?;
    let talks = Talk::open_many(&farm, ECHO, 40)?;
    let held = talks.iter().filter(|talk| talk.node == ONE).count() as u64;
    ensure!(farm.owner(ONE, talks[0].client, Service::tcp(VIP, 2999))? == talks[0].node);
    let talking = Talking::start(talks);
    farm.farmctl(ONE, &["module", "weight", MODULE, "node1", "0"])?;
    farm.await_status(ONE, "node1 counts its connections", LIMIT, |status| {
        status.shared(MODULE, &ALL[1..])
            && status.nodes.iter().any(|node| node.sockets_draining == Some(held))
    })?;
    talking.await_rounds(200)?;
    drop(talking.stop()?);
    await_settled(&farm, &ALL[1..])?;
    farm.farmctl(ONE, &service("remove", "21,2000-2999")).map(drop)
}

/// Clients that try `port`, from addresses of the client's machine.
fn call(farm: &Farm, port: u16) -> Result<RunningSyns> {
    let sources = SynStream::clients(Place::Client, Family::V4, 60);
    SynStream { from: Place::Client, sources, service: (VIP, port).into(), rate: 100 }.start(farm)
}

#[test]
#[ignore = "slow"]
fn a_range_is_judged_by_its_listeners_and_not_by_its_closed_ports() -> Result<()> {
    let farm = Farm::up("ports-served", Mode::Directed)?;
    let _servers = Servers::echo_tcp(&farm, ECHO)?;
    farm.farmctl(
        ONE,
        &[&service("add", "2000-2999,3000-3999")[..], &["--criterion", "source-port"]].concat(),
    )?;
    await_settled(&farm, &ALL)?;
    let closed = [call(&farm, 2001)?, call(&farm, 3001)?];
    let is_red = |status: &farm_lab::Status| status.colour == "red";
    ensure!(
        farm.await_status(ONE, "red", Duration::from_secs(12), is_red).is_err(),
        "closed ports are a fault"
    );

    let shut = |hook: &str, rule: &str| {
        let table = format!(
            "table inet {hook}s {{\nchain shut {{ type filter hook {hook} priority 0;\n{rule}\n}}\n}}\n"
        );
        shell::feed(farm.command(ALL[1], "nft")?.args(["-f", "-"]), &table)
    };
    let await_condition = |code: &str, names: &str| {
        farm.await_status(ONE, code, LIMIT, |s| {
            s.conditions.iter().any(|c| c.code == code && c.cause.contains(names))
        })
    };
    // Not on `lo`, through which the echo servers are told to end.
    shut("output", "oifname != lo tcp sport 2222 drop")?;
    await_condition("connections_failing", "10.77.0.110:2000-2999/tcp")?;
    shut("input", "tcp dport 3000-3999 drop")?;
    await_condition("port_blocked", "10.77.0.110:3000-3999/tcp")?;
    let advice = farm.farmctl(ONE, &["firewall", "check", "--module", MODULE])?;
    ensure!(advice.contains("tcp dport 3000-3999 accept"), "{advice}");
    closed.into_iter().try_for_each(|calls| calls.stop().map(drop))
}

const FILE_SERVERS: &str = r#"kind = "farm"
[[vip]]
address = "10.77.0.110"
[[service]]
protocol = "tcp"
port = [21, "30000-30999"]
[[service]]
protocol = "udp"
port = [69, "31000-31999"]
"#;

/// Each node serves a file of many blocks, all with its name.
const START_FILE_SERVERS: &str = r#"#!/bin/sh
set -eu
cd "$FARM_VAR"
mkdir -p files empty
yes "$FARM_NODE" | head -n 2000 >files/name
printf '%s\n' listen=YES anonymous_enable=YES "anon_root=$PWD/files" "secure_chroot_dir=$PWD/empty" \
    pasv_min_port=30000 pasv_max_port=30999 seccomp_sandbox=NO >vsftpd.conf
/usr/sbin/vsftpd vsftpd.conf &
/usr/sbin/in.tftpd --foreground --ipv4 --secure --port-range 31000:31999 "$PWD/files" &
"#;

fn write_module(at: &Path, settings: &str) -> Result<String> {
    std::fs::create_dir_all(at.join("bin"))?;
    std::fs::write(at.join("module.toml"), settings)?;
    shell::write_program(&at.join("bin/start_both"), START_FILE_SERVERS)?;
    shell::write_program(&at.join("bin/stop_both"), "#!/bin/sh\n")?;
    Ok(at.display().to_string())
}

/// Downloads the file from 30 addresses, and checks that each node has sent it.
fn download(farm: &Farm, scheme: &str) -> Result<()> {
    let mut senders = std::collections::BTreeSet::new();
    for client in Place::Client.crowd(Family::V4).take(30) {
        let mut curl = farm.command(Place::Client, "curl")?;
        curl.args(["-sS", "--noproxy", "*", "-m", "10", "--interface", &client.to_string()]);
        let text = shell::run(curl.arg(format!("{scheme}://{VIP}/name")))?;
        ensure!(text.lines().count() == 2000, "{scheme} from {client}: {} bytes", text.len());
        senders.extend(text.lines().map(String::from));
    }
    ensure!(senders.len() == ALL.len(), "{scheme}: {senders:?}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn passive_ftp_and_tftp_work_on_ranges_and_on_all_ports() -> Result<()> {
    let (farm, scratch) = (Farm::up("ports-ftp", Mode::Directed)?, tempfile::tempdir()?);
    let apply = |settings: &str| {
        farm.farmctl(ONE, &["module", "apply", &write_module(&scratch.path().join(MODULE), settings)?])
    };
    let said = apply(FILE_SERVERS)?;
    ensure!(!said.contains("reachable"), "{said}");
    farm.farmctl(ONE, &["module", "start", MODULE, "--wait"])?;
    await_settled(&farm, &ALL)?;
    ["ftp", "tftp"].into_iter().try_for_each(|scheme| download(&farm, scheme))?;
    ensure!(passes(&farm, 30_999)? && !passes(&farm, 31_000)? && !passes(&farm, 80)?);

    let all =
        FILE_SERVERS.replace("[21, \"30000-30999\"]", "'all'").replace("[69, \"31000-31999\"]", "'all'");
    let said = apply(&all)?;
    let exposed: Vec<&str> = said.lines().filter(|line| line.contains("reachable")).collect();
    ensure!(
        matches!(exposed[..], [line] if line.contains("80/tcp (nginx) on node1, node2 and node3")),
        "{said}"
    );
    farm.await_applied()?;
    ensure!(passes(&farm, 80)?);
    ["ftp", "tftp"].into_iter().try_for_each(|scheme| download(&farm, scheme))
}
