//! The elector: grants leases, enforces fences and reports expiry.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::timing::{Timing, wait};
use super::{Grant, Renewal};
use crate::id::{EntryId, Epoch, Generation, Incarnation, Leadership, NodeId, Seq};
use crate::restart::{self, Inherited, Restart, Restarts};
use crate::time::{BootTime, Span};

/// Runs of one daemon that are remembered as superseded. [`Elector::check_run`] refuses all earlier runs of a store; this
/// list is for copies of a store, whose runs have the same number.
const SUPERSEDED: usize = 4;

/// Grants leases and reports their expiry (docs/protocol.md, L1, L2, L4). One thread owns it, so no report can come
/// between checking, recording and answering a renewal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Elector {
    me: NodeId,
    generation: Generation,
    timing: Timing,
    /// The planned restarts in the applied state, which allow longer leases than the profile.
    restarts: Restarts,
    nodes: BTreeMap<NodeId, Known>,
    /// The highest run number that was heard of each node's store.
    runs: BTreeMap<NodeId, u64>,
    /// Until this time any node, known or not, may hold a lease that this elector granted before it restarted.
    inherited: BootTime,
    /// The same for longer ones, per planned restart that may have allowed them.
    inherited_longer: Vec<(NodeId, Restart, BootTime)>,
    /// Longer leases are granted only after this log index has been applied.
    settled: u64,
    /// Fences of entries that are in the durable log and not applied, by index.
    log: BTreeMap<u64, (EntryId, Vec<(NodeId, Epoch)>)>,
    applied: AppliedFences,
    /// Highest fence per node over `log` and `applied`.
    fence: BTreeMap<NodeId, Epoch>,
    newest: Epoch,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Known {
    heard: Heard,
    seq: Seq,
    superseded: VecDeque<Incarnation>,
    /// Newest renewal of this incarnation that was granted.
    granted: Option<Seq>,
    /// When all leases granted so far have expired on the slowest clock.
    busy_until: BootTime,
    #[cfg(feature = "planted")]
    passed: bool,
}

/// What the applied state (or a snapshot) says about fences.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct AppliedFences {
    /// Index of the last applied entry.
    pub index: u64,
    /// Highest target epoch of an applied Move or Seal against each node.
    pub fences: BTreeMap<NodeId, Epoch>,
    /// Moves and Seals whose evidence is still open: (entry, node).
    pub open: BTreeSet<(EntryId, NodeId)>,
}

/// The newest renewal received from a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Heard {
    /// Receipt of its newest renewal, granted or not.
    pub at: BootTime,
    /// Epoch it reported.
    pub applied: Epoch,
    /// Run that reported it.
    pub incarnation: Incarnation,
    /// Whether it said that it holds a lease.
    pub leased: bool,
    /// Length of the lease that it asked for.
    pub lease: Span,
}

impl Heard {
    fn by(renewal: &Renewal, at: BootTime) -> Self {
        let Renewal { applied, incarnation, leased, lease, .. } = *renewal;
        Self { at, applied, incarnation, leased, lease }
    }
}

/// A leader's request: when do the leases expire that `node` got before the fence of `entry`?
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ask {
    /// The Move (or Seal).
    pub entry: EntryId,
    /// The node that it fences.
    pub node: NodeId,
    /// The leadership that asks; it alone may use the answer.
    pub leadership: Leadership,
}

/// Answer to an [`Ask`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Expiry {
    /// The leases expire this long after the answer is received.
    Remaining(Span),
    /// This elector does not hold the fence of exactly that entry: it may still grant.
    NotFenced,
}

/// Why a renewal is not answered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, thiserror::Error)]
pub enum Refused {
    /// It is of another generation.
    #[error("renewal of another generation")]
    Generation,
    /// A later run of that daemon was heard.
    #[error("renewal of a run of the daemon that has been superseded")]
    Superseded,
    /// A newer renewal was heard.
    #[error("renewal older than one already heard")]
    Outdated,
    /// The node lost buckets at `fence` and its filter does not know it yet.
    #[error("renewal below the fence at epoch {fence}")]
    Fenced {
        /// The lowest epoch that is granted.
        fence: Epoch,
    },
}

