//! Why the servers of a module do not take its clients, and which obstacle is the cheapest to remove.

use std::collections::BTreeMap;

use crate::id::NodeId;
use crate::model::{Membership, Module, ModuleName, Node, Role, Weight};
use crate::state::ClusterState;
use crate::time::BootTime;
use crate::{Fact, fact};

/// Why a node cannot serve, as others see it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Absence {
    /// It is not heard, since this instant of the asking node's clock.
    Silent(BootTime),
    /// It is heard, and says that it holds no lease.
    Idle,
}

/// What the servers report about the application of a module, where it is not up. The replicated state says only that.
#[derive(Clone, Default, Debug)]
pub struct Applications {
    /// The servers on which it should run: it has failed, waits, or is starting.
    pub wanted: Vec<NodeId>,
    /// Why it is not up, and the command that shows more.
    pub reason: Option<(Fact, String)>,
}

/// In the order of the effort to remove it. One command removes each of the first three.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Obstacle {
    Stopped,
    Maintenance,
    Weight,
    Application,
    NoLease,
    Network,
    DaemonStopped,
    Unreachable,
    NoMember,
}

/// The servers that could serve a module, each with its obstacles. The cheapest come first.
pub(crate) struct Obstacles<'a> {
    name: &'a ModuleName,
    applications: &'a Applications,
    servers: Vec<(&'a Node, Vec<Obstacle>)>,
}

impl<'a> Obstacles<'a> {
    pub(crate) fn of(
        state: &'a ClusterState,
        (name, module): (&'a ModuleName, &Module),
        absent: &BTreeMap<NodeId, Absence>,
        applications: &'a Applications,
    ) -> Self {
        let could_serve = |node: &&Node| {
            let is_named =
                module.mirror.as_ref().is_none_or(|mirror| mirror.pair.side_of(&node.name).is_some());
            node.role == Role::Server && is_named && !state.has_returned(node)
        };
        let obstacles = |node: &'a Node| {
            let is_down = !module.is_available(node.id);
            let (is_wanted, absence) = (applications.wanted.contains(&node.id), absent.get(&node.id));
            let is_member = node.membership == Membership::Member;
            let all = [
                (Obstacle::Stopped, is_down && !is_wanted),
                (Obstacle::Maintenance, state.maintenance.contains_key(&node.id)),
                (Obstacle::Weight, module.weight(node.id).0 == 0),
                (Obstacle::Application, is_down && is_wanted),
                (Obstacle::NoLease, absence == Some(&Absence::Idle)),
                (Obstacle::Network, !module.is_reached_by(node)),
                (Obstacle::DaemonStopped, node.membership == Membership::Away),
                (Obstacle::Unreachable, is_member && matches!(absence, Some(Absence::Silent(_)))),
                (Obstacle::NoMember, matches!(node.membership, Membership::Leaving | Membership::Overruled)),
            ];
            let mut found: Vec<Obstacle> =
                all.into_iter().filter(|(_, holds)| *holds).map(|(one, _)| one).collect();
            // Nothing else is known of such a server, or can be changed there.
            if let Some(&last) = found.last().filter(|last| **last >= Obstacle::DaemonStopped) {
                found = vec![last];
            }
            (node, found)
        };
        let mut servers: Vec<_> = state.nodes.values().filter(could_serve).map(obstacles).collect();
        servers.sort_by_key(|(_, all)| {
            (all.last().copied().filter(|last| *last > Obstacle::Weight), all.len(), all.clone())
        });
        Self { name, applications, servers }
    }

    /// Leaves out the servers that are not meant.
    pub(crate) fn among(mut self, is_meant: impl Fn(NodeId) -> bool) -> Self {
        self.servers.retain(|(node, _)| is_meant(node.id));
        self
    }

    /// Whether no server can take the clients.
    pub(crate) fn block_all(&self) -> bool {
        self.servers.iter().all(|(_, obstacles)| !obstacles.is_empty())
    }

