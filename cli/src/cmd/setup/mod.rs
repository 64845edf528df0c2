//! `farmctl setup`: makes a server with an installed package a member of a cluster.
//!
//! It does the steps that an administrator would do by hand, in the same order, and reports each one. Completed steps are
//! skipped, so it can be run again after an error.

mod config;
mod firewall;
mod machine;
mod system;

use std::io::{self, IsTerminal};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use clap::Args;
use farm_proto::v1;
use serde::Serialize;

use super::node::resolve;
use super::status;
use crate::args::Global;
use crate::client::{Daemon, LONG};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::output::Output;
use crate::values::{HostPort, name};
use config::Settings;
use firewall::{Manager, Ports};
use machine::Place;

/// Timeout for the start of a daemon.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between two questions to a daemon that is starting.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of `farmctl setup`.
#[derive(Debug, Args)]
pub struct Setup {
    /// Join the cluster of this server
    #[arg(long, value_parser = HostPort::peer, value_name = "PEER[:PORT]")]
    join: Option<HostPort>,
    /// Create a cluster with this name [default: farm]
    #[arg(long, value_parser = name, value_name = "CLUSTER", conflicts_with = "join", num_args = 0..=1, default_missing_value = "farm")]
    found: Option<String>,
    /// Name of this server in the cluster [default: its host name]
    #[arg(long, value_parser = name, value_name = "NODE")]
    name: Option<String>,
    /// Address in the network that all servers share [default: that of the default route]
    #[arg(long, value_name = "IP")]
    address: Option<Ipv4Addr>,
    /// Interface for virtual IPs [default: that of the address]
    #[arg(long, value_name = "INTERFACE")]
    interface: Option<String>,
}

/// The result as JSON.
#[derive(Serialize)]
struct Done {
    /// The steps that were done; empty if there was nothing to do.
    steps: Vec<String>,
    node: String,
    address: String,
    cluster: String,
}

/// Reports each step when it is done, or all of them in the JSON at the end.
struct Steps<'a, 'b> {
    out: &'a mut Output<'b>,
    done: Vec<String>,
}

impl Steps<'_, '_> {
    fn say(&mut self, step: String) -> Result<(), Error> {
        if !self.out.json {
            self.out.line(&step)?;
        }
        self.done.push(step);
        Ok(())
    }
}

pub(super) async fn run(setup: Setup, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    if let Some(server) = &global.server {
        let fact = format!("farmctl setup can only set up the server that it runs on, not {server}");
        return Err(Problem::new(Exit::Usage, "usage", fact, "farmctl setup --help").into());
    }
    let mut steps = Steps { out, done: Vec::new() };
    if let Some(state) = member(global).await.filter(|state| own_node(state).is_some()) {
        refuse_own_cluster(&setup, &state, global).await?;
        return end(&state, steps);
    }
    system::needs_root()?;
    let before = system::configuration()?;
    let setup = ask_missing(setup, before.is_some(), &mut steps)?;
    prepare(&setup, before.as_deref(), &mut steps)?;
    let state = init_or_join(&setup, global, &mut steps).await?;
    end(&state, steps)
}

/// Refuses `--join` on a server that has created its own cluster, because "already a member" would hide that mistake.
async fn refuse_own_cluster(setup: &Setup, state: &v1::StatusResponse, global: &Global) -> Result<(), Error> {
    let (Some(peer), [only]) = (&setup.join, state.nodes.as_slice()) else { return Ok(()) };
    let ip = resolve(peer).await?.ip();
    let mut own = only.node.iter().flat_map(|node| &node.addresses);
    if ip.is_loopback() || own.any(|address| address.ip == ip.to_string()) {
        return Ok(());
    }
    // farmd refuses, and explains how to give up the cluster.
    join(peer, &Daemon::connect(global).await?).await.map(drop)
}

/// The state of the cluster, if this server is a member of one.
async fn member(global: &Global) -> Option<v1::StatusResponse> {
    let daemon = Daemon::connect(global).await.ok()?;
    status(&daemon).await.ok().filter(|state| state.member)
}