impl Elector {
    /// Starts an elector. Its previous run may just have granted any node a lease of length `bound`, and longer leases
    /// for planned restarts. Derive both from the local state *and log* ([`crate::state::ClusterState::lease_bound`],
    /// [`crate::command::Command::lease`], [`Inherited::follow`]). Pass the fences of unapplied entries to
    /// [`Elector::appended`] before the first renewal.
    #[must_use]
    pub fn start(
        me: NodeId,
        generation: Generation,
        timing: Timing,
        applied: AppliedFences,
        bound: Span,
        longer: &Inherited,
        now: BootTime,
    ) -> Self {
        let inherited =
            if planted!(NoGrantReset) { BootTime(0) } else { now + wait(bound.max(timing.lease)) };
        let possible = longer.restarts.iter().filter(|_| !planted!(RestartForgotten));
        let inherited_longer = possible.map(|(id, r)| (*id, *r, now + wait(r.lease))).collect();
        let mut elector = Self {
            me,
            generation,
            timing,
            restarts: Restarts::new(),
            nodes: BTreeMap::new(),
            runs: BTreeMap::new(),
            inherited,
            inherited_longer,
            settled: longer.settled,
            log: BTreeMap::new(),
            applied,
            fence: BTreeMap::new(),
            newest: Epoch(0),
        };
        elector.recompute();
        elector
    }

    /// Grants only in `generation` from now on. Earlier grants remain outstanding.
    pub fn set_generation(&mut self, generation: Generation) {
        self.generation = generation;
    }

    /// Takes the timing of a newly applied profile; earlier grants keep their length.
    pub fn set_timing(&mut self, timing: Timing) {
        self.timing = timing;
    }

    /// Updates the planned restarts from the applied state. When a restart is forgotten, its longer leases have been
    /// shortened or have expired. No lease then exceeds `bound` ([`crate::state::ClusterState::lease_bound`]), or what
    /// the remaining restarts allow.
    pub fn set_restarts(&mut self, restarts: Restarts, bound: Span, now: BootTime) {
        let before = core::mem::replace(&mut self.restarts, restarts);
        let (restarts, index) = (&self.restarts, self.applied.index);
        // A restart from the log may not be applied yet, or may have been refused because another was open. So none
        // counts as forgotten while the state has any restart of that node.
        let forgotten = |node: &NodeId, r: &Restart| {
            let named =
                restarts.get(node).is_some_and(|now| now.entry == r.entry || !planted!(RefusedRestart));
            r.entry.index <= index && !named
        };
        for (node, restart, until) in &mut self.inherited_longer {
            if forgotten(node, restart) {
                *until = (*until).min(now + wait(bound));
            }
        }
        let ends = before.iter().any(|(node, restart)| forgotten(node, restart));
        for (node, known) in self.nodes.iter_mut().filter(|_| ends) {
            let left = restart::outstanding(restarts, *node).unwrap_or_default();
            known.busy_until = known.busy_until.min(now + wait(bound.max(left)));
        }
    }

    /// The length of the lease to grant for `renewal`.
    fn length(&self, renewal: &Renewal) -> Span {
        let ordinary = self.timing.lease;
        let allowed = restart::allowed(&self.restarts, renewal.node).filter(|_| self.is_settled());
        let allowed = allowed.unwrap_or(ordinary).max(ordinary);
        renewal.lease.min(allowed).max(ordinary)
    }

    fn is_settled(&self) -> bool {
        self.applied.index >= self.settled || planted!(LongerBeforeSettled)
    }

