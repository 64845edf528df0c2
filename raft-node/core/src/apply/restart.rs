//! Planned restarts of a daemon.

use super::{Done, ensure, happened};
use crate::event::Kind;
use crate::id::{EntryId, NodeId};
use crate::restart::{RESTART_LEASE_MAX, Restart};
use crate::state::ClusterState;
use crate::time::Span;
use crate::{Problem, fact};

impl ClusterState {
    pub(super) fn restart_begin(&mut self, id: NodeId, lease: Span, everybody: bool, entry: EntryId) -> Done {
        let name = self.member(id)?.name.clone();
        let cure = || format!("farmctl node restart {name}");
        ensure(lease <= RESTART_LEASE_MAX, || {
            let fact = fact!(
                "lease_too_long",
                "a lease of {lease} is too long; the limit is {limit}",
                lease,
                limit = RESTART_LEASE_MAX
            );
            Problem::new("lease_too_long", fact, cure())
        })?;
        ensure(everybody || !self.needs_everybody(id), || {
            let fact = fact!(
                "lease_for_all",
                "without {name}, no node could renew its lease: all nodes need longer leases",
                name
            );
            Problem::new("lease_for_all", fact, cure())
        })?;
        // A restart that has ended but is still recorded does not block the next one, because the longer leases are the same.
        if let Some(other) = self.restarts.iter().find(|(_, r)| r.over.is_none()).map(|(id, _)| *id) {
            let fact = fact!(
                "restart_in_progress",
                "the daemon of {name} is being restarted",
                name = self.name_of(other)
            );
            return Err(Problem::new("restart_open", fact, "farmctl watch"));
        }
        ensure(!self.restarts.contains_key(&id), || {
            let fact = fact!(
                "restart_too_soon",
                "the longer leases of the last restart of {name} may still be valid",
                name
            );
            Problem::new("restart_open", fact, "farmctl watch")
        })?;
        self.restarts.insert(id, Restart { entry, lease, everybody, over: None });
        happened(Kind::RestartBegun { name })
    }

    pub(super) fn restart_end(&mut self, id: NodeId, begun: EntryId) -> Done {
        let (name, over) = (self.name_of(id), self.epoch.next());
        let restart = self.restarts.get_mut(&id).filter(|r| r.entry == begun && r.over.is_none());
        let restart = restart.ok_or_else(|| no_restart(&name))?;
        restart.over = Some(over);
        happened(Kind::RestartEnded { name })
    }

    pub(super) fn restart_forget(&mut self, id: NodeId, begun: EntryId) -> Done {
        let name = self.name_of(id);
        let is_over = self.restarts.get(&id).is_some_and(|r| r.entry == begun && r.over.is_some());
        ensure(is_over, || no_restart(&name))?;
        self.restarts.remove(&id);
        Ok((Vec::new(), None))
    }

    /// Whether the electors other than `id` are too few to grant a lease.
    #[must_use]
    pub fn needs_everybody(&self, id: NodeId) -> bool {
        !self.electors.majority(|elector| elector != id)
    }
}

fn no_restart(name: &str) -> Problem {
    Problem::new(
        "no_restart",
        fact!("no_restart", "no such restart of {name} is in progress", name),
        "farmctl cluster status",
    )
}
