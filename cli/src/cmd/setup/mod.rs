//! `farmctl setup`: makes a server with an installed package a member of a cluster.
//!
//! It does the steps that an administrator would do by hand, in the same order, and reports each one. Completed steps are
//! skipped, so it can be run again after an error.

mod config;
mod layout;
mod machine;
mod ssh;
mod system;

use std::io::{self, IsTerminal};
use std::net::Ipv4Addr;
use std::time::Duration;

use clap::Args;
use farm_proto::v1;
use farm_view::firewall::{Manager, Ports};
use serde::Serialize;

use super::{access, ask_to_join, resolve, status};
use crate::client::{Daemon, LONG};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::input;
use crate::output::Output;
use crate::values::{HostPort, NodeRole, name};
use config::Settings;
use layout::Layout;
use machine::Place;

/// Timeout for the start of a daemon.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between two questions to a daemon that is starting.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of `farmctl setup`.
#[derive(Debug, Default, Args)]
pub struct Setup {
    /// Join the cluster of this server
    #[arg(long, value_parser = HostPort::peer, value_name = "PEER[:PORT]")]
    join: Option<HostPort>,
    /// The token of `node invite` on PEER; - reads it from the standard input [default: get one with ssh]
    #[arg(long, requires = "join", conflicts_with = "found")]
    token: Option<String>,
    /// Role of this node [default: as configured, or server]
    #[arg(long, requires = "join", conflicts_with = "found", ignore_case = true)]
    role: Option<NodeRole>,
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
    /// The page that creates the first user.
    setup_link: Option<String>,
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

pub(crate) async fn run(setup: Setup, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    if let Some(server) = &global.server {
        let fact = format!("farmctl setup can only set up the server that it runs on, not {server}");
        return Err(Problem::new(Exit::Usage, "usage", fact, "farmctl setup --help").into());
    }
    let mut steps = Steps { out, done: Vec::new() };
    let state = make_member(setup, global, &mut steps).await?;
    end(&state, global, steps).await
}

/// Carries out `node join --token` on a machine where no daemon runs.
pub(super) async fn run_for_join(
    peer: HostPort,
    token: &str,
    role: Option<NodeRole>,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let sudo = "sudo farmctl node join PEER --token TOKEN";
    system::needs_root().map_err(|problem| Problem { cure: sudo.into(), ..problem })?;
    let witness = if role == Some(NodeRole::Witness) { " --role witness" } else { "" };
    let options = format!(" --join {peer}{witness} --token TOKEN");
    let setup = Setup { join: Some(peer), token: Some(token.into()), role, ..Setup::default() };
    let mut steps = Steps { out, done: Vec::new() };
    let state = match make_member(setup, global, &mut steps).await {
        // Only setup has options such as --address, and it needs the invitation too.
        Err(Error::Problem(problem)) if ["usage", "address_unclear"].contains(&&*problem.code) => {
            return Err(Problem { cure: problem.cure + &options, ..problem }.into());
        }
        state => state?,
    };
    if !steps.out.json {
        return end(&state, global, steps).await;
    }
    // Scripts get the same fields as from a running daemon.
    out.json(&v1::JoinClusterResponse { node: state.answered_by, cluster: state.cluster, name: state.name })?;
    Ok(Exit::Done)
}

async fn make_member(
    setup: Setup,
    global: &Global,
    steps: &mut Steps<'_, '_>,
) -> Result<v1::StatusResponse, Error> {
    if let Some(state) = member(global).await.filter(|state| own_node(state).is_some()) {
        refuse_own_cluster(&setup, &state, global).await?;
        return Ok(state);
    }
    system::needs_root()?;
    let layout = choose_layout(setup.role)?;
    let before = system::configuration(layout)?;
    let mut setup = ask_missing(setup, before.is_some(), steps)?;
    setup.token = setup.token.as_deref().map(input::join_token).transpose()?;
    prepare(&setup, layout, before.as_deref(), steps)?;
    init_or_join(&setup, layout, global, steps).await
}

/// Keeps the role that the machine is configured for, because the daemons of both roles use the same data directory.
fn choose_layout(role: Option<NodeRole>) -> Result<&'static Layout, Problem> {
    let wanted = Layout::of(role.unwrap_or(NodeRole::Server));
    let other = if wanted.serves { &layout::WITNESS } else { &layout::SERVER };
    if system::configuration(wanted)?.is_some() || system::configuration(other)?.is_none() {
        return Ok(wanted);
    }
    if role.is_none() {
        return Ok(other);
    }
    let Layout { role, config, units, .. } = other;
    let fact = format!(
        "this machine is configured as a {role}; to change that, run systemctl disable --now {units}, and set {config} aside"
    );
    Err(Problem::new(Exit::Local, "cannot_work", fact, format!("mv {config} {config}.old")))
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
    ask_to_join(&Daemon::connect(global).await?, peer, None).await.map(drop)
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
                let token =
                    ask("Token of farmctl node invite on that server (empty: get one with ssh): ", steps)?;
                setup.token = Some(token).filter(|token| !token.is_empty());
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
fn prepare(
    setup: &Setup,
    layout: &Layout,
    before: Option<&str>,
    steps: &mut Steps<'_, '_>,
) -> Result<(), Error> {
    let places = system::places()?;
    let addresses = config::addresses(before.unwrap_or_default());
    let decided = setup.address.or_else(|| addresses.first().copied());
    let outward = system::outward()?;
    let place = machine::choose(&places, outward.as_deref(), decided, setup.interface.as_deref())?;
    let is_new = before.is_none();
    let settings = Settings {
        name: setup.name.as_deref().map(str::to_ascii_lowercase),
        ip: (is_new || setup.address.is_some()).then_some(place.ip),
        interface: setup
            .interface
            .clone()
            .or_else(|| is_new.then(|| place.interface.clone()))
            .filter(|_| layout.serves),
    };
    let manager = system::manager();
    let ports = config::ports(before.unwrap_or_default());
    let others = places.iter().filter(|other| addresses.iter().skip(1).any(|&ip| ip == other.ip));
    let used: Vec<&Place> = [&place].into_iter().chain(others).collect();
    let rules = used
        .iter()
        .flat_map(|place| ports.rules(&place.network()))
        .map(|rule| rule.nft())
        .collect::<Vec<_>>()
        .join("; ");
    let written = system::configure(layout, before, &settings, manager.is_none().then_some(&rules))?;
    if written {
        let name = settings.name.as_deref().unwrap_or("this server");
        steps.say(format!(
            "wrote {}: {name} has the address {} on {}",
            layout.config, place.ip, place.interface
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
    system::start(layout, written)?;
    steps.say(format!("started {}, and enabled it at boot", layout.unit))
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
    for command in manager.commands(&ports.rules(&place.network()), zone.as_deref()) {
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
    layout: &Layout,
    global: &Global,
    steps: &mut Steps<'_, '_>,
) -> Result<v1::StatusResponse, Error> {
    let daemon = wait_for_daemon(layout, global).await?;
    if let Some(state) = member(global).await {
        // Its daemon was only stopped.
        refuse_own_cluster(setup, &state, global).await?;
    } else if let Some(peer) = &setup.join {
        let answer = join(peer, setup.token.as_deref(), layout, global, steps).await?;
        steps.say(format!("joined the cluster {}", answer.name))?;
    } else {
        let name = setup.found.clone().unwrap_or_else(|| "farm".into());
        let request = v1::InitRequest { name: name.clone(), stay_closed: true, ..v1::InitRequest::default() };
        daemon.call(LONG, async |mut c| c.init(request).await).await?;
        steps.say(format!("created the cluster {name}"))?;
    }
    // The join may have restarted the daemon.
    wait_for_state(&Daemon::connect(global).await?).await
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

/// Joins with the token. Without one, it tries what this machine has, and then asks the peer with ssh.
async fn join(
    peer: &HostPort,
    token: Option<&str>,
    layout: &Layout,
    global: &Global,
    steps: &mut Steps<'_, '_>,
) -> Result<v1::JoinClusterResponse, Error> {
    const UNINVITED: [&str; 3] = ["secret_missing", "not_invited", "wrong_peer"];
    match ask_to_join(&Daemon::connect(global).await?, peer, token).await {
        Err(Error::Problem(problem)) if token.is_none() && UNINVITED.contains(&&*problem.code) => {}
        answer => return answer,
    }
    steps.say(format!("asking {} for an invitation with ssh", peer.host))?;
    let token = ssh::invite(&peer.host, layout)?;
    if token.is_none() {
        steps.say(format!("copying the secret of the cluster from {}", peer.host))?;
        ssh::fetch_secret(&peer.host)?;
        // systemd gives a witness its copy when the unit starts.
        system::start(layout, !layout.serves)?;
    }
    ask_to_join(&wait_for_daemon(layout, global).await?, peer, token.as_deref()).await
}

/// Connects to the daemon as soon as it responds.
async fn wait_for_daemon(layout: &Layout, global: &Global) -> Result<Daemon, Error> {
    let begun = std::time::Instant::now();
    loop {
        match Daemon::connect(global).await {
            Ok(daemon) => return Ok(daemon),
            Err(_) if begun.elapsed() < START_TIMEOUT => tokio::time::sleep(POLL_INTERVAL).await,
            Err(_) => {
                let fact =
                    format!("farmd was started, but has not responded for {} s", START_TIMEOUT.as_secs());
                return Err(Problem::new(Exit::Unreachable, "unreachable", fact, layout.journal()).into());
            }
        }
    }
}

/// Reports the result and the next steps.
async fn end(state: &v1::StatusResponse, global: &Global, steps: Steps<'_, '_>) -> Result<Exit, Error> {
    let me = own_node(state);
    let node = me.map(|node| node.name.clone()).unwrap_or_default();
    let address = me.and_then(|node| node.addresses.first()).map(|a| a.ip.clone()).unwrap_or_default();
    let Steps { out, done } = steps;
    let is_new = !done.is_empty();
    // There is no link once the farm has an administrator, and none on a witness.
    let code = access::setup_code(&Daemon::connect(global).await?).await.ok();
    let setup_link = code.map(|code| code.link).filter(|link| !link.is_empty());
    let done = Done { steps: done, node, address, cluster: state.name.clone(), setup_link };
    out.show(&done, || {
        let already = if is_new { "" } else { " already" };
        let is_witness = me.is_some_and(|node| node.role() == v1::NodeRole::Witness);
        let next = if is_witness { "  next: farmctl cluster check\n".into() } else { next_steps(&done) };
        format!("{} is{already} a member of the cluster {}\n{next}", done.node, done.cluster)
    })?;
    Ok(Exit::Done)
}

fn next_steps(done: &Done) -> String {
    let first_user = done.setup_link.as_ref().map(|link| format!("  the first user:  {link}\n"));
    format!(
        "  another server:  farmctl node invite\n  an application:  farmctl module new pages --template nginx\n{}",
        first_user.unwrap_or_default()
    )
}
