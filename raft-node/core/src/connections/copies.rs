//! This server's copies of the lists of the others, and which of their clients it has to reset.

use std::collections::BTreeMap;

use super::settled::Settled;
use super::{Connection, Connections};
use crate::id::{Epoch, NodeId};
use crate::state::ClusterState;

/// The difference between two versions of a list.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Update {
    /// The version to which it applies; `None` if `opened` is the whole list.
    pub base: Option<u64>,
    /// The version that results.
    pub version: u64,
    /// Connections that were added.
    pub opened: Connections,
    /// Connections that were removed.
    pub closed: Connections,
}

#[derive(Debug, Default)]
struct List {
    version: u64,
    open: Connections,
    /// Connections that a whole list has replaced. A server that returns from a reboot has lost them, and their clients still
    /// wait.
    lost: Connections,
    /// Connections whose bucket has settled on this server, until [`Copies::take`].
    settled: Connections,
}

/// The lists of the other servers.
#[derive(Debug, Default)]
pub struct Copies {
    lists: BTreeMap<NodeId, List>,
    /// The epoch of the last call of [`Self::follow`].
    epoch: Epoch,
}

impl Copies {
    /// Applies an update from `node`. Returns `false` if this server has another version than its base.
    pub fn update(&mut self, node: NodeId, update: Update) -> bool {
        let list = self.lists.entry(node).or_default();
        match update.base {
            Some(base) if base != list.version => return false,
            Some(_) => {
                list.settled.remove(&update.closed);
                list.open.remove(&update.closed);
                list.open.add(update.opened);
            }
            None => {
                let lost = list.open.without(&update.opened);
                if !lost.is_empty() {
                    list.lost = lost;
                }
                list.open = update.opened;
            }
        }
        list.version = update.version;
        true
    }

    /// Forgets the connections whose bucket has settled on another server since the last call, because no packet reaches them
    /// any more. Those of the buckets that `me` owns are set aside for [`Self::take`]. Returns the servers that had some.
    pub fn follow(&mut self, state: &ClusterState, me: NodeId) -> Vec<NodeId> {
        let since = std::mem::replace(&mut self.epoch, state.epoch);
        if since == state.epoch {
            return Vec::new();
        }
        let settled = Settled::since(since, state);
        let mut holders = Vec::new();
        for (holder, list) in &mut self.lists {
            let mut mine = Vec::new();
            let mut stays = |connection: Connection| {
                let owner = settled.owner(connection).filter(|owner| owner != holder);
                mine.extend((owner == Some(me)).then_some(connection));
                owner.is_none()
            };
            if !settled.is_empty() {
                list.open.retain(&mut stays);
                list.lost.retain(&mut stays);
            }
            holders.extend((!mine.is_empty()).then_some(*holder));
            list.settled.add(mine.into_iter().collect());
            let mut buckets = state.modules.values().flat_map(|module| &module.assignment);
            if !list.lost.is_empty() && buckets.all(|b| b.previous != Some(*holder)) {
                list.lost = Connections::default();
            }
        }
        self.lists.retain(|node, list| state.nodes.contains_key(node) || !list.settled.is_empty());
        holders
    }

    /// The connections of `holder` that were set aside, except those that it has reported as closed since.
    pub fn take(&mut self, holder: NodeId) -> Connections {
        self.lists.get_mut(&holder).map(|list| std::mem::take(&mut list.settled)).unwrap_or_default()
    }
}
