//! The leader's failure detector: missed renewals, missing leases, lag, reachability and flap damping.

use std::collections::{BTreeMap, BTreeSet};

use super::{Notice, Observed};
use crate::id::{Epoch, NodeId};
use crate::lease::{Timing, timing};
use crate::model::Membership;
use crate::reach::{self, Reach, Reachability};
use crate::service::Standings;
use crate::state::ClusterState;
use crate::time::{BootTime, Span};

/// Renewals for which a node must be healthy before it gets buckets (fast: 500 ms). The end of the wait is rounded up
/// to a multiple of this, so that nodes that join together cause one change.
const DAMPING_RENEWALS: u64 = 20;
/// A flapping node waits up to 2^6 = 64 times as long (fast: 32 s).
const FLAPS_MAX: u32 = 6;
/// Damping periods without a failure after which a node's flap count is reset.
const FORGIVEN_AFTER: u64 = 128;
/// Renewals within which a node must catch up with an epoch (fast: 250 ms) to count as current.
const LAG_RENEWALS: u64 = 10;

/// Renewals for which a node may be without a lease (fast: 150 ms). This is twice the failure timeout, because the
/// cause may be a failure of the electors, which takes one timeout to detect.
const UNLEASED_RENEWALS: u64 = 2 * timing::SILENT_RENEWALS;

/// Renewals within which a server reports that it no longer reaches another, even if it is delayed (fast: 250 ms).
const NOTICED_RENEWALS: u64 = 10;
/// The same after a loss of carrier, which is reported at once. Others need three probes and a renewal (fast: 125 ms).
const DOWN_RENEWALS: u64 = 5;

/// What the leader believes about each node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Presence {
    started: BootTime,
    /// The start of continuous observation. Before it, this node did not lead or this process was paused.
    awake_since: BootTime,
    /// The same for nodes that are silent already. It ignores the short pauses that only the profile `instant` notices, because
    /// each of them would restart the timeouts of a dead node.
    running_since: BootTime,
    /// The failure timeout at the last update.
    timeout: Span,
    /// Until when a lease of a slower profile may last, if this leader saw the profile change.
    slower_until: BootTime,
    last: BootTime,
    /// Whether `update` has run before.
    looked: bool,
    nodes: BTreeMap<NodeId, Seen>,
    /// The reachability reports of the nodes that respond.
    said: BTreeMap<NodeId, Reach>,
    /// The nodes that were reported as not responding. By name, because a server may return under a new id.
    reported: BTreeSet<String>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Seen {
    silent_since: Option<BootTime>,
    /// Since when its renewals report that it has no lease.
    unleased_since: Option<BootTime>,
    /// The missing lease has been reported.
    idle: bool,
    /// Whether clients reach it, and since when.
    reach: (Reachability, BootTime),
    /// It has been reported as unreachable for clients.
    unreached: bool,
    /// It has been reachable at least once.
    proven: bool,
    /// The epoch it has to reach next, and since when.
    target: (Epoch, BootTime),
    current: bool,
    /// Since when it is healthy and up to date.
    since: BootTime,
    eligible_at: BootTime,
    flaps: u32,
}

impl Presence {
    pub(super) fn new(now: BootTime) -> Self {
        Self {
            started: now,
            awake_since: now,
            running_since: now,
            timeout: Span::ZERO,
            slower_until: now,
            last: now,
            looked: false,
            nodes: BTreeMap::new(),
            said: BTreeMap::new(),
            reported: BTreeSet::new(),
        }
    }

    /// Counts what was heard since `since`, before this leadership.
    pub(super) fn listened_since(&mut self, since: BootTime) {
        self.awake_since = self.awake_since.min(since);
        self.running_since = self.awake_since;
    }

