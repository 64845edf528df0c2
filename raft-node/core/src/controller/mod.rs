//! The leader's control loop: it compares the actual state with the wanted state, and takes one step at a time.
//!
//! A controller belongs to one leadership, and remembers nothing but the replicated state. It makes every decision from the
//! state and the observations, so a lost effect only costs time.

mod changes;
pub mod evidence;
mod members;
mod mirrors;
mod presence;
mod restarts;
mod standby;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use crate::assignment::{Group, groups};
use crate::code::EventCode;
use crate::command::Command;
use crate::id::{EntryId, Epoch, Leadership, NodeId};
use crate::lease::{Ask, Heard, Timing};
use crate::model::{BucketSet, ModuleName, Pending};
use crate::reach::Reach;
use crate::state::ClusterState;
use crate::time::{BootTime, Span};
use crate::{Fact, fact};
use evidence::Reports;
use presence::Presence;
use view::View;

/// The default drain timeout. Most connections end within a minute and a few more soon after. The rest may stay open
/// indefinitely.
pub const DRAIN: Span = Span::seconds(300);

/// The leader's timeouts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Patience {
    /// How long Activate waits for request sockets of the previous owner. A client that has not answered a SYN-ACK by
    /// then has most likely gone.
    pub requests: Span,
    /// How long Settle waits for the previous owner's connections, unless the module sets its own timeout.
    pub drain: Span,
    /// How long to wait for a node that responds but does not apply new epochs.
    pub lag: Span,
    /// How long segments of unknown connections stay unanswered after the previous owner has failed, unless the module sets
    /// its own time. If only its daemon died, the connections can then continue.
    pub hold: Span,
    /// How long a voter may be unreachable before it is replaced or removed.
    pub evict: Span,
}

impl Default for Patience {
    fn default() -> Self {
        Self {
            requests: Span::millis(3_000),
            drain: DRAIN,
            lag: Span::seconds(10),
            hold: Span::millis(3_000),
            evict: Span::millis(10_000),
        }
    }
}

/// Sockets that a previous owner still has.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DrainState {
    /// The epoch that its filter had applied before the sockets were counted.
    pub epoch: Epoch,
    /// Buckets with request sockets (SYN received).
    pub requests: BucketSet,
    /// Buckets with connected UDP sockets, as long as their datagrams still reach this node (until Activate).
    pub datagrams: BucketSet,
    /// Buckets with any other socket.
    pub established: BucketSet,
    /// The total number of sockets.
    pub sockets: u64,
    /// When the report arrived.
    pub at: BootTime,
}

/// This node's observations of the other nodes. All times are on its own clock.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Observed {
    /// The newest renewal of each node, from the elector of this node.
    pub heard: BTreeMap<NodeId, Heard>,
    /// Voters of the effective Raft membership (the last in this node's log, committed or not); while it is joint,
    /// those of both sets.
    pub voters: BTreeSet<NodeId>,
    /// Its learners.
    pub learners: BTreeSet<NodeId>,
    /// Learners and voters whose log is close to the leader's.
    pub caught_up: BTreeSet<NodeId>,
    /// The last entry applied to the accompanying state.
    pub last_applied: EntryId,
    /// The newest report of each previous owner.
    pub drains: BTreeMap<(NodeId, ModuleName), DrainState>,
    /// The nodes that each node reaches, as reported with its newest renewal. Older versions do not report it.
    pub reach: BTreeMap<NodeId, Reach>,
}

/// Why the controller is called.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Input {
    /// Time passed, or state or observations changed.
    Tick,
    /// An elector answered [`Effect::AskExpiry`].
    Expiry {
        /// The node that answered.
        elector: NodeId,
        /// The question.
        ask: Ask,
        /// The time at which the answer arrived, plus the remaining time that it reported.
        expires_at: BootTime,
    },
    /// An elector does not hold the fence, or did not answer.
    ExpiryUnknown {
        /// The node that was asked.
        elector: NodeId,
        /// The question.
        ask: Ask,
    },
    /// The proposal was applied; the state given with this input shows it.
    ProposalDone,
    /// The proposal was refused by `apply`, or will never reach the log. A proposal with an unknown outcome stays in
    /// flight, at most until the leadership ends.
    ProposalFailed,
    /// [`Effect::SetVoters`] has succeeded or failed.
    VotersDone,
}