/// Asks for missing options, if there is a terminal.
fn ask_missing(mut setup: Setup, configured: bool, steps: &mut Steps<'_, '_>) -> Result<Setup, Error> {
    let asks = steps.out.terminal && io::stdin().is_terminal();
    if setup.join.is_none() && setup.found.is_none() {
        if !asks {
            let fact =
                "--found or --join PEER is missing: the server must either create a cluster or join one";
            return Err(Problem::new(Exit::Usage, "usage", fact, "farmctl setup --help").into());
        }
        let question = "Address of a server in the cluster to join (empty: create a new cluster): ";
        match ask(question, steps)?.as_str() {
            "" => setup.found = Some("farm".into()),
            peer => {
                let wrong = |fact| Problem::new(Exit::Usage, "usage", fact, "farmctl setup --join PEER");
                setup.join = Some(HostPort::peer(peer).map_err(wrong)?);
            }
        }
    }
    if setup.name.is_none() && !configured {
        let own = system::host_name().and_then(|host| machine::name_of(&host));
        let shown = own.as_deref().map(|own| format!(" (empty: {own})")).unwrap_or_default();
        let typed = if asks { ask(&format!("Name of this server{shown}: "), steps)? } else { String::new() };
        setup.name = Some(typed).filter(|typed| !typed.is_empty()).or(own);
        if setup.name.is_none() {
            let fact = "the host name of this server cannot be used as its name in the cluster";
            return Err(Problem::new(Exit::Usage, "usage", fact, "farmctl setup --name NODE").into());
        }
    }
    Ok(setup)
}

fn ask(question: &str, steps: &mut Steps<'_, '_>) -> Result<String, Error> {
    steps.out.text(question)?;
    let mut answer = String::new();
    // Ctrl-D must not choose the default, which creates a cluster.
    if io::stdin().read_line(&mut answer)? == 0 {
        return Err(Problem::new(
            Exit::Usage,
            "usage",
            "no answer; nothing was changed",
            "farmctl setup --help",
        )
        .into());
    }
    Ok(answer.trim().to_owned())
}

/// Configures and starts farmd, and opens the firewall.
fn prepare(setup: &Setup, before: Option<&str>, steps: &mut Steps<'_, '_>) -> Result<(), Error> {
    let places = system::places()?;
    let addresses = config::addresses(before.unwrap_or_default());
    let decided = setup.address.or_else(|| addresses.first().copied());
    let outward = system::outward()?;
    let place = machine::choose(&places, outward.as_deref(), decided, setup.interface.as_deref())?;
    let is_new = before.is_none();
    let settings = Settings {
        name: setup.name.as_deref().map(str::to_ascii_lowercase),
        ip: (is_new || setup.address.is_some()).then_some(place.ip),
        interface: setup.interface.clone().or_else(|| is_new.then(|| place.interface.clone())),
    };
    let manager = system::manager();
    let ports = config::ports(before.unwrap_or_default());
    let others = places.iter().filter(|other| addresses.iter().skip(1).any(|&ip| ip == other.ip));
    let used: Vec<&Place> = [&place].into_iter().chain(others).collect();
    let rules = used.iter().map(|place| firewall::by_hand(place, ports)).collect::<Vec<_>>().join("; ");
    let written = system::configure(before, &settings, manager.is_none().then_some(&rules))?;
    if written {
        let name = settings.name.as_deref().unwrap_or("this server");
        steps.say(format!(
            "wrote {}: {name} has the address {} on {}",
            system::CONFIG,
            place.ip,
            place.interface
        ))?;
    }
    warn(&place, steps)?;
    if let Some(manager) = manager {
        used.iter().try_for_each(|place| open(manager, place, ports, steps))?;
    } else if system::has_rules() {
        steps.say(format!(
            "this server has its own firewall rules; add these, if they are missing: {rules}"
        ))?;
    }
    system::start(written)?;
    steps.say("started farmd, and enabled it at boot".into())
}

fn warn(place: &Place, steps: &mut Steps<'_, '_>) -> Result<(), Error> {
    if place.leased {
        let text = "warning: the address comes from DHCP, but must not change: reserve it on the DHCP server, or configure it here";
        steps.say(text.into())?;
    }
    Ok(())
}

fn open(manager: Manager, place: &Place, ports: Ports, steps: &mut Steps<'_, '_>) -> Result<(), Error> {
    let zone = if manager == Manager::Firewalld { system::zone(&place.interface) } else { None };
    for command in manager.commands(place, ports, zone.as_deref()) {
        system::run(&command, "farmctl doctor")?;
    }
    let (name, network, example) = (manager.name(), place.network(), manager.example(zone.as_deref()));
    steps.say(format!(
        "opened the ports of Farm in {name} for {network}; open those of your applications yourself: {example}"
    ))
}

