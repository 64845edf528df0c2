//! A read-only view of the state and the observations, from which the leader decides.

use std::collections::BTreeMap;

use super::{Controller, Observed};
use crate::assignment::Group;
use crate::command::Evidence;
use crate::id::{Epoch, NodeId};
use crate::lease::{Timing, timing};
use crate::model::{Module, ModuleName, Node, Pending, Readiness, Weight};
use crate::reach::Reachability;
use crate::restart;
use crate::state::ClusterState;
use crate::time::{BootTime, Span};

pub(super) struct View<'a> {
    pub(super) controller: &'a Controller,
    pub(super) now: BootTime,
    pub(super) state: &'a ClusterState,
    pub(super) observed: &'a Observed,
    pub(super) timing: &'a Timing,
}

impl<'a> View<'a> {
    pub(super) fn new(
        controller: &'a Controller,
        now: BootTime,
        state: &'a ClusterState,
        observed: &'a Observed,
        timing: &'a Timing,
    ) -> Self {
        Self { controller, now, state, observed, timing }
    }

    /// Farm modules with their groups of buckets.
    pub(super) fn modules(&self) -> impl Iterator<Item = (&'a ModuleName, &'a Module, &'a [Group])> {
        let groups = &self.controller.digest.groups;
        let farms = self.state.modules.iter().filter(|(_, m)| m.kind.has_traffic());
        farms.map(|(name, m)| (name, m, groups.get(name).map_or(&[][..], Vec::as_slice)))
    }

    pub(super) fn is_silent(&self, node: NodeId) -> bool {
        self.controller.presence.is_silent(node)
    }

    pub(super) fn silent_for(&self, node: NodeId) -> Span {
        self.controller.presence.silent_for(node, self.now)
    }

    pub(super) fn serves(&self, node: NodeId) -> bool {
        self.controller.presence.serves(node)
    }

    /// Whether `node` can serve clients of `module`: its application runs there too, and they reach it.
    pub(super) fn serves_module(&self, module: &Module, node: NodeId) -> bool {
        self.serves(node) && module.readiness(node) != Readiness::Closed && !self.is_cut_off(module, node)
    }

    /// Whether clients of `module` cannot reach `node`, but could be served by another node. If all nodes are affected,
    /// as by a switch failure, each keeps its clients.
    pub(super) fn is_cut_off(&self, module: &Module, node: NodeId) -> bool {
        let presence = &self.controller.presence;
        let better = |n: &Node| {
            n.id != node
                && self.state.may_take_over(n, module)
                && presence.serves(n.id)
                && presence.is_better(n.id, node, self.now, self.timing)
        };
        presence.reachability(node) == Reachability::Unreached && self.state.nodes.values().any(better)
    }

    /// Whether probes suggest that clients cannot reach `node`, so that it must not get its first buckets. A node that
    /// was never reached may just ignore pings, so that counts only if other nodes have been reached.
    fn is_doubtful(&self, node: NodeId) -> bool {
        let presence = &self.controller.presence;
        match presence.reachability(node) {
            Reachability::Reached | Reachability::Unknown => false,
            Reachability::Unproven => self.state.nodes.keys().any(|id| presence.is_proven(*id)),
            Reachability::Unreached => true,
        }
    }

    /// Whether `node` may have its first clients.
    pub(super) fn is_let_in(&self, node: NodeId) -> bool {
        self.controller.presence.is_eligible(node, self.now) && !self.is_doubtful(node)
    }

    /// Whether `node` may have its first clients of `module`. The choice for a standby module is not corrected later, so
    /// damping must not hide a server that is merely new to this leader, or one that an operator has asked for.
    pub(super) fn admits(&self, module: &Module, node: NodeId) -> bool {
        let presence = &self.controller.presence;
        self.is_let_in(node)
            || module.standby.as_ref().is_some_and(|standby| {
                (presence.is_steady(node) && !self.is_doubtful(node))
                    || (standby.requested == Some(node) && presence.is_current(node))
            })
    }

    pub(super) fn hears_majority(&self) -> bool {
        self.state.electors.majority(|e| !self.is_silent(e))
    }

    /// The nodes that a plan may give buckets of `module`, with their weights: serving, reachable members that are past
    /// damping or already own some. An owner may lag for a while, because taking its buckets would end its lease. If there
    /// are none, damping is ignored, because it can outlast the time that a stopping server waits.
    pub(super) fn weights(&self, module: &Module, groups: &[Group]) -> BTreeMap<NodeId, Weight> {
        let presence = &self.controller.presence;
        let first = |id| {
            self.admits(module, id) || (owns(groups, id) && (presence.is_current(id) || self.only_lags(id)))
        };
        self.first_servers(module, &[&first, &|id| self.is_fit(id)])
    }

    /// The nodes that may take over from a failed one: those that are up to date, and past damping or already owners.
    /// If there are none, damping is ignored, and then lag too, because any server is better than none.
    pub(super) fn rescuers(&self, module: &Module, groups: &[Group]) -> BTreeMap<NodeId, Weight> {
        let presence = &self.controller.presence;
        let first = |id| self.admits(module, id) || (presence.is_current(id) && owns(groups, id));
        self.first_servers(module, &[&first, &|id| self.is_fit(id), &|id| self.serves_module(module, id)])
    }