    /// Processes the latest renewals. Missed renewals count only for the time in which this leader was running.
    pub(super) fn update(
        &mut self,
        now: BootTime,
        state: &ClusterState,
        observed: &Observed,
        timing: &Timing,
    ) -> Vec<Notice> {
        self.follow_clock(now, timing, state.lease_bound);
        self.nodes.retain(|id, _| state.nodes.contains_key(id));
        let served: BTreeMap<NodeId, bool> = self.nodes.iter().map(|(id, s)| (*id, s.is_there())).collect();
        let mut notices = Vec::new();
        for id in state.nodes.keys() {
            notices.extend(self.listen(*id, now, state, observed, timing));
        }
        // Without a majority no node can hold a lease, so a missing lease is not the node's fault. An elector grants
        // nothing while its daemon restarts.
        let granted = state.electors.majority(|e| !self.is_silent(e) && state.restarting(e).is_none());
        let (damping, patience) = (self.damping(timing), unleased(timing));
        let heard = observed.reach.iter().filter(|(id, _)| !self.is_silent(**id));
        self.said = heard.map(|(id, reach)| (*id, reach.clone())).collect();
        for (id, seen) in &mut self.nodes {
            if granted {
                let leased = observed.heard.get(id).is_none_or(|h| h.leased);
                notices.extend(seen.watch_lease(*id, now, leased, patience));
            } else if !seen.idle {
                seen.unleased_since = None;
            }
            // A node that does not renew is already reported as failed.
            let reach = if seen.silent_since.is_some() {
                Reachability::Unknown
            } else {
                reach::judge(*id, &self.said)
            };
            notices.extend(seen.watch_reach(*id, now, reach));
            // An announced departure does not count as a flap.
            let unannounced = state.nodes[id].membership == Membership::Member;
            let serves = seen.is_there();
            match (served.get(id).copied().unwrap_or(serves), serves) {
                (true, false) => seen.flaps = (seen.flaps + u32::from(unannounced)).min(FLAPS_MAX),
                (false, true) => seen.is_back(now, damping),
                (true, true) | (false, false) => {}
            }
        }
        self.looked = true;
        notices
    }

    fn follow_clock(&mut self, now: BootTime, timing: &Timing, lease_bound: Span) {
        let pause = now.since(std::mem::replace(&mut self.last, now));
        if pause >= timing.silence() {
            self.awake_since = self.awake_since.max(now);
        }
        if pause >= Span(timing.beat().0 * timing::SILENT_RENEWALS) {
            self.running_since = now;
        }
        // The nodes renew at the interval of the slower profile until they have applied the faster one.
        let before = std::mem::replace(&mut self.timeout, timing.silence());
        if before > self.timeout {
            self.awake_since = self.awake_since.max(now + before);
            self.slower_until = now + before + timing::wait(lease_bound);
        }
    }

    pub(super) fn slower_until(&self) -> BootTime {
        self.slower_until
    }

    fn damping(&self, timing: &Timing) -> Damping {
        Damping { started: self.started, span: Span(timing.beat().0 * DAMPING_RENEWALS) }
    }

    fn listen(
        &mut self,
        id: NodeId,
        now: BootTime,
        state: &ClusterState,
        observed: &Observed,
        timing: &Timing,
    ) -> Option<Notice> {
        let was_silent = self.nodes.get(&id).is_some_and(|s| s.silent_since.is_some());
        let since = if was_silent { self.quiet_since(id, observed) } else { self.last_heard(id, observed) };
        let missed = now.since(since) >= silence(state, id, timing);
        let heard = observed.heard.get(&id);
        let damping = self.damping(timing);
        // A node that appears after the first update has just joined.
        let joined = self.looked && heard.is_none();
        let seen = self.nodes.entry(id);
        let seen = seen.or_insert_with(|| Seen::new(now, state.epoch, owns(state, id), joined));
        seen.follow(heard.map(|h| h.applied), now, state.epoch, Span(timing.beat().0 * LAG_RENEWALS));
        seen.damp(now, damping);
        let awaited = heard.is_none() && seen.silent_since.is_some();
        let notice = seen.listen(id, now, missed || awaited)?;
        let is_news = if notice.is_failure() {
            // The founder of a cluster leads before it sends its first renewal.
            let is_starting = heard.is_none() && state.nodes.len() == 1;
            self.reported.extend((!is_starting).then(|| state.name_of(id)));
            !is_starting
        } else {
            self.reported.remove(&state.name_of(id))
        };
        is_news.then_some(notice)
    }

    /// When `id` was last heard; at the earliest when this leader began to listen.
    pub(super) fn last_heard(&self, id: NodeId, observed: &Observed) -> BootTime {
        observed.heard.get(&id).map_or(self.awake_since, |h| h.at.max(self.awake_since))
    }

    /// The same for a node that is silent.
    fn quiet_since(&self, id: NodeId, observed: &Observed) -> BootTime {
        observed.heard.get(&id).map_or(self.running_since, |h| h.at.max(self.running_since))
    }

    /// When this leadership began.
    pub(super) fn started(&self) -> BootTime {
        self.started
    }

    pub(super) fn is_silent(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_none_or(|s| s.silent_since.is_some())
    }

    /// Whether `id` can serve clients: it is heard and holds a lease.
    pub(super) fn serves(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(Seen::serves)
    }

    /// Whether clients reach `id`, as far as the nodes know.
    pub(super) fn reachability(&self, id: NodeId) -> Reachability {
        self.nodes.get(&id).map_or(Reachability::Unknown, |s| s.reach.0)
    }

    /// What `id` says about its own clients. A silent node and an older version say nothing.
    pub(super) fn standings(&self, id: NodeId) -> Standings {
        self.said.get(&id).map(|reach| reach.standings).unwrap_or_default()
    }

