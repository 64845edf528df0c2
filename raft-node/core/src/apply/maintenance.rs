//! Maintenance: servers that get no clients while an operator works on them.

use super::{Done, ensure, happened};
use crate::event::Kind;
use crate::id::NodeId;
use crate::limits;
use crate::model::{Maintenance, Role};
use crate::state::ClusterState;
use crate::time::UnixTime;
use crate::{Problem, fact};

impl ClusterState {
    pub(super) fn maintenance_on(&mut self, id: NodeId, maintenance: &Maintenance) -> Done {
        let node = self.member(id)?;
        let name = node.name.clone();
        ensure(node.role == Role::Server, || {
            let fact = fact!(
                "witness_maintenance",
                "{name} is a witness and serves no clients: stop it without maintenance",
                name
            );
            Problem::new("witness", fact, "farmctl node list")
        })?;
        check_reason(&maintenance.reason)?;
        ensure(maintenance.until.is_none_or(|until| until > maintenance.since), || {
            let fact = fact!("maintenance_in_past", "the end of the maintenance is not in the future");
            Problem::new("bad_until", fact, format!("farmctl node maintenance on {name} --until 30m"))
        })?;
        let others = self.nodes.values().filter(|n| n.id != id && n.role == Role::Server);
        ensure(others.into_iter().any(|n| self.takes_part(n)), || {
            let fact = fact!(
                "maintenance_of_last",
                "{name} is the last server that takes part: no other server could take over its clients",
                name
            );
            Problem::new("last_server", fact, "farmctl node list")
        })?;
        self.maintenance.insert(id, maintenance.clone());
        let Maintenance { until, reason, .. } = maintenance.clone();
        happened(Kind::MaintenanceOn { name, until, reason })
    }

    pub(super) fn maintenance_off(&mut self, id: NodeId, due: Option<UnixTime>) -> Done {
        let name = self.member(id)?.name.clone();
        let Some(maintenance) = self.maintenance.get(&id) else {
            let fact = fact!("not_in_maintenance", "{name} is not in maintenance", name);
            return Err(Problem::new("no_maintenance", fact, "farmctl node list"));
        };
        ensure(due.is_none() || maintenance.until == due, || {
            let fact =
                fact!("maintenance_end_changed", "the end of the maintenance of {name} has changed", name);
            Problem::new("no_maintenance", fact, "farmctl node list")
        })?;
        self.maintenance.remove(&id);
        happened(Kind::MaintenanceOff { name, due: due.is_some() })
    }
}

fn check_reason(reason: &str) -> Result<(), Problem> {
    let good = reason.len() <= limits::REASON && !reason.chars().any(char::is_control);
    ensure(good, || {
        let fact = fact!(
            "bad_reason",
            "the reason must be one line of at most {limit} bytes",
            limit = limits::REASON
        );
        Problem::new("bad_reason", fact, "farmctl node maintenance on --help")
    })
}
