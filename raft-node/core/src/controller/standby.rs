//! Chooses the active server of standby modules, and takes the lock from a lost one.

use std::collections::{BTreeMap, BTreeSet};

use super::view::View;
use crate::assignment::Group;
use crate::command::Body;
use crate::id::{EntryId, NodeId};
use crate::model::{Module, ModuleName, Node, Phase};
use crate::standby::{Lock, Standby, StandbyEntry};
use crate::time::{BootTime, Span};

/// How long the first server that is ready waits for a better one. Servers that are started together are not ready together.
const GATHER: Span = Span::seconds(3);

/// The times that the leader keeps for one standby module.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(super) struct Timers {
    /// Until when a better server is awaited, after no server was ready.
    gathers_until: Option<BootTime>,
    /// The entry that fenced the holder, and since when there is evidence for it.
    lapsed: Option<(EntryId, BootTime)>,
}

impl View<'_> {
    pub(super) fn standby_timers(&self) -> BTreeMap<ModuleName, Timers> {
        let timers = self.state.modules.iter().filter_map(|(name, module)| {
            let (standby, before) = (module.standby.as_ref()?, self.controller.standbys.get(name));
            let is_new = before.is_none() && module.incumbent().is_none();
            let is_vacant = is_new || !self.state.nodes.keys().any(|id| module.is_available(*id));
            let before = before.copied().unwrap_or_default();
            let gathers_until = if is_vacant { Some(self.now + GATHER) } else { before.gathers_until };
            let lapsed = standby.lock.and_then(|lock| lock.fence).and_then(|fence| {
                let known = before.lapsed.filter(|(entry, _)| *entry == fence.entry);
                known.or_else(|| self.evidence(&fence).map(|_| (fence.entry, self.now)))
            });
            Some((name.clone(), Timers { gathers_until: gathers_until.filter(|at| *at > self.now), lapsed }))
        });
        timers.collect()
    }

    /// The next entry that a standby module needs.
    pub(super) fn change_standby(&self) -> Option<Body> {
        self.state.modules.iter().find_map(|(name, module)| {
            let standby = module.standby.as_ref().filter(|_| self.hears_majority())?;
            let entry = match standby.lock {
                // The choice stays meanwhile, so that a short loss of contact does not restart the application.
                Some(lock) if lock.fence.is_some() || !self.serves(lock.node) => {
                    self.recall(name, module, lock)
                }
                Some(_) | None => self.choose(name, module, standby),
            };
            Some(entry?.of(name))
        })
    }

    /// Takes the lock from a holder that was lost, or lets it continue.
    fn recall(&self, name: &ModuleName, module: &Module, lock: Lock) -> Option<StandbyEntry> {
        let Some(fence) = lock.fence else { return Some(StandbyEntry::Fence(lock.node)) };
        if self.serves(lock.node) && self.reported(lock.node, fence.epoch) {
            return Some(StandbyEntry::Reinstate);
        }
        let (_, since) = self.controller.standbys.get(name)?.lapsed?;
        // Without a successor, a daemon that returns may as well find its application running.
        let stays = self.state.nodes.get(&lock.node).is_some_and(|node| node.membership.stays());
        let is_needed = !stays || self.candidates(module).iter().any(|id| *id != lock.node);
        let evidence = self.evidence(&fence).filter(|_| is_needed && self.now.since(since) >= lock.wait());
        evidence.map(StandbyEntry::Evict)
    }

    fn choose(&self, name: &ModuleName, module: &Module, standby: &Standby) -> Option<StandbyEntry> {
        let fails = |id| self.controller.presence.standings(id).is_failing(module.slot);
        let is_fit = |id| self.state.nodes.get(&id).is_some_and(|node| self.could_take(module, node));
        if standby.requested.is_some_and(|id| !is_fit(id) || fails(id)) {
            return Some(StandbyEntry::Withdraw);
        }
        let best = module.choose(module.exclusive().map(|_| self.candidates(module))?)?;
        let is_due = standby.chosen != Some(best) && !self.awaits_better(name, module, best);
        is_due.then_some(StandbyEntry::Choose(best))
    }

    fn could_take(&self, module: &Module, node: &Node) -> bool {
        self.state.may_take_over(node, module) && self.serves(node.id) && !self.is_cut_off(module, node.id)
    }

    /// The servers that could run an exclusive module. Damping is ignored if it leaves none.
    fn candidates(&self, module: &Module) -> BTreeSet<NodeId> {
        let all = self.state.nodes.values().filter(|node| self.could_take(module, node)).map(|node| node.id);
        let all: BTreeSet<NodeId> = all.collect();
        let is_admitted = |id: &NodeId| self.admits(module, *id) || module.incumbent() == Some(*id);
        let admitted: BTreeSet<NodeId> = all.iter().copied().filter(is_admitted).collect();
        if admitted.is_empty() { all } else { admitted }
    }

    /// Whether a standby module has just been started, and a server that is preferred to `best` may be ready soon.
    pub(super) fn awaits_better(&self, name: &ModuleName, module: &Module, best: NodeId) -> bool {
        let is_better = |node: &Node| {
            let is_preferred =
                module.priority(node.id) > module.priority(best) || module.incumbent() == Some(node.id);
            is_preferred && node.id != best && self.state.is_eligible(node, module) && self.serves(node.id)
        };
        self.controller.standbys.get(name).is_some_and(|timers| timers.gathers_until.is_some())
            && module.standby.as_ref().is_some_and(|standby| standby.requested != Some(best))
            && self.state.nodes.values().any(is_better)
    }

    /// The server that gets the clients back while it still drains them. A Prepare would have to wait for the end of the drain.
    pub(super) fn returns_to(&self, module: &Module, groups: &[Group]) -> Option<NodeId> {
        module.standby.as_ref()?;
        let to = groups.iter().find_map(|group| group.state.previous)?;
        let can_return = |group: &Group| {
            let drains = group.state.phase == Phase::Activate && group.state.previous == Some(to);
            (drains || group.state.phase == Phase::Stable) && self.all_reported(group.state.changed)
        };
        (groups.iter().all(can_return) && self.weights(module, groups).keys().eq([&to])).then_some(to)
    }
}
