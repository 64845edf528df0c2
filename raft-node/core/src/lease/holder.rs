//! The holder: renews this node's lease and computes its deadline.

use std::collections::{BTreeMap, VecDeque};

use super::{Grant, Renewal, Timing};
use crate::electors::Electors;
use crate::id::{Epoch, Generation, Incarnation, NodeId, Seq};
use crate::time::{BootTime, Span};

/// Renewals whose answers are still of use. A lease spans at most eight renewals; every applied epoch adds one.
const REMEMBERED: usize = 64;

/// Renews the lease of one node and knows its deadline (docs/protocol.md, L3).
///
/// The deadline starts at 0, so a rebooted node accepts nothing until a majority has granted a lease. Only
/// [`Holder::set_electors`] and [`Holder::set_lease`] move it back; the filter enforces its expiry. A restarted daemon
/// adopts the deadline that it finds in the filter ([`Holder::inherit`]).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Holder {
    me: NodeId,
    incarnation: Incarnation,
    generation: Generation,
    electors: Electors,
    timing: Timing,
    /// Length of the leases that it asks for: the profile's, or a longer one (L8).
    lease: Span,
    applied: Epoch,
    /// The number of the last renewal sent.
    seq: Seq,
    sent: VecDeque<(Seq, BootTime)>,
    /// Per elector the end of the newest lease it granted.
    granted: BTreeMap<NodeId, BootTime>,
    next: BootTime,
    deadline: BootTime,
}

impl Holder {
    /// A holder without a lease. `applied` is the epoch that the filter works with.
    #[must_use]
    pub fn new(
        me: NodeId,
        incarnation: Incarnation,
        generation: Generation,
        electors: Electors,
        timing: Timing,
        applied: Epoch,
    ) -> Self {
        Self {
            me,
            incarnation,
            generation,
            electors,
            timing,
            lease: timing.lease,
            applied,
            seq: Seq(0),
            sent: VecDeque::new(),
            granted: BTreeMap::new(),
            next: BootTime(0),
            deadline: BootTime(0),
        }
    }

    /// When [`Holder::renew`] is due. A time in the past means immediately.
    #[must_use]
    pub fn next_renewal(&self) -> BootTime {
        self.next
    }

    /// Until when this node may accept; 0 = closed.
    #[must_use]
    pub fn deadline(&self) -> BootTime {
        self.deadline
    }

    /// The recipients of renewals.
    #[must_use]
    pub fn electors(&self) -> &Electors {
        &self.electors
    }

    /// The epoch that is reported.
    #[must_use]
    pub fn reported(&self) -> Epoch {
        self.applied
    }

    /// The renewal to send. Read `now` before sending, because the lease counts from it.
    pub fn renew(&mut self, now: BootTime) -> Renewal {
        self.seq = Seq(self.seq.0 + 1);
        if self.sent.len() == REMEMBERED {
            self.sent.pop_front();
        }
        self.sent.push_back((self.seq, now));
        self.next = now + self.timing.renewal;
        Renewal {
            generation: self.generation,
            node: self.me,
            incarnation: self.incarnation,
            seq: self.seq,
            applied: self.applied,
            leased: now < self.deadline,
            lease: self.lease,
        }
    }

    /// Processes a grant received at `now`, and returns the deadline if it was extended. Ignores grants for another
    /// node, run or generation, and for renewals that are too old to matter.
    pub fn granted(&mut self, grant: &Grant, now: BootTime) -> Option<BootTime> {
        let sent = self.sent_at(grant)?;
        let from = if planted!(LeaseFromAnswer) { now } else { sent };
        let end = self.granted.entry(grant.elector).or_default();
        // The grant may answer an earlier request for a longer lease.
        *end = (*end).max(from + grant.lease.min(self.lease));
        let reached = self.reached();
        (reached > self.deadline).then(|| {
            self.deadline = reached;
            reached
        })
    }

    /// Renews in `generation` from now on. Grants of another generation that are still in flight will be ignored.
    pub fn set_generation(&mut self, generation: Generation) {
        if generation != self.generation {
            self.generation = generation;
            self.next = BootTime(0);
        }
    }

    /// Sets the electors of a newly applied epoch, and returns the recomputed deadline, which is never later than
    /// before. Publish it *before* [`Holder::applied`] reports that epoch (L7).
    pub fn set_electors(&mut self, electors: Electors) -> BootTime {
        if electors != self.electors {
            let all = electors.all();
            self.granted.retain(|elector, _| all.contains(elector));
            self.electors = electors;
            self.deadline = self.deadline.min(self.reached());
        }
        self.deadline
    }

    /// Sets the timing of a newly applied profile and the lease length to request. Returns the deadline, capped at that
    /// length from `now`. Publish it *before* [`Holder::applied`] reports the epoch of this change.
    pub fn set_lease(&mut self, timing: Timing, lease: Span, now: BootTime) -> BootTime {
        if (self.timing, self.lease) != (timing, lease) {
            self.next = BootTime(0);
        }
        self.timing = timing;
        self.lease = lease;
        self.cap(now);
        self.deadline
    }

    /// Adopts the `deadline` that an earlier run of the daemon left in the filter (0 for none). Returns the new
    /// deadline, capped at the requested lease length. During an elector change nothing is adopted, because majorities
    /// of both sets may not have granted that lease.
    pub fn inherit(&mut self, deadline: BootTime, now: BootTime) -> BootTime {
        if self.electors.change.is_none() {
            self.deadline = self.deadline.max(deadline);
        }
        self.cap(now);
        self.deadline
    }

    fn cap(&mut self, now: BootTime) {
        let latest = now + self.lease;
        self.granted.values_mut().for_each(|end| *end = (*end).min(latest));
        self.deadline = self.deadline.min(latest);
    }

    /// The filter has applied `epoch` and its grace period has ended. A renewal that reports it is due immediately.
    ///
    /// # Panics
    /// When `epoch` is below the one reported before: epochs only grow.
    pub fn applied(&mut self, epoch: Epoch) {
        assert!(epoch >= self.applied, "applied {epoch} after {}", self.applied);
        if epoch > self.applied {
            self.applied = epoch;
            self.next = BootTime(0);
        }
    }

    /// When the renewal that `grant` answers was sent; `None` for what is not an answer to this run.
    #[must_use]
    pub fn sent_at(&self, grant: &Grant) -> Option<BootTime> {
        let own_run = grant.incarnation == self.incarnation || planted!(NoIncarnation);
        let in_time = grant.generation == self.generation || planted!(OldGeneration);
        let ours = own_run && grant.node == self.me && in_time;
        if !ours || !self.electors.all().contains(&grant.elector) {
            return None;
        }
        self.sent.iter().find(|(seq, _)| *seq == grant.seq).map(|(_, at)| *at)
    }

    fn reached(&self) -> BootTime {
        self.electors.reached(|e| self.granted.get(&e).copied().unwrap_or_default())
    }
}
