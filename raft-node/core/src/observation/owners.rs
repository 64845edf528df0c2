//! Remembers which servers had the clients of a module, so that a share is not dated before its clients came to a failing one.

use std::collections::{BTreeMap, BTreeSet};

use crate::id::NodeId;
use crate::model::{BucketState, ModuleName, Phase};
use crate::outage::is_served;
use crate::state::ClusterState;
use crate::time::UnixTime;

/// Sets of servers that are kept for each module. Three servers have only seven.
const KEPT: usize = 16;

/// For each module, the sets of servers that have had all its clients, and the last time of each. The latest is last.
#[derive(Debug, Default)]
pub struct EarlierOwners(BTreeMap<ModuleName, Vec<(BTreeSet<NodeId>, UnixTime)>>);

impl EarlierOwners {
    /// Takes a state that held at the time `at`.
    pub fn note(&mut self, state: &ClusterState, at: UnixTime) {
        self.0.retain(|name, _| state.modules.contains_key(name));
        for (name, module) in &state.modules {
            if module.assignment.iter().all(|bucket| is_served(module, bucket, |_| true, |_| true)) {
                let owners: BTreeSet<NodeId> = module.assignment.iter().flat_map(needed).collect();
                let known = self.0.entry(name.clone()).or_default();
                known.retain(|(earlier, _)| *earlier != owners);
                known.push((owners, at));
                known.drain(..known.len().saturating_sub(KEPT));
            }
        }
    }

    /// The last time at which all clients of the module were with servers for which `serves` holds.
    pub(super) fn last_served(&self, name: &ModuleName, serves: impl Fn(NodeId) -> bool) -> Option<UnixTime> {
        let served = self.0.get(name)?.iter().rfind(|(owners, _)| owners.iter().copied().all(&serves));
        served.map(|(_, at)| *at)
    }
}

/// The servers on which new clients of a bucket depend.
fn needed(bucket: &BucketState) -> impl Iterator<Item = NodeId> {
    let is_moving = matches!(bucket.phase, Phase::Prepare | Phase::Move);
    bucket.current.into_iter().chain(bucket.previous.filter(|_| is_moving))
}
