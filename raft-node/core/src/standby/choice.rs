//! Which of the servers that could serve a module get its clients.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Standby;
use crate::id::NodeId;
use crate::model::{Module, ModuleKind, Outline, Readiness, Weight};

/// The rank of a server for a module. A server gets clients only while none of a higher rank can serve them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Priority(pub u16);

impl Priority {
    /// The priority of a server for which none is set.
    pub const DEFAULT: Self = Self(100);
}

impl Outline {
    /// Whether it defines a module for which [`Module::has_reserves`] holds.
    #[must_use]
    pub fn has_reserves(&self) -> bool {
        self.kind == ModuleKind::Standby || !self.priorities.is_empty()
    }
}

impl Module {
    /// The priority of `node`.
    #[must_use]
    pub fn priority(&self, node: NodeId) -> Priority {
        self.priorities.get(&node).copied().unwrap_or(Priority::DEFAULT)
    }

    /// Whether a healthy server with a weight may be left without clients.
    #[must_use]
    pub fn has_reserves(&self) -> bool {
        self.standby.is_some() || !self.priorities.is_empty()
    }

    /// Its state, if it is a standby module with `start_prim`.
    #[must_use]
    pub fn exclusive(&self) -> Option<&Standby> {
        self.standby.as_ref().filter(|standby| standby.is_exclusive())
    }

    /// The server to which the buckets of a standby module belong, or are being moved.
    #[must_use]
    pub fn active(&self) -> Option<NodeId> {
        self.standby.as_ref().and(self.assignment.first()?.current)
    }

    /// The server that stays active unless there is a reason for a change.
    #[must_use]
    pub fn incumbent(&self) -> Option<NodeId> {
        self.exclusive().map_or_else(|| self.active(), |standby| standby.chosen)
    }

    /// Whether the application runs on `node`, or would be started there.
    #[must_use]
    pub fn is_available(&self, node: NodeId) -> bool {
        let is_open = || self.readiness(node) == Readiness::Open;
        self.exclusive().map_or_else(is_open, |standby| standby.ready.contains(&node))
    }

    /// The one of `candidates` that is to be the active server of a standby module.
    #[must_use]
    pub fn choose(&self, candidates: impl IntoIterator<Item = NodeId>) -> Option<NodeId> {
        let (standby, incumbent) = (self.standby.as_ref()?, self.incumbent());
        candidates.into_iter().max_by_key(|id| {
            let priority = self.priority(*id);
            let returns = standby.settings.failback.then_some(priority);
            (standby.requested == Some(*id), returns, incumbent == Some(*id), priority, Reverse(*id))
        })
    }

    /// Those of `servers` that share the clients.
    #[must_use]
    pub fn select(&self, mut servers: BTreeMap<NodeId, Weight>) -> BTreeMap<NodeId, Weight> {
        if self.standby.is_some() && !planted!(StandbyShares) {
            let one = self.choose(servers.keys().copied());
            servers.retain(|id, _| Some(*id) == one);
        } else {
            let highest = servers.keys().map(|id| self.priority(*id)).max();
            servers.retain(|id, _| Some(self.priority(*id)) == highest);
        }
        servers
    }
}
