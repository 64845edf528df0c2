//! The actions that continue after their response. Each states its goal, from which its operation is derived.

use farm_proto::v1;
use farm_telemetry::journal::now_ms;

use super::goal::{Goal, LongAction, id_of, life, member, run_of};
use super::operations::Accepted;
use super::previews::{self, Changed, Controlled};
use super::route::Call;
use super::{farm, modules};
use crate::client::rpc;
use crate::problem::Result;

pub(super) async fn start(
    call: Call,
    request: v1::ModuleControlRequest,
) -> Result<Accepted<v1::ModuleControlResponse>> {
    let module = request.module.clone();
    let response = modules::control(&call.client, request).await?;
    let goal = on_servers(LongAction::Start, module, &response.nodes);
    Ok(Accepted::new(&call, response, Some(goal)).await)
}

/// Stops or restarts an application.
pub(super) async fn stop(call: Call, request: v1::ModuleControlRequest) -> Result<Accepted<Controlled>> {
    let action =
        if request.action() == v1::ModuleAction::Stop { LongAction::Stop } else { LongAction::Restart };
    let module = request.module.clone();
    let response = previews::stop(&call.client, request).await?;
    let goal = (!call.client.dry_run).then(|| on_servers(action, module, response.nodes()));
    Ok(Accepted::new(&call, response, goal).await)
}

fn on_servers(action: LongAction, module: String, servers: &[v1::ModuleControlled]) -> Goal {
    let nodes = servers.iter().map(|server| server.name.clone()).collect();
    Goal { action, module, nodes, index: 0, mark: 0 }
}

pub(super) async fn swap(call: Call, request: v1::ModuleSwapRequest) -> Result<Accepted<v1::PrimaryChange>> {
    let change = rpc!(call.client, module_swap, request.clone())?;
    Ok(promotion(&call, &request.module, change, request.dry_run).await)
}

pub(super) async fn prim(call: Call, request: v1::ModulePrimRequest) -> Result<Accepted<v1::PrimaryChange>> {
    let change = rpc!(call.client, module_prim, request.clone())?;
    Ok(promotion(&call, &request.module, change, request.dry_run).await)
}

pub(super) async fn force(
    call: Call,
    request: v1::ModuleForceRequest,
) -> Result<Accepted<v1::PrimaryChange>> {
    let change = rpc!(call.client, module_force, request.clone())?;
    Ok(promotion(&call, &request.module, change, request.dry_run).await)
}

async fn promotion(
    call: &Call,
    module: &str,
    change: v1::PrimaryChange,
    dry_run: bool,
) -> Accepted<v1::PrimaryChange> {
    let goal = (!dry_run).then(|| Goal::on(LongAction::Primary, module, &change.to));
    Accepted::new(call, change, goal).await
}

pub(super) async fn verify(
    call: Call,
    request: v1::ModuleVerifyRequest,
) -> Result<Accepted<v1::ModuleVerifyResponse>> {
    let begun = rpc!(call.client, module_verify, request.clone())?;
    let mark = begun.previous.map_or(0, |result| result.at_ms);
    let goal = Goal { mark, ..Goal::on(LongAction::Verify, &request.module, &begun.node) };
    Ok(Accepted::new(&call, begun, (!request.dry_run).then_some(goal)).await)
}

pub(super) async fn restart_daemon(
    call: Call,
    request: v1::NodeRestartRequest,
) -> Result<Accepted<v1::Done>> {
    let status = before(&call).await;
    let mark = member(&status, &request.node).map_or(0, run_of);
    let done = rpc!(call.client, node_restart, request.clone())?;
    let goal = Goal { index: done.index, mark, ..Goal::on(LongAction::RestartDaemon, "", &request.node) };
    Ok(Accepted::with_status(&call, done, (!call.client.dry_run).then_some(goal), &status).await)
}

pub(super) async fn remove(call: Call, request: v1::LeaveRequest) -> Result<Accepted<Changed>> {
    let mark = member(&before(&call).await, &request.node).map_or(0, id_of);
    let goal = Goal { mark, ..Goal::on(LongAction::Remove, "", &request.node) };
    let response = previews::leave(&call.client, request).await?;
    let goal = (!call.client.dry_run).then(|| Goal { index: response.index(), ..goal });
    Ok(Accepted::new(&call, response, goal).await)
}

pub(super) async fn drill(call: Call, request: v1::DrillRequest) -> Result<Accepted<v1::DrillResponse>> {
    let (status, module) = (before(&call).await, &request.module);
    let drill = farm::drill(&call.client, request.clone()).await?;
    let (action, mark) = if module.is_empty() {
        (LongAction::Freeze, now_ms() + drill.begins_in_ms + drill.for_ms)
    } else {
        (LongAction::Kill, life(&status, module, &drill.name).map_or(0, |life| life.since_ms))
    };
    let goal = Goal { mark, ..Goal::on(action, module, &drill.name) };
    Ok(Accepted::new(&call, drill, (!request.dry_run).then_some(goal)).await)
}

/// The status before an action. An error is ignored, because the action then reports its own refusal.
async fn before(call: &Call) -> v1::StatusResponse {
    call.client.status().await.unwrap_or_default()
}