/// An action for the driver. Any effect may fail; the controller repeats it if it is still needed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Effect {
    /// Append a command; answer with [`Input::ProposalDone`] or [`Input::ProposalFailed`].
    Propose(Command),
    /// Ask an elector (this node too may be one); answer with [`Input::Expiry`] or [`Input::ExpiryUnknown`].
    AskExpiry {
        /// The node.
        elector: NodeId,
        /// The request.
        ask: Ask,
    },
    /// Change Raft's voters; answer with [`Input::VotersDone`] on success and on failure.
    SetVoters(BTreeSet<NodeId>),
    /// Let a member follow the log.
    AddLearner(NodeId),
    /// Remove a former member from Raft.
    RemoveFromRaft(NodeId),
    /// Transfer the leadership to another voter.
    TransferLeader(NodeId),
    /// Record an event that is not in the log.
    Notice(Notice),
}

/// Observations that explain what the leader does next.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Notice {
    /// A node has missed three renewals.
    NodeSilent {
        /// The node.
        node: NodeId,
    },
    /// An unreachable node responds again.
    NodeHeard {
        /// The node.
        node: NodeId,
    },
    /// A node keeps asking for a lease, and gets none.
    NodeIdle {
        /// The node.
        node: NodeId,
    },
    /// A node has a lease again.
    NodeLeased {
        /// The node.
        node: NodeId,
    },
    /// No other node reaches its virtual IPs, or its service network is down.
    NodeUnreached {
        /// The node.
        node: NodeId,
    },
    /// Another node reaches its virtual IPs again.
    NodeReached {
        /// The node.
        node: NodeId,
    },
}

impl Notice {
    /// Stable code for scripts.
    #[must_use]
    pub const fn code(&self) -> EventCode {
        match self {
            Self::NodeSilent { .. } => EventCode::NodeSilent,
            Self::NodeHeard { .. } => EventCode::NodeHeard,
            Self::NodeIdle { .. } => EventCode::NodeIdle,
            Self::NodeLeased { .. } => EventCode::NodeLeased,
            Self::NodeUnreached { .. } => EventCode::NodeUnreached,
            Self::NodeReached { .. } => EventCode::NodeReached,
        }
    }

    /// Whether the node has stopped serving clients.
    #[must_use]
    pub const fn is_failure(&self) -> bool {
        match self {
            Self::NodeSilent { .. } | Self::NodeIdle { .. } | Self::NodeUnreached { .. } => true,
            Self::NodeHeard { .. } | Self::NodeLeased { .. } | Self::NodeReached { .. } => false,
        }
    }

    /// The node it is about.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        match self {
            Self::NodeSilent { node }
            | Self::NodeHeard { node }
            | Self::NodeIdle { node }
            | Self::NodeLeased { node }
            | Self::NodeUnreached { node }
            | Self::NodeReached { node } => *node,
        }
    }

    /// The sentence; `name` is the node's.
    #[must_use]
    pub fn text(&self, name: &str) -> Fact {
        match self {
            Self::NodeSilent { .. } => fact!("node_silent", "{name} does not respond", name),
            Self::NodeHeard { .. } => fact!("node_heard", "{name} responds again", name),
            Self::NodeIdle { .. } => {
                fact!("node_idle", "{name} responds, but has no lease and accepts no clients", name)
            }
            Self::NodeLeased { .. } => fact!("node_leased", "{name} has a lease again", name),
            Self::NodeUnreached { .. } => {
                fact!(
                    "node_unreached",
                    "clients cannot reach {name}: no other server gets an answer from it",
                    name
                )
            }
            Self::NodeReached { .. } => fact!("node_reached", "clients can reach {name} again", name),
        }
    }
}

/// Data derived from the state, computed once per epoch.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
struct Digest {
    epoch: Epoch,
    groups: BTreeMap<ModuleName, Vec<Group>>,
    pending: BTreeSet<Pending>,
}

