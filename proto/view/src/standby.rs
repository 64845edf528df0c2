//! Standby modules in a status.

use farm_proto::v1;

use crate::BUCKETS;
use crate::goal::member;
use crate::mirror::{in_transition, runs_application};

/// The standby module called `name`.
#[must_use]
pub fn named<'a>(
    status: &'a v1::StatusResponse,
    name: &str,
) -> Option<(&'a v1::ModuleStatus, &'a v1::StandbyStatus)> {
    let module = status.modules.iter().find(|entry| entry.module.as_ref().is_some_and(|m| m.name == name))?;
    Some((module, module.standby.as_ref()?))
}

/// Whether the active server of a standby module has all clients, and has finished its scripts.
#[must_use]
pub fn is_served(status: &v1::StatusResponse, module: &v1::ModuleStatus) -> bool {
    let active = module.standby.as_ref().and_then(|standby| member(status, &standby.active)?.node.as_ref());
    active.is_some_and(|active| {
        let is_up = |life: &v1::ModuleLife| {
            life.node == active.id && life.place() == v1::Place::Prim && !in_transition(life)
        };
        (module.lives.is_empty() || module.lives.iter().any(is_up))
            && module.shares.iter().any(|share| (share.node, share.buckets) == (active.id, BUCKETS))
    })
}

/// Whether the application of `life` would answer clients. Without `start_prim`, that of a standby server does.
#[must_use]
pub fn accepts_clients(module: &v1::ModuleStatus, life: &v1::ModuleLife) -> bool {
    let runs_everywhere = module.standby.as_ref().is_some_and(|standby| standby.stop_after_ms.is_none());
    runs_application(life) || (runs_everywhere && life.place() == v1::Place::Second)
}

/// Whether the application of a standby module with `start_prim` does not serve on `node`, although that may own buckets.
#[must_use]
pub fn is_inactive(module: &v1::ModuleStatus, node: &v1::Node) -> bool {
    module
        .standby
        .as_ref()
        .is_some_and(|standby| standby.stop_after_ms.is_some() && standby.active != node.name)
}
