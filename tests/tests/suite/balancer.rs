//! Servers in different IP networks behind a load balancer: HAProxy, with the configuration of the documents.

use std::fs;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::Child;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::{Place, shell};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::web::await_ready;

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const WITNESS: Place = Place::Node(3);
/// Each of them alone in a network behind the router: its third byte.
const SITES: [(Place, u8); 3] = [(ONE, 81), (TWO, 82), (WITNESS, 83)];
const NAME: &str = "portal";
const PORT: u16 = 80;
/// The configuration of the documents, and the same with the shortest check that HAProxy knows, which says OPTIONS.
const BALANCERS: [u16; 2] = [PORT, PORT + 1];
/// Longest answer through a balancer.
const PATIENCE: Duration = Duration::from_secs(3);

fn address(node: Place) -> Result<Ipv4Addr> {
    let (_, site) = SITES.iter().find(|(place, _)| *place == node).context("a site")?;
    Ok(Ipv4Addr::new(10, *site, 0, 10))
}

/// Moves a machine into its own network. Only the router leads out of it.
fn move_to_site(farm: &Farm, node: Place, site: u8) -> Result<()> {
    farm.namespace(Place::Router).ip(&format!("addr add 10.{site}.0.1/24 dev eth0\n"))?;
    farm.namespace(node).ip(&format!(
        "addr flush dev eth0 scope global\naddr add {}/24 dev eth0\nroute add default via 10.{site}.0.1\n",
        address(node)?
    ))?;
    let path = farm.configure(node)?;
    let text = fs::read_to_string(&path)?.replace(&node.address().to_string(), &address(node)?.to_string());
    // No virtual IP, no interface for one.
    fs::write(&path, text.replace("service = [\"eth0\"]", "service = []"))?;
    farm.start_farmd(node).map(drop)
}

/// Two sites and a witness at a third one, with an application that has no virtual IP.
fn sites(prefix: &str) -> Result<(Farm, App)> {
    let farm = Farm::unborn_of(prefix, farm_lab::Spec::witness)?;
    SITES.iter().try_for_each(|(node, site)| move_to_site(&farm, *node, *site))?;
    farm.farmctl(ONE, &["cluster", "init", "--profile", "standard"])?;
    let first = address(ONE)?.to_string();
    farm.farmctl(TWO, &["node", "join", &first])?;
    farm.farmctl(WITNESS, &["node", "join", &first])?;
    let app = App::nginx(NAME, IpAddr::V4(Ipv4Addr::UNSPECIFIED), PORT)?;
    app.edit("module.toml", |text| {
        let (before, rest) = text.split_once("[[vip]]").unwrap_or((text, ""));
        let process = rest.find("[[process]]").map_or("", |at| &rest[at..]);
        format!("{}{process}", before.replace("\"farm\"", "\"light\""))
    })?;
    app.apply(&farm, ONE)?;
    farm.farmctl(ONE, &["module", "start", NAME, "--wait"])?;
    Ok((farm, app))
}

/// HAProxy on the client's machine; it ends with this.
struct Balancer(Child);

impl Drop for Balancer {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn documented() -> Result<String> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operate/balancers.md");
    let page = fs::read_to_string(&page)?;
    let blocks = page.split("```").skip(1).step_by(2);
    let block = blocks.filter_map(|block| block.strip_prefix("haproxy\n")).next();
    let text = block.context("a block for HAProxy")?;
    ensure!(text.contains("option httpchk GET "), "{text}");
    let text = text.replace("192.0.2.11", &address(ONE)?.to_string());
    Ok(text.replace("198.51.100.11", &address(TWO)?.to_string()))
}

fn balance(farm: &Farm, directory: &Path) -> Result<Balancer> {
    let text = documented()?;
    let (defaults, listen) = text.split_once("listen ").context("defaults, and what listens")?;
    let second = listen.replacen(NAME, "options", 1).replace("option httpchk GET ", "option httpchk ");
    let second = second.replace(&format!("bind :{PORT}"), &format!("bind :{}", BALANCERS[1]));
    let path = directory.join("haproxy.cfg");
    fs::write(&path, format!("{defaults}listen {listen}\nlisten {second}"))?;
    let mut command = farm.command(Place::Client, "haproxy")?;
    command.args(["-db", "-f"]).arg(&path).stderr(fs::File::create(directory.join("haproxy.log"))?);
    Ok(Balancer(command.spawn().context("haproxy")?))
}

/// Who answers a client that comes to the balancer.
fn answer(farm: &Farm, port: u16) -> Result<String> {
    let at = SocketAddr::new(Place::Client.address().into(), port);
    farm.namespace(Place::Remote).run(|| {
        let mut stream = TcpStream::connect_timeout(&at, PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer.lines().last().unwrap_or_default().to_owned())
    })
}

/// Waits until both balancers send clients to `node` and nowhere else.
fn await_all_at(farm: &Farm, node: Place) -> Result<()> {
    shell::await_value(&format!("all clients are sent to {node}"), LIMIT, || {
        let mut answers = BALANCERS.iter().flat_map(|port| (0..4).map(|_| answer(farm, *port)));
        Ok(answers.all(|answer| answer.is_ok_and(|by| by == node.to_string())).then_some(()))
    })
}

#[test]
#[ignore = "slow"]
fn two_sites_serve_behind_one_balancer() -> Result<()> {
    let (farm, _app) = sites("balancer")?;
    farm.await_status(ONE, "nothing is amiss", LIMIT, |status| status.conditions.is_empty())?;
    for node in [ONE, TWO] {
        await_ready(&farm, node, NAME, true)?;
    }
    let scratch = tempfile::tempdir()?;
    let _balancer = balance(&farm, scratch.path())?;
    farm.farmctl(ONE, &["node", "maintenance", "on", "node1"])?;
    await_all_at(&farm, TWO)?;
    farm.farmctl(ONE, &["node", "maintenance", "off", "node1"])?;
    farm.farmctl(ONE, &["module", "stop", NAME, "--node", "node2", "--wait"])?;
    await_all_at(&farm, ONE)?;
    farm.farmctl(ONE, &["module", "start", NAME, "--node", "node2", "--wait"])?;
    farm.power_off(ONE)?;
    await_all_at(&farm, TWO)?;

    // Without a quorum nothing can be agreed, and the balancer is told the truth all the same.
    farm.power_off(WITNESS)?;
    farm.farmctl(TWO, &["module", "stop", NAME, "--node", "node2", "--wait"])?;
    await_ready(&farm, TWO, NAME, false)?;
    farm.farmctl(TWO, &["module", "start", NAME, "--node", "node2", "--wait"])?;
    await_all_at(&farm, TWO)
}
