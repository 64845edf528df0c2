//! The examples of `docs/operate/keepalived.md`, and the template `address`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::{Child, Stdio};

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::{Mode, Place, shell};
use farm_tests::farm::{Farm, LIMIT, Service};
use farm_tests::talk::{Servers, Talk, Talking};

const PAGE: &str = include_str!("../../../docs/operate/keepalived.md");
const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const THREE: Place = Place::Node(3);
const MODULE: &str = "moved";
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 110));
const ECHO: SocketAddr = SocketAddr::new(VIP, 2222);

/// The blocks of a section, each with what follows its opening fence. The addresses are those of the lab.
fn blocks(heading: &str) -> Result<Vec<(&'static str, String)>> {
    let section =
        PAGE.split("\n## ").find(|section| section.starts_with(heading)).context(heading.to_owned())?;
    let blocks = section.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    Ok(blocks.map(|(kind, text)| (kind, text.replace("192.0.2.1", "10.77.0.11"))).collect())
}

/// Writes the module of a section, and returns its directory.
fn write(heading: &str) -> Result<tempfile::TempDir> {
    let directory = tempfile::tempdir()?;
    std::fs::create_dir(directory.path().join("bin"))?;
    for (kind, text) in blocks(heading)? {
        if let Some(script) = kind.strip_prefix("sh ") {
            shell::write_program(&directory.path().join(script), &text)?;
        } else if kind == "toml" {
            std::fs::write(directory.path().join("module.toml"), text)?;
        }
    }
    Ok(directory)
}

fn apply(farm: &Farm, heading: &str) -> Result<String> {
    let directory = write(heading)?;
    farm.farmctl(ONE, &["module", "apply", &directory.path().display().to_string(), "--name", MODULE])
}

fn with_example(prefix: &str, heading: &str) -> Result<(Farm, Servers)> {
    let farm = Farm::up(prefix, Mode::Directed)?;
    let servers = Servers::echo_tcp(&farm, ECHO)?;
    apply(&farm, heading)?;
    Ok((farm, servers))
}

fn talk(farm: &Farm, at: SocketAddr) -> Result<Talk> {
    Talk::open(farm, Place::Client, (Place::Client.address(), 0).into(), at)
}

/// Waits until one of `servers` has the address, and checks that it answers.
fn await_active(farm: &Farm, servers: &[Place]) -> Result<Place> {
    let active = |status: &farm_lab::Status| servers.iter().copied().find(|s| status.shared(MODULE, &[*s]));
    // One node answers both questions, because another one may lag. A witness has no filter to explain.
    let asked = servers[0];
    let status =
        farm.await_status(asked, &format!("one of {servers:?} is active"), LIMIT, |s| active(s).is_some())?;
    // The shares change with Prepare, in which the previous server still takes new clients.
    shell::await_value("the address has moved", LIMIT, || {
        let (client, service) = ((Place::Client.address(), 40_000).into(), Service::tcp(VIP, ECHO.port()));
        let phase = farm.explain(asked, client, service)?.phase;
        Ok(["activate", "stable"].contains(&phase.as_str()).then_some(()))
    })?;
    farm.await_applied()?;
    let node = talk(farm, ECHO)?.node;
    ensure!(Some(node) == active(&status), "{node} answers");
    Ok(node)
}

fn maintenance(farm: &Farm, switch: &str) -> Result<()> {
    farm.farmctl(ONE, &["node", "maintenance", switch, "node1"]).map(drop)
}