    /// Whether only damping may keep `node` from getting buckets.
    fn is_fit(&self, node: NodeId) -> bool {
        self.controller.presence.is_current(node) && !self.is_doubtful(node)
    }

    /// The servers of the first choice that has any.
    fn first_servers(
        &self,
        module: &Module,
        choices: &[&dyn Fn(NodeId) -> bool],
    ) -> BTreeMap<NodeId, Weight> {
        let found = choices.iter().map(|there| self.servers(module, there)).find(|w| !w.is_empty());
        found.unwrap_or_default()
    }

    fn servers(&self, module: &Module, there: impl Fn(NodeId) -> bool) -> BTreeMap<NodeId, Weight> {
        let may =
            |n: &&Node| self.state.may_serve(n, module) && there(n.id) && !self.is_cut_off(module, n.id);
        let mut servers: BTreeMap<NodeId, Weight> =
            self.state.nodes.values().filter(may).map(|n| (n.id, module.weight(n.id))).collect();
        for failing in self.passed_over(module, &servers) {
            servers.remove(&failing);
        }
        module.select(servers)
    }

    /// Those of `servers` that get no buckets because they fail clients. They still count as serving, so their buckets move by
    /// a planned change. A move needs a sound peer. Otherwise a peer that does not fail is enough, because a flood can keep
    /// a peer from being sound.
    fn passed_over(&self, module: &Module, servers: &BTreeMap<NodeId, Weight>) -> Vec<NodeId> {
        let standings = |id: NodeId| self.controller.presence.standings(id);
        let is_owner = |id: &NodeId| module.assignment.iter().any(|bucket| bucket.current == Some(*id));
        let (failing, others): (Vec<NodeId>, Vec<NodeId>) =
            servers.keys().partition(|id| standings(**id).is_failing(module.slot));
        let mut peers = others.into_iter().filter(|id| self.serves(*id)).peekable();
        if peers.peek().is_none() {
            return Vec::new();
        }
        let (owners, mut out): (Vec<NodeId>, Vec<NodeId>) = failing.into_iter().partition(is_owner);
        // If a second one of those that share the clients followed, a flood could drive all clients to one server.
        let is_first = |owner: &&NodeId| {
            module.standby.is_some() || out.iter().all(|id| module.priority(*id) != module.priority(**owner))
        };
        let has_sound_peer = peers.any(|id| standings(id).is_sound(module.slot));
        out.extend(owners.first().filter(is_first).filter(|_| has_sound_peer));
        out
    }

    /// Whether `node` is healthy except for a tolerable lag: up to the timeout for request sockets, or for the duration
    /// of a planned restart.
    pub(super) fn only_lags(&self, node: NodeId) -> bool {
        let stays = self.state.nodes.get(&node).is_some_and(|n| self.state.takes_part(n));
        let lags_for = self.controller.presence.lags_for(node, self.now);
        let excused = self.state.restarting(node).is_some() || lags_for < self.controller.patience.requests;
        stays && self.serves(node) && excused
    }

    /// Whether `node` reported `epoch`.
    pub(super) fn reported(&self, node: NodeId, epoch: Epoch) -> bool {
        self.observed.heard.get(&node).is_some_and(|h| h.applied >= epoch)
    }

    /// Whether W has passed since the last renewal of `node`, so that its lease has expired. This assumes that the
    /// other electors receive the same renewals as this one, and that this leader saw a recent change of the profile. P1
    /// does not depend on it.
    pub(super) fn has_lapsed(&self, node: NodeId) -> bool {
        let heard = self.controller.presence.last_heard(node, self.observed);
        // `lease_bound` never shrinks, so it would delay every reset in a farm that once had a slower profile.
        let asked = self.observed.heard.get(&node).map_or(self.state.lease_bound, |renewal| renewal.lease);
        let longer = restart::outstanding(&self.state.restarts, node).unwrap_or_default();
        self.now.since(heard) > timing::wait(asked.max(longer).max(self.timing.lease))
            && self.now >= self.controller.presence.slower_until()
    }

    /// Whether every node that may hold a lease has reported `epoch`. A node that responds but lags is skipped after a
    /// timeout, because fences keep it safe and the others must make progress.
    pub(super) fn all_reported(&self, epoch: Epoch) -> bool {
        let stuck = |id| self.controller.presence.lags_for(id, self.now) >= self.controller.patience.lag;
        let nodes = self.state.nodes.keys();
        nodes.copied().all(|id| self.reported(id, epoch) || self.has_lapsed(id) || stuck(id))
    }

    /// How long the leader has known an epoch.
    pub(super) fn known_for(&self, epoch: Epoch) -> Span {
        self.controller.first_seen.get(&epoch).map_or(Span::ZERO, |at| self.now.since(*at))
    }

    pub(super) fn evidence(&self, pending: &Pending) -> Option<Evidence> {
        self.controller.reports.evidence(pending, &self.state.electors, self.observed, self.now)
    }

    pub(super) fn renewals(&self, count: u64) -> Span {
        Span(self.timing.beat().0 * count)
    }
}

fn owns(groups: &[Group], id: NodeId) -> bool {
    groups.iter().any(|g| g.state.current == Some(id))
}
