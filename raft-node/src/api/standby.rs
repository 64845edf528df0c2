//! Calls that choose the active server of a standby module. `farm_core::standby` decides what is allowed.

use farm_core::command::Command;
use farm_core::id::NodeId;
use farm_core::model::{Module, ModuleName};
use farm_core::standby::{StandbyEntry, Unfit};
use farm_core::state::ClusterState;
use farm_proto::v1;
use futures::future::join_all;
use tonic::Status;

use super::changes::{done, named, submit};
use super::refuse::refused;
use super::{dry_run, modules};
use crate::handles::Handles;
use crate::health::service_obstacle;

/// Whether `module` is a standby module.
pub(super) fn is_standby(handles: &Handles, module: &ModuleName) -> bool {
    handles.cluster.snapshot().state.modules.get(module).is_some_and(|module| module.standby.is_some())
}

/// Makes `node` the active server or, without one, the best other server.
pub(super) async fn activate(
    handles: &Handles,
    name: &ModuleName,
    node: Option<&str>,
    is_dry_run: bool,
) -> Result<v1::PrimaryChange, Status> {
    let snapshot = handles.cluster.snapshot();
    let state = &snapshot.state;
    let unfit = unfit(handles, state, name).await;
    let planned = match node {
        Some(node) => {
            let id = named(handles, node)?;
            state.make_active(name, id, &unfit).map(|command| (id, command))
        }
        None => state.swap_standby(name, &unfit),
    };
    let (to, command) = planned.map_err(|problem| refused(&problem))?;
    let from = modules::module(state, name)?.incumbent().map(|id| state.name_of(id)).unwrap_or_default();
    done(dry_run::scope(is_dry_run, submit(handles, command)).await?)?;
    Ok(v1::PrimaryChange { from, to: state.name_of(to), standby: true, ..Default::default() })
}

/// Marks the servers that do not respond as not ready, because they cannot report that themselves.
pub(super) async fn forget_absent(
    handles: &Handles,
    state: &ClusterState,
    name: &ModuleName,
) -> Result<(), Status> {
    let Some(standby) = state.modules.get(name).and_then(Module::exclusive) else { return Ok(()) };
    for node in absent(handles, state, standby.ready.iter().copied().collect()).await {
        done(submit(handles, Command::any(StandbyEntry::Ready(node, false).of(name))).await?)?;
    }
    Ok(())
}

async fn unfit(handles: &Handles, state: &ClusterState, name: &ModuleName) -> Unfit {
    let absent = absent(handles, state, state.nodes.keys().copied().collect()).await;
    let looks = handles.peers.looks(state.nodes.keys().copied().filter(|id| !absent.contains(id))).await;
    let faults = looks.iter().filter_map(|(id, look)| {
        Some((*id, service_obstacle(&state.name_of(*id), look, state.modules.get_key_value(name)?)?))
    });
    Unfit { absent, faults: faults.collect() }
}

async fn absent(handles: &Handles, state: &ClusterState, nodes: Vec<NodeId>) -> Vec<NodeId> {
    let ask = |id| async move { modules::is_absent(handles, state, id).await.then_some(id) };
    join_all(nodes.into_iter().map(ask)).await.into_iter().flatten().collect()
}