    /// Refuses a renewal if a later run of its sender has been heard. `run` is the [`crate::run::Run::number`] that came with
    /// it. Call this before anything else uses the datagram: incarnations are random, so [`Elector::renewal`] takes any
    /// unknown one for the newest, and a replayed one would supersede the present run.
    ///
    /// # Errors
    /// [`Refused`]: treat the datagram as lost.
    pub fn check_run(&mut self, renewal: &Renewal, run: u64) -> Result<(), Refused> {
        // A recovery may continue from an older copy of a store, so numbers of another generation do not count.
        if renewal.generation != self.generation {
            return Err(Refused::Generation);
        }
        let newest = self.runs.entry(renewal.node).or_default();
        if run < *newest {
            return Err(Refused::Superseded);
        }
        *newest = run;
        Ok(())
    }

    /// Checks, stamps and answers a renewal in one step.
    ///
    /// # Errors
    /// [`Refused`]: nothing is sent, the node's lease lapses unless a later renewal is answered.
    pub fn renewal(&mut self, renewal: &Renewal, now: BootTime) -> Result<Grant, Refused> {
        if renewal.generation != self.generation && !planted!(OldGeneration) {
            return Err(Refused::Generation);
        }
        let fence = self.fence(renewal.node);
        let lease = self.length(renewal);
        self.newest = self.newest.max(renewal.applied);
        let epoch = self.newest;
        let known = self.hear(renewal, now)?;
        if !known.passes(renewal.applied >= fence) {
            return Err(Refused::Fenced { fence });
        }
        known.stamp(renewal.seq, now + wait(lease));
        Ok(Grant {
            generation: renewal.generation,
            elector: self.me,
            node: renewal.node,
            incarnation: renewal.incarnation,
            seq: renewal.seq,
            lease,
            epoch,
        })
    }

    /// Records the fences ([`crate::command::Command::fences`]) of an entry that is durable in the local log. Call it
    /// before the entry is acknowledged to the leader.
    pub fn appended(&mut self, entry: EntryId, fences: &[(NodeId, Epoch)]) {
        if entry.index > self.applied.index && !fences.is_empty() {
            self.log.insert(entry.index, (entry, fences.to_vec()));
            self.recompute();
        }
    }

    /// The local log was truncated after index `after`.
    pub fn truncated(&mut self, after: u64) {
        self.log.retain(|index, _| *index <= after);
        self.recompute();
    }

    /// The local state has reached `applied` ([`crate::state::ClusterState::applied_fences`]), by an entry or a
    /// snapshot. Its fences replace those of the log up to that index, which may now be purged. An older state is
    /// ignored, because the fences between the two states would be lost.
    pub fn applied(&mut self, applied: AppliedFences) {
        if applied.index < self.applied.index {
            return;
        }
        self.log.retain(|index, _| *index > applied.index);
        self.applied = applied;
        self.recompute();
    }

    /// Answers a leader's question about exactly one entry.
    #[must_use]
    pub fn expiry(&self, ask: &Ask, now: BootTime) -> Expiry {
        if !self.holds(ask.entry, ask.node) {
            return Expiry::NotFenced;
        }
        let granted = self.nodes.get(&ask.node).map_or(BootTime(0), |k| k.busy_until);
        let longer = self.inherited_longer.iter().filter(|(id, r, _)| r.everybody || *id == ask.node);
        let inherited = longer.map(|(_, _, until)| *until).fold(self.inherited, BootTime::max);
        Expiry::Remaining(granted.max(inherited).since(now))
    }

    /// When `node` was last heard since the start.
    #[must_use]
    pub fn heard(&self, node: NodeId) -> Option<Heard> {
        self.nodes.get(&node).map(|k| k.heard)
    }

    /// Whether `renewal` is a new sign of life: neither a copy of the newest one that was heard, nor older than it.
    #[must_use]
    pub fn is_news(&self, renewal: &Renewal) -> bool {
        self.nodes.get(&renewal.node).is_none_or(|known| known.compare(renewal) == Ok(Ordering::Greater))
    }

