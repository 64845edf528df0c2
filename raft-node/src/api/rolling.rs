//! The calls that begin, cancel or precede a rolling restart.

use farm_core::id::NodeId;
use farm_core::model::ModuleName;
use farm_core::rolling::{RollingEntry, RollingRestart};
use farm_core::{Problem, fact};
use farm_proto::v1;
use tonic::Status;

use super::changes::{done, submit, try_commands};
use super::modules;
use super::refuse::refused;
use crate::handles::Handles;
use crate::health::failing_servers;

pub(super) async fn restart(
    handles: &Handles,
    request: v1::ModuleRollingRestartRequest,
) -> Result<v1::ModuleRollingRestartResponse, Status> {
    let name = ModuleName(request.module);
    let (servers, entry) = if request.cancel {
        (Vec::new(), RollingEntry::Cancel)
    } else {
        let (servers, previous) = plan(handles, &name, 0).await?;
        (servers.clone(), RollingEntry::Begin { servers, previous })
    };
    let index = done(submit(handles, entry.of(&name)).await?)?.index;
    Ok(v1::ModuleRollingRestartResponse { servers, index })
}

/// Rolls back. If the rolling restart were refused only afterwards, a second try would restore the faulty revision.
pub(super) async fn rollback(
    handles: &Handles,
    request: v1::ModuleRollbackRequest,
) -> Result<v1::ModuleApplyResponse, Status> {
    if request.if_rolling_possible {
        let name = ModuleName(request.module.clone());
        let (servers, previous) = plan(handles, &name, 1).await?;
        let begin = RollingEntry::Begin { servers, previous }.of(&name);
        try_commands(handles, &handles.cluster.snapshot().state, [begin])
            .map_err(|problem| refused(&not_rolled_back(problem, &request)))?;
    }
    modules::rollback(handles, request).await
}

/// The next step of `problem` itself may be a restart, which would start the faulty revision.
fn not_rolled_back(problem: Problem, request: &v1::ModuleRollbackRequest) -> Problem {
    let v1::ModuleRollbackRequest { module, revision, .. } = request;
    let cure = match (problem.code.as_ref(), revision) {
        ("rolling_restart_open", _) => format!("farmctl module restart {module} --rolling --cancel"),
        ("rolling_restart_impossible", 0) => format!("farmctl module rollback {module}"),
        ("rolling_restart_impossible", _) => {
            format!("farmctl module rollback {module} --revision {revision}")
        }
        _ => return problem,
    };
    let fact =
        fact!("not_rolled_back", "{module} was not rolled back: {why}", module, why = problem.observed());
    Problem::new(problem.code, fact, cure)
}

/// The servers in the order of their restarts, and the revision to which a rollback would return. The restarts will come after
/// `new_revisions` further revisions.
async fn plan(
    handles: &Handles,
    name: &ModuleName,
    new_revisions: u64,
) -> Result<(Vec<String>, u64), Status> {
    // Refuses a module without scripts.
    modules::controlled_nodes(handles, name, "", v1::ModuleAction::Restart)?;
    let (reports, snapshot) = (handles.health.reports().await, handles.cluster.snapshot());
    let state = &snapshot.state;
    let module = modules::module(state, name)?;
    let newest = module.newest_revision() + new_revisions;
    let last_failed = state
        .rolling_restarts
        .get(name)
        .and_then(RollingRestart::failed)
        .and_then(|server| state.node_named(server));
    // A server that has failed may be repaired by now. If the last rolling restart has broken it, no other one must go first.
    let is_retried = |life: &v1::ModuleLife| {
        Some(NodeId(life.node)) == last_failed || (life.failed && life.revision != newest)
    };
    let all = reports.values().flat_map(|report| &report.lives).filter(|life| life.module == name.0);
    let mut lives: Vec<&v1::ModuleLife> =
        all.filter(|life| (life.wanted && !life.failed) || is_retried(life)).collect();
    let failing = failing_servers(state, &reports);
    // A server that fails its clients goes early, because the turn of the only sound one would stop the rolling restart.
    // An active server goes last, so that its clients move only once. So does this one, whose loss then delays no other.
    lives.sort_by_key(|life| {
        let node = NodeId(life.node);
        (
            !is_retried(life),
            !failing.contains(&(name.clone(), node)),
            module.incumbent() == Some(node),
            node == handles.cluster.me(),
        )
    });
    let previous = lives
        .iter()
        .filter(|life| !is_retried(life) && life.revision != newest)
        .map(|life| life.revision)
        .max();
    Ok((lives.iter().map(|life| state.name_of(NodeId(life.node))).collect(), previous.unwrap_or(0)))
}
