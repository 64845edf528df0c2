//! What operators ask of a standby module, and what they are told while it changes its server.

use std::collections::BTreeMap;

use super::StandbyEntry;
use crate::apply::unknown_module;
use crate::command::Command;
use crate::id::NodeId;
use crate::model::{Module, ModuleName};
use crate::obstacle::{Absence, Applications, Obstacles};
use crate::state::ClusterState;
use crate::time::BootTime;
use crate::{Fact, Problem, fact};

/// The servers that cannot take over, although the state allows it.
#[derive(Clone, Default, Debug)]
pub struct Unfit {
    /// They do not respond.
    pub absent: Vec<NodeId>,
    /// They would not serve the clients. Each has the cause, and the command to run next.
    pub faults: BTreeMap<NodeId, (Fact, String)>,
}

impl Unfit {
    fn contains(&self, id: NodeId) -> bool {
        self.absent.contains(&id) || self.faults.contains_key(&id)
    }
}

impl ClusterState {
    /// The server that `module swap` makes active, and the command for that.
    ///
    /// # Errors
    /// `unknown_module`; `standby_not_ready` if no other server could take over.
    pub fn swap_standby(&self, name: &ModuleName, unfit: &Unfit) -> Result<(NodeId, Command), Problem> {
        let module = self.modules.get(name).ok_or_else(|| unknown_module(name))?;
        let others = self.nodes.values().filter(|node| Some(node.id) != module.incumbent());
        let fit = others.filter(|node| self.may_take_over(node, module) && !unfit.contains(node.id));
        let to = module.choose(fit.map(|node| node.id)).ok_or_else(|| {
            let fact = fact!("standby_not_ready", "no server is ready to take over {name}", name);
            self.not_ready(fact, (name, module), unfit, |id| Some(id) != module.incumbent())
        })?;
        Ok((to, Command::any(StandbyEntry::Request(to).of(name))))
    }

    /// The command that makes `node` the active server.
    ///
    /// # Errors
    /// `unknown_module`; `standby_not_ready` if it could not take over.
    pub fn make_active(&self, name: &ModuleName, node: NodeId, unfit: &Unfit) -> Result<Command, Problem> {
        let module = self.modules.get(name).ok_or_else(|| unknown_module(name))?;
        let is_fit = self.nodes.get(&node).is_some_and(|node| self.may_take_over(node, module));
        if !is_fit || unfit.contains(node) {
            let fact = fact!(
                "standby_node_not_ready",
                "{node} is not ready to take over {name}",
                node = self.name_of(node),
                name
            );
            return Err(self.not_ready(fact, (name, module), unfit, |id| id == node));
        }
        Ok(Command::any(StandbyEntry::Request(node).of(name)))
    }

    fn not_ready(
        &self,
        fact: Fact,
        (name, module): (&ModuleName, &Module),
        unfit: &Unfit,
        is_meant: impl Fn(NodeId) -> bool,
    ) -> Problem {
        if let Some((_, (cause, next))) = unfit.faults.iter().find(|(id, _)| is_meant(**id)) {
            return Problem::new("standby_not_ready", fact.because(cause.clone()), next.clone());
        }
        let silent = Absence::Silent(BootTime(0));
        let absent = unfit.absent.iter().map(|id| (*id, silent)).collect();
        // The state does not say whether an application was stopped or has failed.
        let applications = Applications { wanted: self.nodes.keys().copied().collect(), reason: None };
        let obstacles = Obstacles::of(self, (name, module), &absent, &applications).among(is_meant);
        Problem::new("standby_not_ready", fact.because(obstacles.cause()), obstacles.next())
    }

    /// Why an exclusive module is not served, although a server is ready to run it.
    pub(crate) fn takeover_progress(&self, module: &Module) -> Option<Fact> {
        let standby = module.exclusive()?;
        let Some(lock) = standby.lock else {
            return Some(fact!("standby_choosing", "the active server is being chosen"));
        };
        let node = self.name_of(lock.node);
        Some(if lock.fence.is_some() {
            fact!(
                "standby_waits_for_lost",
                "{node} was lost, and has {stop_after} (stop_after) and {more} more to stop the application",
                node,
                stop_after = lock.stop_after,
                more = super::STOP_TIME
            )
        } else if standby.chosen == Some(lock.node) {
            fact!("standby_starts", "the application is starting on {node}", node)
        } else {
            fact!("standby_stops", "the application must first stop on {node}", node)
        })
    }
}
