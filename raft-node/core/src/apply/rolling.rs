//! The entries of rolling restarts.

use super::{Done, NO_EVENT, ensure, happened, unknown_module};
use crate::event::Kind;
use crate::id::EntryId;
use crate::model::{Module, ModuleName};
use crate::rolling::{RollingEntry, RollingRestart, Turn};
use crate::state::ClusterState;
use crate::{Fact, Problem, fact};

impl ClusterState {
    pub(super) fn rolling_change(
        &mut self,
        name: &ModuleName,
        change: &RollingEntry,
        entry: EntryId,
    ) -> Done {
        let revision =
            self.modules.get(name).map(Module::newest_revision).ok_or_else(|| unknown_module(name))?;
        let is_open = self.rolling_restarts.get(name).is_some_and(|rolling| rolling.current().is_some());
        let module = name.clone();
        match change {
            RollingEntry::Begin { servers, previous } => {
                ensure(!is_open, || {
                    let fact =
                        fact!("rolling_open", "a rolling restart of {name} is already in progress", name);
                    Problem::new("rolling_restart_open", fact, format!("farmctl module show {name}"))
                })?;
                self.ensure_can_roll(name, servers)?;
                let rolling = RollingRestart {
                    id: entry.index,
                    servers: servers.iter().map(|server| (server.clone(), Turn::Waiting)).collect(),
                    revision: 0,
                    previous: *previous,
                    cause: Fact::default(),
                };
                self.rolling_restarts.insert(name.clone(), rolling);
                happened(Kind::RollingBegun { module, servers: servers.clone() })
            }
            RollingEntry::Step { id, server, turn, cause } => {
                let is_awaited = |rolling: &&mut RollingRestart| {
                    rolling.id == *id
                        && rolling
                            .awaited()
                            .is_some_and(|(awaited, now)| awaited == server.as_str() && now.leads_to(*turn))
                };
                let rolling =
                    self.rolling_restarts.get_mut(name).filter(is_awaited).ok_or_else(|| none(name))?;
                rolling
                    .servers
                    .iter_mut()
                    .filter(|(known, _)| known == server)
                    .for_each(|(_, now)| *now = *turn);
                if !cause.is_empty() {
                    (rolling.revision, rolling.cause) = (revision, cause.clone());
                    happened(Kind::RollingFailed { module, cause: cause.clone() })
                } else if is_open && rolling.current().is_none() {
                    happened(Kind::RollingEnded { module })
                } else {
                    NO_EVENT
                }
            }
            RollingEntry::Cancel if is_open => {
                let rolling = self.rolling_restarts.get_mut(name).ok_or_else(|| none(name))?;
                rolling.cause = fact!("rolling_by_operator", "an operator has cancelled it");
                happened(Kind::RollingCancelled { module })
            }
            RollingEntry::Cancel => {
                self.rolling_restarts.remove(name).ok_or_else(|| none(name))?;
                NO_EVENT
            }
        }
    }
}

fn none(name: &ModuleName) -> Problem {
    let fact = fact!("rolling_none", "no such rolling restart of {name} is in progress", name);
    Problem::new("no_rolling_restart", fact, format!("farmctl module show {name}"))
}