#[test]
#[ignore = "slow"]
fn priorities_take_the_address_back_and_nopreempt_does_not() -> Result<()> {
    let (farm, _servers) = with_example("keep-prio", "Priorities")?;
    await_active(&farm, &[ONE])?;
    maintenance(&farm, "on")?;
    await_active(&farm, &[TWO, THREE])?;
    maintenance(&farm, "off")?;
    await_active(&farm, &[ONE])?;

    apply(&farm, "nopreempt")?;
    maintenance(&farm, "on")?;
    let successor = await_active(&farm, &[TWO, THREE])?;
    maintenance(&farm, "off")?;
    farm.await_shared_by(&[ONE, TWO, THREE])?;
    await_active(&farm, &[successor]).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_tracked_script_moves_the_address() -> Result<()> {
    let (farm, _servers) = with_example("keep-track", "track_script")?;
    await_active(&farm, &[ONE])?;
    let shut = "table inet shut {\nchain shut { type filter hook input priority 0;\niifname lo tcp dport 80 reject with tcp reset\n}\n}\n";
    shell::feed(farm.command(ONE, "nft")?.args(["-f", "-"]), shut)?;
    await_active(&farm, &[TWO, THREE])?;
    shell::run(farm.command(ONE, "nft")?.args(["delete", "table", "inet", "shut"]))?;
    await_active(&farm, &[ONE]).map(drop)
}

#[test]
#[ignore = "slow"]
fn notify_scripts_follow_the_address() -> Result<()> {
    let (farm, _servers) = with_example("keep-notify", "notify")?;
    farm.farmctl(ONE, &["module", "start", MODULE, "--wait"])?;
    let await_roles = |active: Place| {
        shell::await_value("each server has its role", LIMIT, || {
            let has_role = |node: Place| {
                let role =
                    farm.directory(node).map(|home| home.join("data/modules").join(MODULE).join("var/role"));
                let wanted = if node == active { "master\n" } else { "backup\n" };
                role.is_ok_and(|role| std::fs::read_to_string(role).is_ok_and(|role| role == wanted))
            };
            Ok(farm.nodes().all(has_role).then_some(()))
        })
    };
    let first = await_active(&farm, &[ONE, TWO, THREE])?;
    await_roles(first)?;
    farm.farmctl(ONE, &["module", "swap", MODULE])?;
    await_roles(await_active(&farm, &farm.others(first))?)
}

#[test]
#[ignore = "slow"]
fn the_addresses_of_a_sync_group_move_together() -> Result<()> {
    let (farm, _servers) = with_example("keep-sync", "Sync groups")?;
    let second = SocketAddr::new([10, 77, 0, 111].into(), ECHO.port());
    let first = await_active(&farm, &[ONE, TWO, THREE])?;
    ensure!(talk(&farm, second)?.node == first);
    farm.farmctl(ONE, &["module", "swap", MODULE])?;
    let next = await_active(&farm, &farm.others(first))?;
    ensure!(talk(&farm, second)?.node == next);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn direct_routing_shares_by_weight_and_has_a_last_resort() -> Result<()> {
    let (farm, _servers) = with_example("keep-direct", "Direct routing")?;
    let shares = |status: &farm_lab::Status| [ONE, TWO, THREE].map(|node| status.buckets(MODULE, node));
    farm.await_status(ONE, "two thirds and one third", LIMIT, |status| shares(status) == [2731, 1365, 0])?;
    let page = || {
        shell::run(farm.command(Place::Client, "curl")?.args([
            "-sS",
            "--noproxy",
            "*",
            "-m",
            "10",
            "http://10.77.0.110/",
        ]))
    };
    ensure!(!page()?.contains("node3"));
    for node in ["node1", "node2"] {
        farm.farmctl(ONE, &["node", "maintenance", "on", node])?;
    }
    farm.await_status(ONE, "the last resort", LIMIT, |status| status.settled(MODULE, &[THREE]))?;
    ensure!(page()?.contains("node3"));
    Ok(())
}

/// Ends as `systemctl stop` would end it, and so takes its address away.
struct Keepalived(Child);

impl Keepalived {
    fn start(farm: &Farm, node: Place, priority: &str) -> Result<Self> {
        let home = farm.directory(node)?;
        let (_, settings) =
            blocks("Priorities")?.into_iter().find(|(kind, _)| *kind == "keepalived").context("a block")?;
        std::fs::write(home.join("keepalived.conf"), settings.replace("150", priority))?;
        let mut command = farm.command(node, "keepalived")?;
        command
            .args(["--dont-fork", "--vrrp", "--no-syslog", "--use-file"])
            .arg(home.join("keepalived.conf"));
        command.arg("--pid").arg(home.join("keepalived.pid")).arg("--vrrp_pid").arg(home.join("vrrp.pid"));
        Ok(Self(command.stdout(Stdio::null()).spawn()?))
    }
}

impl Drop for Keepalived {
    fn drop(&mut self) {
        let _ = std::process::Command::new("sh").args(["-c", "kill $0", &self.0.id().to_string()]).status();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "slow"]
fn a_running_pair_is_switched_over_and_back() -> Result<()> {
    let farm = Farm::of("keep-switch", 3, farm_lab::Spec::witness)?;
    let _servers = Servers::echo_tcp(&farm, ECHO)?;
    let start = || -> Result<[Keepalived; 2]> {
        let pair = [Keepalived::start(&farm, ONE, "150")?, Keepalived::start(&farm, TWO, "100")?];
        shell::await_value("keepalived has the address", LIMIT, || {
            let addresses = shell::run(farm.command(ONE, "ip")?.args(["address", "show", "eth0"]))?;
            Ok(addresses.contains("10.77.0.110").then_some(()))
        })?;
        Ok(pair)
    };
    let [master, backup] = start()?;
    let talking = Talking::start(vec![talk(&farm, ECHO)?]);
    ensure!(apply(&farm, "Priorities").is_err(), "the address is in use");
    drop(backup);
    drop(master);
    shell::await_value("the address is free", LIMIT, || Ok(apply(&farm, "Priorities").ok()))?;
    await_active(&farm, &[ONE])?;
    talking.await_rounds(50)?;
    talking.stop()?;

    farm.farmctl(ONE, &["module", "remove", MODULE])?;
    let _pair = start()?;
    ensure!(talk(&farm, ECHO)?.node == ONE);
    Ok(())
}

#[test]
fn the_template_gives_a_whole_address_whose_outgoing_connections_survive_a_move() -> Result<()> {
    let farm = Farm::up("keep-address", Mode::Directed)?;
    let _servers = Servers::echo_tcp(&farm, ECHO)?;
    let outside = SocketAddr::new(Place::Client.address().into(), 2223);
    let _outside = Servers::echo_tcp_in([(ONE, farm.namespace(Place::Client))].into_iter(), outside)?;
    let said = App::copy("address", MODULE, VIP, 0)?.apply(&farm, ONE)?;
    ensure!(said.contains("80/tcp (nginx)"), "{said}");
    let first = await_active(&farm, &[ONE, TWO, THREE])?;
    let talking = Talking::start(vec![Talk::open(&farm, first, (VIP, 0).into(), outside)?]);
    farm.farmctl(ONE, &["module", "swap", MODULE])?;
    let next = await_active(&farm, &farm.others(first))?;
    let mut later = Talk::open(&farm, next, (VIP, 0).into(), outside)?;
    talking.await_rounds(100)?;
    later.round()?;
    drop(talking.stop()?);
    farm.await_status(ONE, "the move ends", LIMIT, |status| status.settled(MODULE, &[next]))?;
    later.round()
}
