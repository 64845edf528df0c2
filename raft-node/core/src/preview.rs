//! Predicts what a planned action would do to clients. It applies the action to a copy of the state, and asks the planner.

use std::collections::{BTreeMap, BTreeSet};

use crate::Problem;
use crate::command::{Body, Command};
use crate::controller::DRAIN;
use crate::id::NodeId;
use crate::model::{Maintenance, Module, ModuleName, Readiness, Weight};
use crate::planner::shares;
use crate::state::ClusterState;
use crate::survival::{FailingServers, mirror_successor};
use crate::time::{Span, UnixTime};

/// What an operator is about to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PlannedAction {
    /// Stop an application on some servers. A restart does the same to clients, until the application is up again.
    Stop {
        /// Its module.
        module: ModuleName,
        /// The servers.
        nodes: Vec<NodeId>,
        /// Wait for open connections.
        drain: bool,
    },
    /// Change some weights of a module.
    Weights(ModuleName, BTreeMap<NodeId, Weight>),
    /// Begin the maintenance of a server.
    Maintenance {
        /// The server.
        node: NodeId,
        /// Whether it waits for open connections.
        drain: bool,
    },
    /// Remove a node.
    Leave {
        /// The node.
        node: NodeId,
        /// Wait for open connections.
        drain: bool,
    },
}

/// The number of buckets that each node serves. Empty if no client is served.
pub type Shares = BTreeMap<NodeId, usize>;

/// What an action does to the clients of one module.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Consequences {
    /// The module.
    pub module: ModuleName,
    /// The shares now.
    pub before: Shares,
    /// The shares when the action is complete.
    pub after: Shares,
    /// How long the connections of moved buckets may stay.
    pub drain: Span,
}

impl Consequences {
    /// The number of buckets that leave their server.
    #[must_use]
    pub fn moved(&self) -> usize {
        self.losses().map(|(_, lost)| lost).sum()
    }

    /// Estimates the connections of those buckets from the number that is `open` on each server.
    #[must_use]
    pub fn connections(&self, open: impl Fn(NodeId) -> Option<u64>) -> Option<u64> {
        let part = |(node, lost): (NodeId, usize)| {
            Some(open(node)?.saturating_mul(lost as u64).div_ceil(self.before[&node] as u64))
        };
        self.losses().map(part).sum()
    }

    fn losses(&self) -> impl Iterator<Item = (NodeId, usize)> {
        let kept = |node| self.after.get(node).copied().unwrap_or(0);
        self.before
            .iter()
            .map(move |(node, had)| (*node, had.saturating_sub(kept(node))))
            .filter(|(_, lost)| *lost > 0)
    }
}

impl PlannedAction {
    /// The consequences for each module that has clients and that the action concerns. `healthy` nodes can accept clients,
    /// but `failing` ones do not serve them.
    ///
    /// # Errors
    /// The refusal that the action would get.
    pub fn consequences(
        &self,
        state: &ClusterState,
        healthy: &BTreeSet<NodeId>,
        failing: &FailingServers,
    ) -> Result<Vec<Consequences>, Problem> {
        let mut later = state.clone();
        self.commands().into_iter().try_for_each(|body| later.suppose(&Command::any(body)))?;
        let of = |(name, module): (&ModuleName, &Module)| {
            let before = served(&state.modules[name], healthy);
            let fails = |id: NodeId| failing.contains(&(name.clone(), id));
            // If all owners fail, the shares still show what happens to any clients that get through.
            let has_sound_owner = before.keys().any(|id| !fails(*id));
            let (failing_heirs, heirs): (BTreeMap<_, _>, BTreeMap<_, _>) = later
                .nodes
                .values()
                .filter(|node| healthy.contains(&node.id) && later.may_take_over(node, module))
                .filter(|node| !self.stops(node.id))
                .map(|node| (node.id, module.weight(node.id)))
                .partition(|(id, _)| has_sound_owner && fails(*id));
            let mut after = shares(&module.select(heirs), later.buckets);
            let drains = self.drains() && !after.is_empty() && module.exclusive().is_none();
            let drain = if drains { module.drain.unwrap_or(DRAIN) } else { Span::ZERO };
            let is_available = |id: &NodeId| healthy.contains(id) && !self.stops(*id);
            if let Some(successor) =
                mirror_successor(&later, module).filter(|id| after.is_empty() && is_available(id))
            {
                after.insert(successor, later.buckets);
            } else if after.is_empty() && failing_heirs.is_empty() {
                // Buckets move if any server can take them, even a failing one. Otherwise their owners serve them for as long as they run.
                after.clone_from(&before);
                after.retain(|node, _| !self.stops(*node));
            }
            Consequences { module: name.clone(), before, after, drain }
        };
        Ok(later
            .modules
            .iter()
            .filter(|(name, module)| module.has_clients() && self.concerns(name))
            .map(of)
            .collect())
    }

    fn commands(&self) -> Vec<Body> {
        match self {
            Self::Stop { module, nodes, .. } => {
                let close = |&node| Body::ModuleReadiness {
                    module: module.clone(),
                    node,
                    readiness: Readiness::Closed,
                };
                nodes.iter().map(close).collect()
            }
            Self::Weights(module, weights) => {
                let set = |(&node, &weight)| Body::WeightSet { module: module.clone(), node, weight };
                weights.iter().map(set).collect()
            }
            Self::Maintenance { node, .. } => {
                let maintenance = Maintenance {
                    since: UnixTime(0),
                    until: None,
                    reason: String::new(),
                    no_drain: !self.drains(),
                };
                vec![Body::MaintenanceOn { node: *node, maintenance }]
            }
            Self::Leave { node, .. } => vec![Body::NodeLeave(*node)],
        }
    }

    fn concerns(&self, name: &ModuleName) -> bool {
        match self {
            Self::Stop { module, .. } | Self::Weights(module, _) => module == name,
            Self::Maintenance { .. } | Self::Leave { .. } => true,
        }
    }

    fn drains(&self) -> bool {
        match self {
            Self::Stop { drain, .. } | Self::Maintenance { drain, .. } | Self::Leave { drain, .. } => *drain,
            Self::Weights(..) => true,
        }
    }

    fn stops(&self, server: NodeId) -> bool {
        match self {
            Self::Stop { nodes, .. } => nodes.contains(&server),
            Self::Leave { node, .. } => *node == server,
            Self::Weights(..) | Self::Maintenance { .. } => false,
        }
    }
}

fn served(module: &Module, healthy: &BTreeSet<NodeId>) -> Shares {
    let serves = |node: &NodeId| healthy.contains(node) && module.readiness(*node) != Readiness::Closed;
    let mut shares = Shares::new();
    for owner in module.assignment.iter().filter_map(|bucket| bucket.current).filter(serves) {
        *shares.entry(owner).or_default() += 1;
    }
    shares
}