    /// Whether any node has reached `id` during this leadership.
    pub(super) fn is_proven(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|s| s.proven)
    }

    /// Whether the clients of the unreachable node `lost` would reach `id`. Without a report from a third node, that of
    /// `lost` decides: it reaches `id`, or its own network is down. There must have been time to notice a wider outage.
    pub(super) fn is_better(&self, id: NodeId, lost: NodeId, now: BootTime, timing: &Timing) -> bool {
        let since = self.nodes.get(&lost).map_or(now, |s| s.reach.1);
        let waited = |renewals| now.since(since) >= Span(timing.beat().0 * renewals);
        let Some(word) = self.said.get(&lost) else { return false };
        match reach::judge_without(id, lost, &self.said) {
            Reachability::Reached => !word.down || waited(DOWN_RENEWALS),
            Reachability::Unreached => false,
            Reachability::Unknown | Reachability::Unproven if word.down => waited(DOWN_RENEWALS),
            Reachability::Unknown | Reachability::Unproven => {
                word.reached.contains(&id) && waited(NOTICED_RENEWALS)
            }
        }
    }

    pub(super) fn silent_for(&self, id: NodeId, now: BootTime) -> Span {
        self.nodes.get(&id).and_then(|s| s.silent_since).map_or(Span::ZERO, |since| now.since(since))
    }

    /// When a silent node has failed at the latest: when its next renewal was due, or at the end of the longer lease of a
    /// planned restart, on which its filter has kept serving.
    pub(super) fn missed_at(&self, id: NodeId, observed: &Observed, timing: &Timing) -> BootTime {
        let due = self.quiet_since(id, observed) + timing.renewal;
        let longer = observed.heard.get(&id).filter(|h| h.lease > timing.lease);
        longer.map_or(due, |h| due.max(h.at + h.lease))
    }

    /// Since when `id` has had no lease, if that counts as a failure by now.
    pub(super) fn idle_since(&self, id: NodeId) -> Option<BootTime> {
        self.nodes.get(&id).filter(|s| s.idle)?.unleased_since
    }

    /// When [`Self::reachability`] last changed.
    pub(super) fn reachability_since(&self, id: NodeId) -> Option<BootTime> {
        self.nodes.get(&id).map(|s| s.reach.1)
    }

    /// Whether `id` serves and follows the epochs.
    pub(super) fn is_current(&self, id: NodeId) -> bool {
        self.serves(id) && self.nodes.get(&id).is_some_and(|s| s.current)
    }

    /// For how long `id` has failed to reach an epoch.
    pub(super) fn lags_for(&self, id: NodeId, now: BootTime) -> Span {
        self.nodes.get(&id).map_or(Span::ZERO, |s| now.since(s.target.1))
    }

    /// Whether `id` has been there long enough to get its first buckets.
    pub(super) fn is_eligible(&self, id: NodeId, now: BootTime) -> bool {
        self.is_current(id) && self.nodes.get(&id).is_some_and(|s| now >= s.eligible_at)
    }

    /// Whether `id` is up to date, and has not failed recently.
    pub(super) fn is_steady(&self, id: NodeId) -> bool {
        self.is_current(id) && self.nodes.get(&id).is_some_and(|s| s.flaps == 0)
    }

    /// The next time at which the status of a node changes if no renewal arrives.
    pub(super) fn next(&self, now: BootTime, observed: &Observed, timing: &Timing) -> Option<BootTime> {
        let there = self.nodes.iter().filter(|(_, s)| s.silent_since.is_none());
        let silences = there.clone().map(|(id, _)| self.last_heard(*id, observed) + timing.silence());
        let idle = there.clone().filter_map(|(_, s)| Some(s.unleased_since? + unleased(timing)));
        let eligible = there.map(|(_, s)| s.eligible_at);
        let unreached = self.nodes.values().filter(|s| s.reach.0 == Reachability::Unreached);
        let unreached = unreached.flat_map(|s| {
            [DOWN_RENEWALS, NOTICED_RENEWALS].map(|renewals| s.reach.1 + Span(timing.beat().0 * renewals))
        });
        silences.chain(idle).chain(unreached).chain(eligible).filter(|at| *at > now).min()
    }
}

/// The failure timeout of `id`. During a planned restart it is the length of the longer lease, because the daemon sends
/// nothing while its filter keeps serving.
fn silence(state: &ClusterState, id: NodeId, timing: &Timing) -> Span {
    state.restarting(id).map_or(timing.silence(), |restart| restart.lease.max(timing.silence()))
}

fn unleased(timing: &Timing) -> Span {
    Span(timing.beat().0 * UNLEASED_RENEWALS)
}

