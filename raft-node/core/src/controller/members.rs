//! Adjusts voters and electors to the live nodes, one node at a time.
//!
//! Raft's voters V and the electors E never differ by more than one node. Every majority of V then intersects every
//! majority of E, so at least one elector behind each lease knows a committed fence.
//!
//! ```text
//! a node comes: AddLearner ─ caught up ─▶ SetVoters(V + n) ─▶ Joint ─▶ Seal ─▶ Final(E + n)
//! a node goes:  Joint ─▶ Seal ─▶ Final(E − n) ─▶ SetVoters(V − n) ─ (if it left) ▶ NodeRemove ─▶ RemoveFromRaft
//! ```
//! A change begins only if a majority of the next set responds. Otherwise all leases would expire, and no command could
//! undo the change. A leaving node therefore waits until unreachable nodes have returned or been removed. An open
//! change that loses that majority is cancelled (ElectorsCancel), which is safe at every step before Final.

use std::collections::BTreeSet;

use super::view::View;
use super::{Controller, Effect, Observed};
use crate::command::{Body, Evidence};
use crate::electors::{Change, Seal, VOTERS_MAX};
use crate::id::NodeId;
use crate::lease::Timing;
use crate::model::{Membership, Module, Node, Pending, Readiness, Role};
use crate::reach::Reachability;
use crate::routed::LINGER;
use crate::state::ClusterState;
use crate::tiebreak::TieBreak;
use crate::time::BootTime;

/// Renewals between two requests to change Raft's membership (fast: 500 ms): it takes a few round trips.
const RAFT_RENEWALS: u64 = 20;
/// Renewals after which a leader without contact to a majority of the electors offers to step down (fast: 500 ms).
const DEAF_RENEWALS: u64 = 20;
/// Renewals after which a leader that clients cannot reach steps down (fast: 300 ms). It has moved its buckets by then.
const UNREACHED_RENEWALS: u64 = 12;

impl Controller {
    pub(super) fn follow_withdrawals(&mut self, now: BootTime, state: &ClusterState) {
        let leaving = state.nodes.values().filter(|node| node.membership == Membership::Leaving);
        let withdrawn = leaving.filter(|node| state.may_announce(node) && !state.announces_any(node));
        let before = core::mem::take(&mut self.withdrawn_at);
        self.withdrawn_at =
            withdrawn.map(|node| (node.id, before.get(&node.id).copied().unwrap_or(now))).collect();
    }

    pub(super) fn change_raft(
        &mut self,
        now: BootTime,
        state: &ClusterState,
        observed: &Observed,
        timing: &Timing,
    ) -> Vec<Effect> {
        // Until this leader's first entry is applied, the state may lack entries of its log, such as a Joint.
        if observed.last_applied.by != self.leadership {
            return Vec::new();
        }
        let view = View::new(self, now, state, observed, timing);
        let recent = self.raft_asked.is_some_and(|at| now.since(at) < view.renewals(RAFT_RENEWALS));
        if recent || self.voters_in_flight {
            return Vec::new();
        }
        let effect = view.raft_effect();
        if let Some(effect) = &effect {
            if let Effect::TransferLeader(to) = effect {
                self.offered = Some(*to);
            }
            self.voters_in_flight = matches!(effect, Effect::SetVoters(_));
            self.raft_asked = Some(now);
        }
        effect.into_iter().collect()
    }
}

