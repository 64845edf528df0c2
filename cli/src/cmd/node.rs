//! `farmctl node …`

use std::collections::BTreeSet;

use clap::Subcommand;
use farm_proto::v1;

use super::drain::{Terms, begin_maintenance};
use super::{ask_status, done, drain, membership, names, restart, shutdown, status};
use crate::client::{Daemon, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::values::{NetworkAddress, NodeRole, name};
use crate::{render, view};

/// Manage the nodes of the cluster.
#[derive(Debug, Subcommand)]
pub enum Node {
    /// Print the command with which one new node joins the cluster. It works once, for 15 minutes
    Invite {
        /// Role of the new node
        #[arg(long, default_value = "server", ignore_case = true)]
        role: NodeRole,
    },
    /// Let this node join the cluster of PEER
    ///
    /// Paste the line that `farmctl node invite` has printed. If farmd does not run on this machine, that line first sets it
    /// up, as `farmctl setup` does. A cluster that still uses a shared secret needs that file instead of a token.
    Join(membership::Join),
    /// Remove a node from the cluster; its clients are moved to other nodes first
    ///
    /// The node needs a new invitation to return, unless the cluster still uses a shared secret.
    Leave {
        /// The node [default: this one]
        #[arg(value_parser = name)]
        name: Option<String>,
        /// Shut out a lost or stolen node immediately; its open connections are cut. Run this on another server
        #[arg(long, requires = "name")]
        now: bool,
    },
    /// Drain a node and wait for the last connection. It gets no clients until `node maintenance off`, also after a
    /// restart
    Drain {
        /// The node [default: this one]
        #[arg(value_parser = name)]
        name: Option<String>,
        /// End and reason.
        #[command(flatten)]
        terms: Terms,
    },
    /// Replace the running daemon by the program on disk, for example after an upgrade. Its filter keeps running, so
    /// clients do not notice
    Restart {
        /// The node [default: this one]
        #[arg(value_parser = name, conflicts_with = "all")]
        name: Option<String>,
        /// All nodes, one after the other
        #[arg(long)]
        all: bool,
    },
    /// Stop the applications of this node before the server shuts down. They start again with the server, if `boot`
    /// allows it
    Shutdown,
    /// Put a node into maintenance, so that it gets no clients, or end that
    #[command(subcommand)]
    Maintenance(Maintenance),
    /// List the nodes
    List,
    /// Show the packets of this node by verdict and reason, since its filter was attached
    Counters,
    /// Set the addresses or the room of a node. Addresses on other networks do not change
    Set {
        /// The node
        #[arg(value_parser = name)]
        name: String,
        /// Address on a cluster network; may be repeated
        #[arg(long = "address", required_unless_present_any = ["no_address", "room", "no_room"], num_args = 1.., value_name = "NET=IP")]
        addresses: Vec<NetworkAddress>,
        /// Remove the address on this cluster network; may be repeated
        #[arg(long, value_parser = name, num_args = 1.., value_name = "NET")]
        no_address: Vec<String>,
        /// Room of the node. Nodes in one room can fail together; `cluster check` shows what that would do
        #[arg(long, value_parser = name)]
        room: Option<String>,
        /// Remove the node from its room
        #[arg(long, conflicts_with = "room")]
        no_room: bool,
    },
}

/// Start or end the maintenance of a node.
#[derive(Debug, Subcommand)]
pub enum Maintenance {
    /// Drain a node without waiting: new clients go to other nodes, open connections stay until they end
    On {
        /// The node [default: this one]
        #[arg(value_parser = name)]
        name: Option<String>,
        /// End and reason.
        #[command(flatten)]
        terms: Terms,
    },
    /// Let a node accept clients again
    Off {
        /// The node [default: this one]
        #[arg(value_parser = name)]
        name: Option<String>,
    },
}

pub(crate) async fn run(command: Node, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    match command {
        Node::Invite { role } => membership::invite(role, global, out).await,
        Node::Join(join) => membership::join(join, global, out).await,
        Node::Leave { name: Some(name), now: true } => membership::shut_out(&name, global, out).await,
        Node::Leave { name, .. } => membership::leave(name, global, out).await,
        Node::Drain { name, terms } => drain::run(name, terms, global, out).await,
        Node::Restart { name, all } => restart::run(name, all, global, out).await,
        Node::Shutdown => shutdown::run(global, out).await,
        Node::Maintenance(Maintenance::On { name, terms }) => maintenance_on(name, terms, global, out).await,
        Node::Maintenance(Maintenance::Off { name }) => maintenance_off(name, global, out).await,
        Node::List => list(global, out).await,
        Node::Counters => counters(global, out).await,
        Node::Set { name, addresses, no_address, room, no_room } => {
            unique(&addresses, &no_address)?;
            let addresses = addresses
                .into_iter()
                .map(|a| v1::Address { network: a.network, ip: a.ip.to_string() })
                .collect();
            let room = room.or_else(|| no_room.then(String::new));
            let request = v1::NodeSetRequest { node: name, addresses, room, no_networks: no_address };
            set(request, global, out).await
        }
    }
}

async fn maintenance_on(
    name: Option<String>,
    terms: Terms,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let said = name.clone().unwrap_or_else(|| "this node".into());
    let daemon = Daemon::connect(global).await?;
    let fate = if terms.no_drain { "are cut" } else { "stay until they end or the drain times out" };
    let answer = begin_maintenance(&daemon, name, terms).await?;
    done(out, &answer, &format!("{said} is in maintenance; open connections {fate}"))
}

async fn maintenance_off(name: Option<String>, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let said = name.clone().unwrap_or_else(|| "this node".into());
    let request = v1::MaintenanceOffRequest { node: name.unwrap_or_default() };
    let answer = daemon.call(ORDINARY, async |mut c| c.maintenance_off(request).await).await?;
    done(out, &answer, &format!("{said} accepts clients again"))
}

async fn list(global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let status = ask_status(global).await?;
    let nodes = view::Nodes { nodes: status.nodes.clone() };
    let colour = out.colour;
    out.show(&nodes, || render::node_list(&status, colour))?;
    Ok(if status.member { Exit::Done } else { Exit::NotMember })
}

async fn counters(global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let answer = daemon.call(ORDINARY, async |mut c| c.counters(v1::CountersRequest {}).await).await?;
    if out.json {
        out.json(&answer)?;
    } else {
        out.text(&render::counters(&answer, &names(&daemon).await))?;
    }
    Ok(Exit::Done)
}

async fn set(mut request: v1::NodeSetRequest, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    if !request.addresses.is_empty() {
        use_known_spelling(&mut request, &status(&daemon).await?);
    }
    let said = format!("{} updated", request.node);
    let answer = daemon.call(ORDINARY, async |mut c| c.node_set(request).await).await?;
    done(out, &answer, &said)
}

/// Replaces `LAN` by the cluster's `lan`, because the cluster would treat them as two networks. The spelling stays if the
/// cluster already uses it, or if the request renames the network by removing the other spelling.
fn use_known_spelling(request: &mut v1::NodeSetRequest, status: &v1::StatusResponse) {
    let addresses = status.nodes.iter().flat_map(|entry| &entry.node).flat_map(|node| &node.addresses);
    let known: Vec<&String> =
        addresses.map(|a| &a.network).filter(|n| !request.no_networks.contains(n)).collect();
    for address in request.addresses.iter_mut().filter(|a| !known.contains(&&a.network)) {
        if let Some(network) = known.iter().find(|n| n.eq_ignore_ascii_case(&address.network)) {
            address.network.clone_from(network);
        }
    }
}

/// Refuses a network that is given twice, because it is unclear which address is meant. Removing one spelling and setting
/// another one is allowed.
fn unique(addresses: &[NetworkAddress], without: &[String]) -> Result<(), Problem> {
    let (mut exact, mut folded) = (BTreeSet::new(), BTreeSet::new());
    let mut set = addresses.iter().map(|a| &a.network);
    let twice = set.clone().chain(without).find(|network| !exact.insert(*network));
    match twice.or_else(|| set.find(|network| !folded.insert(network.to_ascii_lowercase()))) {
        None => Ok(()),
        Some(twice) => {
            let fact = format!("the network {twice} is given twice");
            Err(Problem::new(Exit::Usage, "usage", fact, "farmctl node set --help"))
        }
    }
}