/// The leader's logic for one leadership.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Controller {
    me: NodeId,
    leadership: Leadership,
    patience: Patience,
    presence: Presence,
    reports: Reports,
    in_flight: bool,
    /// The earliest time for a retry after a failed proposal.
    retry_at: BootTime,
    /// When each open epoch was first seen; timers count from it.
    first_seen: BTreeMap<Epoch, BootTime>,
    /// Per finished restart, keyed by its Begin entry: since when a majority of the electors grants normal leases
    /// again.
    ordinary_since: BTreeMap<EntryId, BootTime>,
    /// When each leaving node was first seen without a route to announce.
    withdrawn_at: BTreeMap<NodeId, BootTime>,
    digest: Digest,
    mirrors: mirrors::Needs,
    standbys: BTreeMap<ModuleName, standby::Timers>,
    /// When buckets of a change were last settled while others were still draining.
    settled_part: BootTime,
    /// When buckets of a change were activated while others still waited.
    activated_part: BootTime,
    /// The inputs of the last plan that changed nothing.
    at_rest: Option<changes::PlanKey>,
    /// Last request for a change of Raft's membership.
    raft_asked: Option<BootTime>,
    voters_in_flight: bool,
    /// Since when no majority of the electors responds.
    deaf_since: Option<BootTime>,
    /// The last time at which that was so.
    deaf_until: BootTime,
    /// The node that was last offered the leadership.
    offered: Option<NodeId>,
    next: BootTime,
}

impl Controller {
    /// A controller for a leadership that began at `now`.
    #[must_use]
    pub fn new(me: NodeId, leadership: Leadership, now: BootTime) -> Self {
        Self::with_patience(me, leadership, now, Patience::default())
    }

    /// A controller with custom timeouts.
    #[must_use]
    pub fn with_patience(me: NodeId, leadership: Leadership, now: BootTime, patience: Patience) -> Self {
        Self {
            me,
            leadership,
            patience,
            presence: Presence::new(now),
            reports: Reports::new(leadership),
            in_flight: false,
            retry_at: BootTime(0),
            first_seen: BTreeMap::new(),
            ordinary_since: BTreeMap::new(),
            withdrawn_at: BTreeMap::new(),
            digest: Digest::default(),
            mirrors: mirrors::Needs::new(),
            standbys: BTreeMap::new(),
            settled_part: now,
            activated_part: now,
            at_rest: None,
            raft_asked: None,
            voters_in_flight: false,
            deaf_since: None,
            deaf_until: BootTime(0),
            offered: None,
            next: now,
        }
    }

    /// Declares that this node's elector has run continuously since `since`. Renewals missed before this leadership
    /// then count, which speeds up a leader failover.
    #[must_use]
    pub fn having_listened_since(mut self, since: BootTime) -> Self {
        self.presence.listened_since(since);
        self
    }

    /// Whether `node` can serve clients, as far as this leader sees: its renewals come, and it holds a lease.
    #[must_use]
    pub fn serves(&self, node: NodeId) -> bool {
        self.presence.serves(node)
    }