impl View<'_> {
    /// The members that should vote: up to five, lowest ids first.
    fn wanted(&self) -> BTreeSet<NodeId> {
        self.state.fit_to_vote(|id| self.is_gone(id)).into_iter().take(VOTERS_MAX).collect()
    }

    fn is_gone(&self, id: NodeId) -> bool {
        self.controller.presence.silent_for(id, self.now) >= self.controller.patience.evict
    }

    fn is_away(&self, id: NodeId) -> bool {
        self.state.nodes.get(&id).is_some_and(|n| n.membership == Membership::Away)
    }

    fn raft_effect(&self) -> Option<Effect> {
        self.forget()
            .or_else(|| self.learn())
            .or_else(|| self.set_voters())
            .or_else(|| self.hand_over())
            .or_else(|| self.yield_to_reached())
            .or_else(|| self.give_up())
    }

    fn forget(&self) -> Option<Effect> {
        let overruled = self.overruled();
        let former = |id: &&NodeId| !self.state.nodes.contains_key(id) || overruled.contains(id);
        self.observed
            .learners
            .difference(&self.observed.voters)
            .find(former)
            .map(|id| Effect::RemoveFromRaft(*id))
    }

    fn learn(&self) -> Option<Effect> {
        let known = |id: &&NodeId| self.observed.voters.contains(id) || self.observed.learners.contains(id);
        let overruled = self.overruled();
        let mut counted = self.state.nodes.keys().filter(|id| !overruled.contains(id));
        counted.find(|id| !known(id)).map(|id| Effect::AddLearner(*id))
    }

    fn set_voters(&self) -> Option<Effect> {
        let (voters, electors) = (&self.observed.voters, &self.state.electors);
        let gone = self.overruled();
        if !gone.is_disjoint(voters) {
            // Remove them all at once: this leader votes on their behalf, and their own messages are refused.
            return Some(Effect::SetVoters(voters - &gone));
        }
        // The electors must not change at the same time, and a proposal in flight may be a Joint.
        if voters.is_empty() || electors.change.is_some() || self.controller.in_flight {
            return None;
        }
        let wanted = self.wanted();
        let ready = |id: &&NodeId| wanted.contains(id) && self.is_ready(**id);
        let goes = |id: &&NodeId| !wanted.contains(id) && **id != self.controller.me;
        let mut former = voters.difference(&electors.current).filter(goes);
        let former = former.find_map(|id| Some(without(voters, *id)).filter(|rest| self.allows(*id, rest)));
        let missing = || electors.current.difference(voters).find(ready).map(|id| with(voters, *id));
        let free = *voters == electors.current && voters.len() < VOTERS_MAX;
        let new = || {
            // With a single voter, add the witness first, because a server that has just returned may fail again.
            let mut new: Vec<&NodeId> = wanted.difference(voters).filter(ready).collect();
            new.sort_by_key(|id| voters.len() == 1 && self.is_server(**id));
            new.into_iter().map(|id| with(voters, *id)).find(|next| free && self.is_covered(next))
        };
        // Count nodes that are about to stop, because adding the new voter may need their vote.
        let more = || missing().or_else(new).filter(|next| self.is_heard(next));
        former.or_else(more).map(Effect::SetVoters)
    }

    /// Whether the tie-break, if it is needed, is ready for `voters`. A single voter does not add a second server until
    /// both have passed the self-test, because until then neither could survive without its peer.
    fn is_covered(&self, voters: &BTreeSet<NodeId>) -> bool {
        let wanted = self.wanted();
        // Two voters are only a transition if a third follows immediately, or if one of them is leaving.
        let passing =
            wanted.iter().filter(|id| self.is_ready(**id)).count() > 2 || !voters.is_subset(&wanted);
        let servers = voters.iter().filter(|id| self.is_server(**id));
        let decides = |t: &TieBreak| t.idle(voters, self.state.profile).is_none();
        passing
            || servers.count() != 2
            || voters.len() != 2
            || self.state.tie_break.as_ref().is_none_or(decides)
    }

    fn is_server(&self, id: NodeId) -> bool {
        self.state.nodes.get(&id).is_some_and(|n| n.role == Role::Server)
    }

    fn overruled(&self) -> BTreeSet<NodeId> {
        let nodes = self.state.nodes.values();
        nodes.filter(|n| n.membership == Membership::Overruled).map(|n| n.id).collect()
    }

    /// Whether a node could vote immediately: its log is up to date and it responds.
    fn is_ready(&self, id: NodeId) -> bool {
        self.observed.caught_up.contains(&id) && !self.is_silent(id)
    }

    /// Whether a majority of `set` responds and has not announced a stop.
    fn is_viable(&self, set: &BTreeSet<NodeId>) -> bool {
        set.iter().filter(|id| !self.is_silent(**id) && !self.is_away(**id)).count() * 2 > set.len()
    }

    /// Whether a majority of `set` responds. Stopping nodes count, because they wait until they no longer vote.
    fn is_heard(&self, set: &BTreeSet<NodeId>) -> bool {
        set.iter().filter(|id| !self.is_silent(**id)).count() * 2 > set.len()
    }

    /// A departing leader transfers the leadership first, and its successor removes it. Its drain may be slow or have
    /// no target, and the others must not depend on it meanwhile. A witness leads only until a server has caught up,
    /// because it may be a small, distant machine.
    fn hand_over(&self) -> Option<Effect> {
        let me = self.controller.me;
        let own = self.state.nodes.get(&me)?;
        let (goes, restarts) = (!self.state.takes_part(own), self.state.restarting(me).is_some());
        // Finish pending failovers first.
        let mut pending = self.controller.digest.pending.iter();
        let may = (goes || own.role == Role::Witness) && pending.all(|p| self.evidence(p).is_some());
        let any = || self.heirs().next().filter(|_| goes || restarts);
        let next = (may || restarts).then(|| self.ready_servers().next().or_else(any)).flatten();
        next.map(|n| Effect::TransferLeader(n.id))
    }

    /// The leader announces the virtual IPs in place of a failed server, so clients must reach it. It first finishes
    /// pending failovers, because its successor would begin their waits again.
    fn yield_to_reached(&self) -> Option<Effect> {
        let Controller { me, presence, digest, in_flight, .. } = self.controller;
        let unreached_for = self.now.since(presence.reachability_since(*me)?);
        let is_due = presence.reachability(*me) == Reachability::Unreached
            && unreached_for >= self.renewals(UNREACHED_RENEWALS);
        if !is_due || *in_flight || !digest.pending.is_empty() {
            return None;
        }
        let heir = self.ready_servers().find(|n| presence.is_better(n.id, *me, self.now, self.timing));
        heir.map(|n| Effect::TransferLeader(n.id))
    }

    /// The other voters that respond and are not departing. A restarting node would hand the leadership straight back.
    fn heirs(&self) -> impl Iterator<Item = &Node> {
        let others = self.observed.voters.iter().filter(|id| **id != self.controller.me);
        let nodes = others.filter_map(|id| self.state.nodes.get(id));
        let stays = |n: &&Node| self.state.takes_part(n) && self.state.restarting(n.id).is_none();
        nodes.filter(move |n| stays(n) && !self.is_silent(n.id))
    }

    /// The preferred heirs.
    fn ready_servers(&self) -> impl Iterator<Item = &Node> {
        self.heirs().filter(|n| n.role == Role::Server && self.is_ready(n.id))
    }

    /// A leader without renewals from a majority of the electors cannot detect failures, even if Raft still works over
    /// TCP. It offers the leadership to each up-to-date voter in turn.
    fn give_up(&self) -> Option<Effect> {
        let me = self.controller.me;
        let deaf =
            self.controller.deaf_since.is_some_and(|at| self.now.since(at) >= self.renewals(DEAF_RENEWALS));
        let last = self.controller.offered.unwrap_or(me);
        let others = || self.observed.voters.intersection(&self.observed.caught_up).filter(|id| **id != me);
        let next = || others().find(|id| **id > last).or_else(|| others().next());
        deaf.then(next).flatten().map(|id| Effect::TransferLeader(*id))
    }

    /// The next entry of an elector change, or its first.
    pub(super) fn change_electors(&self) -> Option<Body> {
        match &self.state.electors.change {
            None => self.next_electors().map(|next| Body::ElectorsJoint(next.into_iter().collect())),
            Some(change) => {
                let finish = || change.seal.as_ref().and_then(|seal| self.finish(seal));
                self.take_back(change).or_else(finish).or_else(|| self.seal(change))
            }
        }
    }

    fn next_electors(&self) -> Option<BTreeSet<NodeId>> {
        let (voters, current) = (&self.observed.voters, &self.state.electors.current);
        // Raft's voters must not change at the same time.
        if voters.is_empty() || self.controller.voters_in_flight {
            return None;
        }
        let wanted = self.wanted();
        let viable = |next: &BTreeSet<NodeId>| self.is_viable(next);
        if let Some(id) = voters.difference(current).find(|id| wanted.contains(id)) {
            return Some(with(current, *id)).filter(|next| self.is_heard(next));
        }
        if let Some(id) = current.difference(voters).next() {
            return Some(without(current, *id)).filter(viable);
        }
        // Add nodes before removing any.
        let ready = |id: &NodeId| self.is_ready(*id);
        if voters != current || (voters.len() < VOTERS_MAX && wanted.difference(voters).any(ready)) {
            return None;
        }
        let mut leavers = current.iter().filter(|id| self.must_go(**id, &wanted));
        leavers.find_map(|id| Some(without(current, *id)).filter(|rest| self.allows(*id, rest)))
    }

    /// Whether `id` may be removed, leaving `rest` as the electors.
    fn allows(&self, id: NodeId, rest: &BTreeSet<NodeId>) -> bool {
        if self.is_away(id) { self.is_heard(rest) } else { self.is_viable(rest) }
    }

    /// An elector is removed if it has failed or is departing, if a single server is left, or to make room for a lower
    /// id that is ready. The leader does not remove itself: it transfers the leadership first.
    fn must_go(&self, id: NodeId, wanted: &BTreeSet<NodeId>) -> bool {
        if wanted.contains(&id) || id == self.controller.me {
            return false;
        }
        let leaves = self.state.nodes.get(&id).is_none_or(|n| !n.membership.stays());
        let alone = wanted.len() == 1;
        let crowded = self.state.electors.current.len() >= VOTERS_MAX;
        let ready = wanted.difference(&self.state.electors.current).any(|n| self.is_ready(*n));
        leaves || alone || self.is_gone(id) || self.is_away(id) || (crowded && ready)
    }

    /// Cancels a change whose next set has no live majority, because that set could grant no lease.
    fn take_back(&self, change: &Change) -> Option<Body> {
        let better = !self.is_viable(&change.next) && self.is_viable(&self.state.electors.current);
        better.then_some(Body::ElectorsCancel)
    }

    fn seal(&self, change: &Change) -> Option<Body> {
        if change.seal.is_some() || !self.all_reported(change.joint) {
            return None;
        }
        if planted!(JointWithoutSeal) {
            return Some(Body::ElectorsFinal(Vec::new()));
        }
        let nodes = self.state.nodes.keys().copied().collect();
        Some(Body::ElectorsSeal { joint: change.joint, nodes })
    }

    fn finish(&self, seal: &Seal) -> Option<Body> {
        let pending = seal.nodes.iter().map(|n| Pending { node: *n, epoch: seal.epoch, entry: seal.entry });
        let evidence: Option<Vec<Evidence>> = pending.map(|p| self.evidence(&p)).collect();
        evidence.map(Body::ElectorsFinal)
    }

    /// Removes a leaving member once it has no buckets, drains or vote. Its applications must have stopped serving too,
    /// unless it is unreachable and cannot report that.
    pub(super) fn remove_node(&self) -> Option<Body> {
        let electors = &self.state.electors;
        let free = |id: NodeId| {
            let silent = self.is_silent(id);
            let serves = |m: &Module| m.has_application() && m.readiness(id) != Readiness::Closed;
            let rests = silent || !(self.state.modules.values().any(serves) || self.attracts(id));
            rests
                && !self.observed.voters.contains(&id)
                && !electors.current.contains(&id)
                && !self.state.is_party(id)
        };
        let leaving = self.state.nodes.values().filter(|n| n.membership == Membership::Leaving).map(|n| n.id);
        leaving.filter(|_| electors.change.is_none()).find(|id| free(*id)).map(Body::NodeRemove)
    }

    /// Whether routers may still send packets to the leaving node `id`. It forwards them only while it is a member.
    fn attracts(&self, id: NodeId) -> bool {
        let withdrawn_at = self.controller.withdrawn_at.get(&id);
        self.state.nodes.get(&id).is_some_and(|node| self.state.may_announce(node))
            && withdrawn_at.is_none_or(|at| self.now.since(*at) < LINGER)
    }
}

fn with(set: &BTreeSet<NodeId>, id: NodeId) -> BTreeSet<NodeId> {
    set.iter().copied().chain([id]).collect()
}

fn without(set: &BTreeSet<NodeId>, id: NodeId) -> BTreeSet<NodeId> {
    set.iter().copied().filter(|n| *n != id).collect()
}