/// How long a new or returning node waits for buckets.
#[derive(Clone, Copy)]
struct Damping {
    started: BootTime,
    span: Span,
}

impl Seen {
    /// A node that already owns buckets is not damped again after a leader change. A node that has just joined is not
    /// reported as failed before its first renewal.
    fn new(now: BootTime, epoch: Epoch, owner: bool, joined: bool) -> Self {
        let eligible_at = if owner { now } else { BootTime(u64::MAX) };
        Self {
            silent_since: joined.then_some(now),
            unleased_since: None,
            idle: false,
            reach: (Reachability::Unknown, now),
            unreached: false,
            proven: false,
            target: (epoch, now),
            current: owner,
            since: now,
            eligible_at,
            flaps: 0,
        }
    }

    fn serves(&self) -> bool {
        self.silent_since.is_none() && !self.idle
    }

    /// It serves, and clients reach it.
    fn is_there(&self) -> bool {
        self.serves() && self.reach.0 != Reachability::Unreached
    }

    fn watch_reach(&mut self, node: NodeId, now: BootTime, reach: Reachability) -> Option<Notice> {
        self.proven |= reach == Reachability::Reached;
        if self.reach.0 != reach {
            self.reach = (reach, now);
        }
        let unreached = match reach {
            Reachability::Unreached => true,
            Reachability::Reached => false,
            // Nothing is known about its network, for example because it is down. The last notice still holds.
            Reachability::Unknown | Reachability::Unproven => return None,
        };
        if std::mem::replace(&mut self.unreached, unreached) == unreached {
            return None;
        }
        Some(if unreached { Notice::NodeUnreached { node } } else { Notice::NodeReached { node } })
    }

    fn listen(&mut self, node: NodeId, now: BootTime, silent: bool) -> Option<Notice> {
        if silent == self.silent_since.is_some() {
            return None;
        }
        self.silent_since = silent.then_some(now);
        Some(if silent { Notice::NodeSilent { node } } else { Notice::NodeHeard { node } })
    }

    /// A node without a lease serves no clients, even if its renewals arrive.
    fn watch_lease(&mut self, node: NodeId, now: BootTime, leased: bool, patience: Span) -> Option<Notice> {
        let without = !leased && self.silent_since.is_none();
        self.unleased_since = without.then(|| self.unleased_since.unwrap_or(now));
        let idle = self.unleased_since.is_some_and(|since| now.since(since) >= patience);
        if idle == std::mem::replace(&mut self.idle, idle) || self.silent_since.is_some() {
            return None;
        }
        Some(if idle { Notice::NodeIdle { node } } else { Notice::NodeLeased { node } })
    }

    fn is_back(&mut self, now: BootTime, damping: Damping) {
        self.since = now;
        self.eligible_at = self.eligible_after(damping);
    }

    fn follow(&mut self, applied: Option<Epoch>, now: BootTime, epoch: Epoch, lag: Span) {
        let reached = applied.is_some_and(|a| a >= self.target.0);
        if reached {
            self.target = (epoch, now);
        }
        let lags = now.since(self.target.1) > lag;
        if reached && !self.current {
            self.current = true;
            self.since = now;
            self.eligible_at = BootTime(u64::MAX);
        } else if lags {
            self.current = false;
        }
    }

    fn damp(&mut self, now: BootTime, damping: Damping) {
        if self.current && self.eligible_at == BootTime(u64::MAX) {
            self.eligible_at = self.eligible_after(damping);
        }
        if self.serves() && now.since(self.since).0 > damping.span.0 * FORGIVEN_AFTER {
            self.flaps = 0;
        }
    }

    fn eligible_after(&self, damping: Damping) -> BootTime {
        let earliest = (self.since + Span(damping.span.0 << self.flaps)).since(damping.started).0;
        damping.started + Span(earliest.div_ceil(damping.span.0) * damping.span.0)
    }
}

fn owns(state: &ClusterState, id: NodeId) -> bool {
    state
        .modules
        .values()
        .flat_map(|m| &m.assignment)
        .any(|b| b.current == Some(id) || b.previous == Some(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_told_of_a_network_ends_also_after_a_reboot() {
        let node = NodeId(2);
        let mut seen = Seen::new(BootTime(0), Epoch(0), true, false);
        let steps = [
            (Reachability::Reached, None),
            (Reachability::Unreached, Some(Notice::NodeUnreached { node })),
            (Reachability::Unknown, None),
            (Reachability::Unreached, None),
            (Reachability::Unknown, None),
            (Reachability::Reached, Some(Notice::NodeReached { node })),
            (Reachability::Unknown, None),
            (Reachability::Reached, None),
        ];
        for (reach, told) in steps {
            assert_eq!(seen.watch_reach(node, BootTime(1), reach), told, "{reach:?}");
        }
    }
}
