//! The actions that continue after their response. Each states its goal, from which its operation is derived.

use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_view::goal::{Goal, LongAction};

use super::operations::Accepted;
use super::previews::{self, Changed, Controlled};
use super::route::Call;
use super::{farm, modules};
use crate::client::rpc;
use crate::problem::Result;

/// Starts an application, or mounts or unmounts its data. None of these takes clients away.
pub(super) async fn start(
    call: Call,
    request: v1::ModuleControlRequest,
) -> Result<Accepted<v1::ModuleControlResponse>> {
    let (action, module) = (request.action(), request.module.clone());
    let response = modules::control(&call.client, request).await?;
    let goal = Goal::control(action, &module, &response.nodes);
    Ok(Accepted::new(&call, response, Some(goal)).await)
}

/// Stops or restarts an application.
pub(super) async fn stop(call: Call, request: v1::ModuleControlRequest) -> Result<Accepted<Controlled>> {
    let (action, module) = (request.action(), request.module.clone());
    let response = previews::stop(&call.client, request).await?;
    let goal = (!call.client.dry_run).then(|| Goal::control(action, &module, response.nodes()));
    Ok(Accepted::new(&call, response, goal).await)
}

pub(super) async fn roll(
    call: Call,
    request: v1::ModuleRollingRestartRequest,
) -> Result<Accepted<v1::ModuleRollingRestartResponse>> {
    let begun = rpc!(call.client, module_rolling_restart, request.clone())?;
    let goal = (!call.client.dry_run).then(|| Goal::roll(&request.module, &begun));
    Ok(Accepted::new(&call, begun, goal).await)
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
    let goal = Goal::verify(&request.module, &begun);
    Ok(Accepted::new(&call, begun, (!request.dry_run).then_some(goal)).await)
}

pub(super) async fn restart_daemon(
    call: Call,
    request: v1::NodeRestartRequest,
) -> Result<Accepted<v1::Done>> {
    let status = before(&call).await;
    let done = rpc!(call.client, node_restart, request.clone())?;
    let goal = Goal::restart_daemon(&status, &request.node, done.index);
    Ok(Accepted::with_status(&call, done, (!call.client.dry_run).then_some(goal), &status).await)
}

pub(super) async fn remove(call: Call, request: v1::LeaveRequest) -> Result<Accepted<Changed>> {
    let status = before(&call).await;
    let response = previews::leave(&call.client, request.clone()).await?;
    let goal = (!call.client.dry_run).then(|| Goal::remove(&status, &request.node, response.index()));
    Ok(Accepted::new(&call, response, goal).await)
}

pub(super) async fn drill(call: Call, request: v1::DrillRequest) -> Result<Accepted<v1::DrillResponse>> {
    let (status, module) = (before(&call).await, &request.module);
    let drill = farm::drill(&call.client, request.clone()).await?;
    // Without the buckets, as a server that knows only the id will judge it.
    let mut goal = Goal { buckets: 0, whole_farm: false, ..Goal::drill(&status, module, &drill.name) };
    if goal.action == LongAction::Freeze {
        goal.mark = now_ms() + drill.begins_in_ms + drill.for_ms;
    }
    Ok(Accepted::new(&call, drill, (!request.dry_run).then_some(goal)).await)
}

/// The status before an action. An error is ignored, because the action then reports its own refusal.
async fn before(call: &Call) -> v1::StatusResponse {
    call.client.status().await.unwrap_or_default()
}