    /// Whether commands alone can bring back a server.
    pub(crate) fn have_cure(&self) -> bool {
        self.servers.first().is_some_and(|(_, all)| all.last().is_some_and(|last| *last <= Obstacle::Weight))
    }

    /// Names every obstacle with its servers, the cheapest first.
    pub(crate) fn cause(&self) -> Fact {
        let mut sentences: Vec<Fact> = Vec::new();
        for obstacle in self.servers.iter().flat_map(|(_, obstacles)| obstacles) {
            let sentence = self.describe(*obstacle);
            if !sentences.contains(&sentence) {
                sentences.push(sentence);
            }
        }
        Fact::sequence(sentences)
    }

    fn describe(&self, obstacle: Obstacle) -> Fact {
        let mut nodes: Vec<&str> = self.with(obstacle).map(|node| node.name.as_str()).collect();
        nodes.sort_unstable();
        let nodes = nodes.join(", ");
        match (obstacle, &self.applications.reason) {
            (Obstacle::Stopped, Some((why, _))) if self.is_stopped_everywhere() => why.clone(),
            (Obstacle::Application, Some((why, _))) => why.clone(),
            (Obstacle::Stopped | Obstacle::Application, _) => {
                fact!("obstacle_not_up", "it does not run on {nodes}", nodes)
            }
            (Obstacle::Maintenance, _) => fact!("obstacle_maintenance", "maintenance of {nodes}", nodes),
            (Obstacle::Weight, _) => fact!("obstacle_weight", "its weight is 0 on {nodes}", nodes),
            (Obstacle::NoLease, _) => fact!("obstacle_no_lease", "no lease on {nodes}", nodes),
            (Obstacle::Network, _) => {
                fact!("obstacle_network", "no address in the network of its virtual IP on {nodes}", nodes)
            }
            (Obstacle::DaemonStopped, _) => fact!("obstacle_daemon", "farmd is stopped on {nodes}", nodes),
            (Obstacle::Unreachable, _) => fact!("obstacle_unreachable", "no response from {nodes}", nodes),
            (Obstacle::NoMember, _) => {
                fact!("obstacle_no_member", "the cluster continues without {nodes}", nodes)
            }
        }
    }

    /// The command that removes the cheapest obstacle, or else shows more about it.
    pub(crate) fn next(&self) -> String {
        let name = self.name;
        let cheapest =
            self.servers.first().and_then(|(node, obstacles)| Some((&node.name, *obstacles.first()?)));
        match (cheapest, &self.applications.reason) {
            (Some((_, Obstacle::Stopped)), _) if self.is_stopped_everywhere() => {
                format!("farmctl module start {name}")
            }
            (Some((node, Obstacle::Stopped)), _) => format!("farmctl module start {name} --node {node}"),
            (Some((node, Obstacle::Maintenance)), _) => format!("farmctl node maintenance off {node}"),
            (Some((node, Obstacle::Weight)), _) => {
                format!("farmctl module weight {name} {node} {}", Weight::DEFAULT.0)
            }
            (Some((_, Obstacle::Application)), Some((_, next))) => next.clone(),
            (Some((_, Obstacle::Application)), None) => format!("farmctl module show {name}"),
            (Some((node, Obstacle::NoLease | Obstacle::Network)), _) => {
                format!("farmctl doctor --node {node}")
            }
            _ => "farmctl node list".into(),
        }
    }

    /// On every server that responds.
    fn is_stopped_everywhere(&self) -> bool {
        self.servers.iter().all(|(_, all)| {
            all.first().is_some_and(|first| *first == Obstacle::Stopped || *first >= Obstacle::DaemonStopped)
        })
    }

    fn with(&self, obstacle: Obstacle) -> impl Iterator<Item = &'a Node> {
        self.servers.iter().filter(move |(_, obstacles)| obstacles.contains(&obstacle)).map(|(node, _)| *node)
    }
}
