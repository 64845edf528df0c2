//! Tracks the cluster networks on which each peer is reachable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use farm_core::id::NodeId;
use farm_core::time::{BootTime, Span};

/// A path to a member is down after this long without a datagram. This is many renewals in every profile.
const PATH_TIMEOUT: Span = Span::seconds(3);

/// When each member's last datagram arrived on each network. The lease thread never waits for readers.
#[derive(Debug, Default)]
pub struct Paths(Mutex<BTreeMap<NodeId, Path>>);

#[derive(Debug, Clone)]
struct Path {
    first: BootTime,
    last: BTreeMap<Arc<str>, BootTime>,
}

impl Paths {
    /// Records a datagram from `node` on `network`.
    pub(crate) fn heard(&self, node: NodeId, network: &Arc<str>, now: BootTime) {
        // Skipping is harmless: readers hold the lock for microseconds, and the next datagram repeats the update.
        let Ok(mut all) = self.0.try_lock() else { return };
        let path = all.entry(node).or_insert_with(|| Path { first: now, last: BTreeMap::new() });
        match path.last.get_mut(network) {
            Some(last) => *last = now,
            None => drop(path.last.insert(network.clone(), now)),
        }
    }

    /// For each network, the members that are unreachable on it but reachable on another. `shared` returns the networks
    /// that a member has in common with this node.
    #[must_use]
    pub fn lost<'a>(
        &self,
        now: BootTime,
        shared: impl Fn(NodeId) -> Vec<&'a str>,
    ) -> BTreeMap<&'a str, BTreeSet<NodeId>> {
        // Poisoning is harmless: the map is always consistent.
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut lost: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
        for (node, path) in all {
            let gone = |last: BootTime| now.since(last) > PATH_TIMEOUT;
            // A node that is unreachable on all networks is a different failure.
            if path.last.values().all(|last| gone(*last)) {
                continue;
            }
            for network in shared(node) {
                if gone(path.last.get(network).copied().unwrap_or(path.first)) {
                    lost.entry(network).or_default().insert(node);
                }
            }
        }
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> BootTime {
        BootTime(seconds * 1_000_000_000)
    }

    #[test]
    fn a_network_is_lost_only_while_another_works() {
        let (paths, [lan, san]) = (Paths::default(), ["lan", "san"].map(Arc::from));
        let lost = |seconds| paths.lost(at(seconds), |_| vec!["lan", "san"]);
        let both = |seconds| [&lan, &san].map(|network| paths.heard(NodeId(2), network, at(seconds)));
        both(1);
        assert!(lost(4).is_empty());
        for second in 2..=10 {
            paths.heard(NodeId(2), &lan, at(second));
        }
        assert_eq!(lost(10), BTreeMap::from([("san", BTreeSet::from([NodeId(2)]))]));
        assert!(paths.lost(at(10), |_| vec!["lan"]).is_empty(), "this node is on one of them only");
        assert!(lost(14).is_empty(), "it is silent altogether");
        both(15);
        assert!(lost(15).is_empty());
    }

    #[test]
    fn a_network_that_never_worked_is_lost() {
        let (paths, lan) = (Paths::default(), Arc::from("lan"));
        for second in 1..=4 {
            paths.heard(NodeId(2), &lan, at(second));
        }
        assert!(paths.lost(at(4), |_| vec!["lan", "san"]).is_empty());
        paths.heard(NodeId(2), &lan, at(5));
        assert_eq!(paths.lost(at(5), |_| vec!["lan", "san"]).len(), 1);
    }
}
