//! The entries of standby modules, and the rules that other commands must keep for them.

use super::modules::unknown_module;
use super::{Done, NO_EVENT, ensure, happened};
use crate::command::{Evidence, Transfer};
use crate::event::{Event, Kind};
use crate::id::{EntryId, NodeId};
use crate::model::{Module, ModuleKind, ModuleName, Outline, Pending, Readiness};
use crate::standby::{Lock, Standby, StandbyEntry};
use crate::state::ClusterState;
use crate::{Problem, fact};

impl ClusterState {
    pub(super) fn standby_change(&mut self, name: &ModuleName, change: StandbyEntry, entry: EntryId) -> Done {
        let (module, epoch) = (name.clone(), self.epoch.next());
        match change {
            StandbyEntry::Request(id) => {
                let server = self.member(id)?.name.clone();
                self.standby_mut(name)?.requested = Some(id);
                happened(Kind::StandbyRequested { module, name: server })
            }
            StandbyEntry::Withdraw => {
                self.standby_mut(name)?.requested = None;
                NO_EVENT
            }
            StandbyEntry::Ready(id, is_ready) => {
                self.member(id)?;
                let standby = self.standby_mut(name)?;
                ensure(standby.is_exclusive(), || outdated(name))?;
                standby.ready.retain(|other| *other != id);
                standby.ready.extend(is_ready.then_some(id));
                if standby.ready.is_empty() {
                    // After a stop on all servers, the next start follows the priorities.
                    standby.chosen = None;
                }
                NO_EVENT
            }
            StandbyEntry::Choose(id) => {
                let server = self.member(id)?.name.clone();
                let standby = self.standby_mut(name)?;
                ensure(standby.ready.contains(&id), || outdated(name))?;
                standby.chosen = Some(id);
                happened(Kind::StandbyChosen { module, name: server })
            }
            StandbyEntry::Claim(id, token) => self.claim(name, id, token),
            StandbyEntry::Release(token) => {
                match self.standby_mut(name)?.lock.take_if(|lock| lock.token == token) {
                    Some(lock) => self.module_readiness(name, lock.node, Readiness::Closed),
                    None => NO_EVENT,
                }
            }
            StandbyEntry::Fence(node) => {
                let lock = self.standby_mut(name)?.lock.as_mut().filter(|lock| lock.node == node);
                lock.ok_or_else(|| outdated(name))?.fence = Some(Pending { node, epoch, entry });
                self.fence(&[(node, epoch)]);
                NO_EVENT
            }
            StandbyEntry::Reinstate => {
                self.standby_mut(name)?.lock.as_mut().ok_or_else(|| outdated(name))?.fence = None;
                NO_EVENT
            }
            StandbyEntry::Evict(evidence) => self.evict(name, evidence),
        }
    }

    fn claim(&mut self, name: &ModuleName, node: NodeId, token: u64) -> Done {
        let standby = self.standby_mut(name)?;
        if standby.lock.is_some_and(|lock| (lock.node, lock.token) == (node, token)) {
            return NO_EVENT;
        }
        let is_free = standby.chosen == Some(node) && (standby.lock.is_none() || planted!(ClaimOfHeldLock));
        let stop_after = standby.settings.stop_after.filter(|_| is_free).ok_or_else(|| outdated(name))?;
        standby.lock = Some(Lock { node, token, stop_after, fence: None });
        happened(Kind::StandbyActive { module: name.clone(), name: self.name_of(node) })
    }

    fn evict(&mut self, name: &ModuleName, evidence: Evidence) -> Done {
        let standby = self.standby_mut(name)?;
        let lock = standby.lock.take_if(|lock| lock.fence.is_some_and(|f| f.is_evidenced(&[evidence])));
        let node = lock.ok_or_else(|| outdated(name))?.node;
        standby.forget(node);
        let (mut events, _) =
            happened(Kind::StandbyEvicted { module: name.clone(), name: self.name_of(node) })?;
        events.extend(self.module_readiness(name, node, Readiness::Closed)?.0);
        Ok((events, None))
    }

    fn standby_mut(&mut self, name: &ModuleName) -> Result<&mut Standby, Problem> {
        let module = self.modules.get_mut(name).ok_or_else(|| unknown_module(name))?;
        module.standby.as_mut().ok_or_else(|| undefined(name))
    }

    /// Only the holder of the lock accepts clients.
    pub(super) fn ensure_holder(&self, name: &ModuleName, node: NodeId) -> Result<(), Problem> {
        let standby = self.modules.get(name).and_then(Module::exclusive);
        ensure(standby.is_none_or(|standby| standby.holder() == Some(node)), || outdated(name))
    }

    /// The servers that a Move makes active. Those of exclusive modules were reported when they claimed the lock.
    pub(super) fn made_active(&self, transfers: &[Transfer]) -> Vec<Event> {
        let is_news = |transfer: &&Transfer| {
            let standby = self.modules.get(&transfer.module).and_then(|module| module.standby.as_ref());
            standby.is_some_and(|standby| !standby.is_exclusive())
        };
        let kind = |t: &Transfer| Kind::StandbyActive { module: t.module.clone(), name: self.name_of(t.to) };
        transfers.iter().filter(is_news).map(|transfer| Event { kind: kind(transfer), cause: None }).collect()
    }
}

/// Takes the priorities and the settings of `outline`. `runs`: the application accepts clients somewhere.
pub(super) fn define(
    name: &ModuleName,
    module: &mut Module,
    outline: &Outline,
    runs: bool,
) -> Result<(), Problem> {
    ensure((outline.kind == ModuleKind::Standby) == outline.standby.is_some(), || undefined(name))?;
    module.priorities.clone_from(&outline.priorities);
    let Some(settings) = outline.standby else { return Ok(()) };
    let standby = module.standby.get_or_insert_default();
    if standby.is_exclusive() != settings.stop_after.is_some() {
        ensure(!runs && standby.lock.is_none(), || {
            let fact = fact!(
                "start_prim_in_use",
                "{name} is running: bin/start_prim cannot be added or removed until it has been stopped",
                name
            );
            Problem::new("module_runs", fact, format!("farmctl module stop {name} --wait"))
        })?;
        *standby = Standby::default();
    }
    if let (Some(lock), Some(stop_after)) = (&mut standby.lock, settings.stop_after) {
        lock.stop_after = lock.stop_after.max(stop_after);
    }
    standby.settings = settings;
    Ok(())
}

pub(super) fn undefined(name: &ModuleName) -> Problem {
    let fact = fact!("standby_undefined", "{name} is not defined as a standby module", name);
    Problem::new("module_kind", fact, format!("farmctl module apply {name}"))
}

fn outdated(name: &ModuleName) -> Problem {
    let fact = fact!("standby_outdated", "the active server of {name} has changed in the meantime", name);
    Problem::new("misstep", fact, format!("farmctl module show {name}"))
}