    /// The leadership it belongs to.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.leadership
    }

    /// When to call [`Controller::step`] at the latest, with [`Input::Tick`] if nothing else happened.
    #[must_use]
    pub fn wake_at(&self) -> Option<BootTime> {
        Some(self.next)
    }

    /// Takes an input and decides. At most one command is in flight at a time.
    pub fn step(
        &mut self,
        now: BootTime,
        state: &ClusterState,
        observed: &Observed,
        input: Input,
    ) -> Vec<Effect> {
        let timing = Timing::of(state.profile);
        self.take(now, input, &timing);
        if !state.is_founded() {
            self.next = now + timing.renewal;
            return Vec::new();
        }
        let notices = self.presence.update(now, state, observed, &timing);
        self.refresh(now, state);
        self.follow_restarts(now, state, observed);
        self.follow_withdrawals(now, state);
        let deaf = !View::new(self, now, state, observed, &timing).hears_majority();
        self.deaf_since = deaf.then(|| self.deaf_since.unwrap_or(now));
        if deaf {
            self.deaf_until = now;
        }
        self.mirrors = View::new(self, now, state, observed, &timing).mirror_needs();
        self.standbys = View::new(self, now, state, observed, &timing).standby_timers();
        let mut effects: Vec<Effect> = notices.into_iter().map(Effect::Notice).collect();
        effects.extend(self.ask(now, state, observed, &timing));
        effects.extend(self.change_raft(now, state, observed, &timing));
        if let Some(command) = self.decide(now, state, observed, &timing) {
            self.in_flight = true;
            effects.push(Effect::Propose(command));
        }
        self.next = self.wake(now, state, observed, &timing);
        effects
    }

    fn take(&mut self, now: BootTime, input: Input, timing: &Timing) {
        match input {
            Input::Tick => {}
            Input::Expiry { elector, ask, expires_at } => self.reports.take(elector, ask, expires_at),
            Input::ExpiryUnknown { elector, ask } => self.reports.unknown(elector, ask, now + timing.renewal),
            Input::ProposalDone => self.in_flight = false,
            Input::VotersDone => self.voters_in_flight = false,
            Input::ProposalFailed => {
                self.in_flight = false;
                self.retry_at = now + timing.renewal;
            }
        }
    }

    fn refresh(&mut self, now: BootTime, state: &ClusterState) {
        if self.digest.epoch != state.epoch {
            let groups =
                state.modules.iter().map(|(name, m)| (name.clone(), groups(&m.assignment))).collect();
            self.digest = Digest { epoch: state.epoch, groups, pending: state.pending() };
            self.reports.retain(&self.digest.pending);
        }
        let changed = self.digest.groups.values().flatten().map(|g| g.state.changed);
        let open: BTreeSet<Epoch> = changed.chain(self.digest.pending.iter().map(|p| p.epoch)).collect();
        self.first_seen.retain(|epoch, _| open.contains(epoch));
        for epoch in open {
            self.first_seen.entry(epoch).or_insert(now);
        }
    }

    /// Requests expiry reports for nodes that are unreachable, or overdue in releasing their buckets.
    fn ask(
        &mut self,
        now: BootTime,
        state: &ClusterState,
        observed: &Observed,
        timing: &Timing,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        for p in &self.digest.pending {
            let overdue = self.first_seen.get(&p.epoch).is_some_and(|at| now.since(*at) >= timing.silence());
            let released = observed.heard.get(&p.node).is_some_and(|h| h.applied >= p.epoch);
            if !released && (overdue || self.presence.is_silent(p.node)) {
                effects.extend(self.reports.ask(p, &state.electors, now, timing.renewal));
            }
        }
        effects
    }

    /// The most urgent step: first the assignment of clients, then everything else.
    fn decide(
        &mut self,
        now: BootTime,
        state: &ClusterState,
        observed: &Observed,
        timing: &Timing,
    ) -> Option<Command> {
        if self.in_flight || now < self.retry_at {
            return None;
        }
        let view = View::new(self, now, state, observed, timing);
        let whole = |body| (body, false);
        let urgent = view
            .move_now()
            .map(whole)
            .or_else(|| view.activate())
            .or_else(|| view.cancel().map(whole))
            .or_else(|| view.move_prepared().map(whole))
            .or_else(|| view.change_standby().map(whole))
            .or_else(|| view.change_electors().map(whole))
            .or_else(|| view.remove_node().map(whole))
            .or_else(|| view.end_restart().map(whole))
            .or_else(|| view.forget_restart().map(whole));
        if let Some((body, part)) = urgent {
            if part {
                self.activated_part = now;
            }
            return Some(Command::at(state.epoch, body));
        }
        if let Some(command) = view.change_mirror() {
            return Some(command);
        }
        if let Some((body, part)) = view.settle() {
            if part {
                self.settled_part = now;
            }
            return Some(Command::at(state.epoch, body));
        }
        let (body, at_rest) = view.prepare();
        self.at_rest = at_rest;
        body.map(|body| Command::at(state.epoch, body))
    }

    fn wake(&self, now: BootTime, state: &ClusterState, observed: &Observed, timing: &Timing) -> BootTime {
        let hold = View::new(self, now, state, observed, timing).next_end_of_hold();
        let handover = mirrors::next_due(&self.mirrors, now);
        let next = [self.presence.next(now, observed, timing), self.reports.next(now), hold, handover];
        next.into_iter().flatten().fold(now + timing.renewal, BootTime::min)
    }
}