/// Creates a cluster or joins one.
async fn init_or_join(
    setup: &Setup,
    global: &Global,
    steps: &mut Steps<'_, '_>,
) -> Result<v1::StatusResponse, Error> {
    let daemon = wait_for_daemon(global).await?;
    if let Some(state) = member(global).await {
        // Its daemon was only stopped.
        refuse_own_cluster(setup, &state, global).await?;
    } else if let Some(peer) = &setup.join {
        let answer = match join(peer, &daemon).await {
            Err(Error::Problem(problem)) if problem.code == "secret_missing" && !system::has_secret() => {
                steps.say(format!("copying the secret of the cluster from {}", peer.host))?;
                system::fetch_secret(&peer.host)?;
                join(peer, &daemon).await?
            }
            answer => answer?,
        };
        steps.say(format!("joined the cluster {}", answer.name))?;
    } else {
        let name = setup.found.clone().unwrap_or_else(|| "farm".into());
        let request = v1::InitRequest { name: name.clone(), profile: v1::Profile::Unspecified.into() };
        daemon.call(LONG, async |mut c| c.init(request).await).await?;
        steps.say(format!("created the cluster {name}"))?;
    }
    wait_for_state(&daemon).await
}

/// The status, as soon as it has this server. A new member receives the log only after it has joined.
async fn wait_for_state(daemon: &Daemon) -> Result<v1::StatusResponse, Error> {
    let begun = std::time::Instant::now();
    while begun.elapsed() < START_TIMEOUT {
        let state = status(daemon).await?;
        if own_node(&state).is_some() {
            return Ok(state);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let fact = format!(
        "this server has joined, but the leader has not reached it for {} s; check the firewall",
        START_TIMEOUT.as_secs()
    );
    Err(Problem::new(Exit::Unreachable, "unreachable", fact, "farmd doctor").into())
}

fn own_node(state: &v1::StatusResponse) -> Option<&v1::Node> {
    state.nodes.iter().filter_map(|n| n.node.as_ref()).find(|node| node.id == state.answered_by)
}

async fn join(peer: &HostPort, daemon: &Daemon) -> Result<v1::JoinClusterResponse, Error> {
    let peer = resolve(peer).await?.to_string();
    daemon.call(LONG, async |mut c| c.join(v1::JoinClusterRequest { peer, token: String::new() }).await).await
}

/// Connects to the daemon as soon as it responds.
async fn wait_for_daemon(global: &Global) -> Result<Daemon, Error> {
    let begun = std::time::Instant::now();
    loop {
        match Daemon::connect(global).await {
            Ok(daemon) => return Ok(daemon),
            Err(_) if begun.elapsed() < START_TIMEOUT => tokio::time::sleep(POLL_INTERVAL).await,
            Err(_) => {
                let fact =
                    format!("farmd was started, but has not responded for {} s", START_TIMEOUT.as_secs());
                return Err(
                    Problem::new(Exit::Unreachable, "unreachable", fact, "journalctl -u farmd").into()
                );
            }
        }
    }
}

/// Reports the result and the next steps.
fn end(state: &v1::StatusResponse, steps: Steps<'_, '_>) -> Result<Exit, Error> {
    let me = own_node(state);
    let node = me.map(|node| node.name.clone()).unwrap_or_default();
    let address = me.and_then(|node| node.addresses.first()).map(|a| a.ip.clone()).unwrap_or_default();
    let Steps { out, done } = steps;
    let is_new = !done.is_empty();
    let done = Done { steps: done, node, address, cluster: state.name.clone() };
    out.show(&done, || {
        let Done { node, address, cluster, .. } = &done;
        let already = if is_new { "" } else { " already" };
        let peer = address.parse::<IpAddr>().map_or_else(|_| "PEER".into(), |ip| ip.to_string());
        format!(
            "{node} is{already} a member of the cluster {cluster}\n  \
             another server:  farmctl setup --join {peer}\n  \
             an application:  farmctl module new pages --template nginx\n"
        )
    })?;
    Ok(Exit::Done)
}