    /// The newest renewal of every node since this elector started.
    #[must_use]
    pub fn all_heard(&self) -> BTreeMap<NodeId, Heard> {
        self.nodes.iter().map(|(n, k)| (*n, k.heard)).collect()
    }

    /// Lowest epoch with which `node` is granted a lease.
    #[must_use]
    pub fn fence(&self, node: NodeId) -> Epoch {
        self.fence.get(&node).copied().unwrap_or_default()
    }

    fn holds(&self, entry: EntryId, node: NodeId) -> bool {
        if planted!(EvidenceByEpoch) {
            return self.fence(node) > Epoch(0);
        }
        let in_log = |(id, fences): &(EntryId, Vec<(NodeId, Epoch)>)| {
            *id == entry && fences.iter().any(|(fenced, _)| *fenced == node)
        };
        self.log.get(&entry.index).is_some_and(in_log) || self.applied.open.contains(&(entry, node))
    }

    fn hear(&mut self, renewal: &Renewal, now: BootTime) -> Result<&mut Known, Refused> {
        let known = self.nodes.entry(renewal.node).or_insert_with(|| Known::new(renewal, now));
        known.hear(renewal, now)?;
        Ok(known)
    }

    fn recompute(&mut self) {
        self.fence = self.applied.fences.clone();
        for (node, epoch) in self.log.values().flat_map(|(_, fences)| fences) {
            let fence = self.fence.entry(*node).or_default();
            *fence = (*fence).max(*epoch);
        }
    }
}

impl Known {
    fn new(renewal: &Renewal, now: BootTime) -> Self {
        Self {
            heard: Heard::by(renewal, now),
            seq: renewal.seq,
            superseded: VecDeque::new(),
            granted: None,
            busy_until: BootTime(0),
            #[cfg(feature = "planted")]
            passed: false,
        }
    }

    /// Compares `renewal` with the newest one received. Any renewal of a later run is newer.
    fn compare(&self, renewal: &Renewal) -> Result<Ordering, Refused> {
        if self.superseded.contains(&renewal.incarnation) {
            return Err(Refused::Superseded);
        }
        let same_run = renewal.incarnation == self.heard.incarnation;
        Ok(if same_run { renewal.seq.cmp(&self.seq) } else { Ordering::Greater })
    }

    /// A duplicate of the newest renewal, from another network, is accepted but is not a new sign of life.
    fn hear(&mut self, renewal: &Renewal, now: BootTime) -> Result<(), Refused> {
        match self.compare(renewal)? {
            Ordering::Less => return Err(Refused::Outdated),
            Ordering::Equal => return Ok(()),
            Ordering::Greater => {}
        }
        if renewal.incarnation != self.heard.incarnation {
            self.supersede(renewal);
        }
        self.seq = renewal.seq;
        self.heard = Heard::by(renewal, now);
        Ok(())
    }

    fn supersede(&mut self, renewal: &Renewal) {
        if self.superseded.len() == SUPERSEDED {
            self.superseded.pop_front();
        }
        self.superseded.push_back(self.heard.incarnation);
        self.heard.incarnation = renewal.incarnation;
        self.granted = None;
    }

    #[cfg(not(feature = "planted"))]
    #[allow(clippy::unused_self, reason = "the planted build remembers the check before")]
    fn passes(&mut self, passed: bool) -> bool {
        passed
    }

    #[cfg(feature = "planted")]
    fn passes(&mut self, passed: bool) -> bool {
        let before = core::mem::replace(&mut self.passed, passed);
        passed || (before && planted!(CheckApartFromStamp))
    }

    /// A duplicate of a granted renewal extends nothing, because its lease counts from the same send time.
    fn stamp(&mut self, seq: Seq, until: BootTime) {
        if self.granted < Some(seq) {
            self.granted = Some(seq);
            self.busy_until = self.busy_until.max(until);
        }
    }
}
