//! The set of nodes that grant leases, and its majorities.

use std::collections::BTreeSet;

use crate::id::{EntryId, Epoch, NodeId};
use crate::model::{Membership, Node, Role};
use crate::state::ClusterState;
use crate::time::BootTime;

/// Most voters: with five, two may fail at once; more only slow the log down.
pub const VOTERS_MAX: usize = 5;

/// The electors of an epoch (docs/protocol.md, L7).
///
/// ```text
///            Joint              Seal               Final
/// current ─────────▶ joint ─────────▶ sealed ─────────▶ current (= next)
/// ```
/// While a change is open, a majority means a majority of both sets.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Electors {
    /// The electors in force.
    pub current: BTreeSet<NodeId>,
    /// The open change, if any.
    pub change: Option<Change>,
}

/// An open elector change.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Change {
    /// The electors that come.
    pub next: BTreeSet<NodeId>,
    /// Epoch of Joint.
    pub joint: Epoch,
    /// The Seal, once it applied.
    pub seal: Option<Seal>,
}

/// An applied Seal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Seal {
    /// Its epoch.
    pub epoch: Epoch,
    /// Its entry, which evidence names.
    pub entry: EntryId,
    /// The members at that epoch: each must report it or be expired for it before Final.
    pub nodes: BTreeSet<NodeId>,
}

impl Electors {
    /// These electors and no open change.
    #[must_use]
    pub fn new(current: BTreeSet<NodeId>) -> Self {
        Self { current, change: None }
    }

    /// All electors, of both sets during a change.
    #[must_use]
    pub fn all(&self) -> BTreeSet<NodeId> {
        self.sets().flat_map(|set| set.iter().copied()).collect()
    }

    /// Whether the electors that satisfy `counts` are a majority (of both sets during a change).
    #[must_use]
    pub fn majority(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        self.sets().all(|set| set.iter().filter(|n| counts(**n)).count() > set.len() / 2)
    }

    /// Whether the electors that satisfy `counts` intersect every majority (of both sets during a change). Half of an
    /// even number is enough, such as one of two.
    #[must_use]
    pub fn blocked(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        self.sets().all(|set| set.iter().filter(|n| counts(**n)).count() * 2 >= set.len())
    }

    /// The latest instant that a majority (of both sets in a change) has reached: `at` gives each elector's own.
    #[must_use]
    pub fn reached(&self, at: impl Fn(NodeId) -> BootTime) -> BootTime {
        self.sets().map(|set| majority_th(set, &at)).min().unwrap_or_default()
    }

    fn sets(&self) -> impl Iterator<Item = &BTreeSet<NodeId>> {
        core::iter::once(&self.current).chain(self.change.as_ref().map(|c| &c.next))
    }
}

impl ClusterState {
    /// The members that should vote, before the limit on voters is applied: those that are not `gone` for long. A
    /// stopping node gives up its vote, unless the vote keeps their number odd. So one of two servers can continue
    /// alone, and three of four still tolerate a failure. A single remaining server is the only voter, because
    /// witnesses could only keep it from serving.
    #[must_use]
    pub fn fit_to_vote(&self, gone: impl Fn(NodeId) -> bool) -> BTreeSet<NodeId> {
        let there = self.nodes.values().filter(|n| n.membership.stays() && !gone(n.id));
        let (away, mut stay): (Vec<&Node>, Vec<&Node>) =
            there.partition(|n| n.membership == Membership::Away);
        let kept = match stay.len() {
            0 => away.len(),
            some => usize::from(some.is_multiple_of(2) && some < VOTERS_MAX),
        };
        stay.extend(away.into_iter().take(kept));
        let servers: Vec<NodeId> = stay.iter().filter(|n| n.role == Role::Server).map(|n| n.id).collect();
        if let [one] = servers[..] { BTreeSet::from([one]) } else { stay.into_iter().map(|n| n.id).collect() }
    }

    /// The node that campaigns first after the leader has failed, without a random timeout: the first server among the
    /// `voters` that are `heard`, or else a witness. `None` if they have no quorum.
    #[must_use]
    pub fn heir(&self, voters: &BTreeSet<NodeId>, heard: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let there: Vec<NodeId> = voters.iter().copied().filter(|id| heard(*id)).collect();
        let serves = |id: &NodeId| self.nodes.get(id).is_some_and(|node| node.role == Role::Server);
        let first = there.iter().copied().find(serves).or_else(|| there.first().copied());
        first.filter(|_| there.len() > voters.len() / 2)
    }
}

fn majority_th(set: &BTreeSet<NodeId>, at: impl Fn(NodeId) -> BootTime) -> BootTime {
    let mut times: Vec<BootTime> = set.iter().map(|n| at(*n)).collect();
    times.sort_unstable_by(|a, b| b.cmp(a));
    times.get(set.len() / 2).copied().unwrap_or_default()
}
