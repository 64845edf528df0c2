//! The changes whose dry run reports the consequences for clients.

use farm_proto::schema::Shape;
use farm_proto::v1::{self, PreviewAction};

use super::modules;
use super::output::Json;
use super::route::{Call, object};
use crate::client::{Client, rpc};
use crate::problem::Result;

object! {
    /// `epoch` and `index` are those of Done.
    Changed: Serialize {
        epoch: u64 = Shape::Unsigned(u64::MAX),
        index: u64 = Shape::Unsigned(u64::MAX),
        /// Only after a dry run.
        consequences: Option<v1::Consequences> = Shape::Nullable(&Shape::Object(v1::Consequences::OBJECT)),
    }
}

object! {
    Controlled: Serialize {
        /// Empty after a dry run.
        nodes: Vec<v1::ModuleControlled> = Shape::List(&Shape::Object(v1::ModuleControlled::OBJECT)),
        /// Only after a dry run.
        consequences: Option<v1::Consequences> = Shape::Nullable(&Shape::Object(v1::Consequences::OBJECT)),
    }
}

impl Changed {
    pub(super) fn index(&self) -> u64 {
        self.index
    }
}

impl Controlled {
    pub(super) fn nodes(&self) -> &[v1::ModuleControlled] {
        &self.nodes
    }
}

/// Stops or restarts an application.
pub(super) async fn stop(client: &Client, request: v1::ModuleControlRequest) -> Result<Controlled> {
    let action =
        if request.action() == v1::ModuleAction::Stop { PreviewAction::Stop } else { PreviewAction::Restart };
    let planned = v1::PreviewRequest {
        module: request.module.clone(),
        no_drain: request.no_drain,
        ..on(&request.node, action)
    };
    let consequences = preview(client, planned).await?;
    let nodes = if client.dry_run { Vec::new() } else { modules::control(client, request).await?.nodes };
    Ok(Controlled { nodes, consequences })
}

pub(super) async fn weight(call: Call, request: v1::ModuleWeightRequest) -> Result<Json<Changed>> {
    let v1::ModuleWeightRequest { module, node, weight } = request.clone();
    let planned = v1::PreviewRequest {
        module,
        weights: vec![v1::ServerWeight { node, weight }],
        ..on("", PreviewAction::Weights)
    };
    let done = rpc!(call.client, module_weight, request)?;
    changed(&call.client, done, planned).await
}

pub(super) async fn weights(call: Call, request: v1::ModuleWeightsRequest) -> Result<Json<Changed>> {
    let v1::ModuleWeightsRequest { module, weights } = request.clone();
    let done = rpc!(call.client, module_weights, request)?;
    changed(&call.client, done, v1::PreviewRequest { module, weights, ..on("", PreviewAction::Weights) })
        .await
}

pub(super) async fn maintenance(call: Call, request: v1::MaintenanceOnRequest) -> Result<Json<Changed>> {
    let planned =
        v1::PreviewRequest { no_drain: request.no_drain, ..on(&request.node, PreviewAction::Maintenance) };
    let done = rpc!(call.client, maintenance_on, request)?;
    changed(&call.client, done, planned).await
}

pub(super) async fn leave(client: &Client, request: v1::LeaveRequest) -> Result<Changed> {
    let planned = v1::PreviewRequest { no_drain: request.now, ..on(&request.node, PreviewAction::Leave) };
    let done = rpc!(client, leave, request)?;
    Ok(changed(client, done, planned).await?.body)
}

fn on(node: &str, action: PreviewAction) -> v1::PreviewRequest {
    v1::PreviewRequest { action: action.into(), node: node.into(), ..Default::default() }
}

async fn changed(client: &Client, done: v1::Done, planned: v1::PreviewRequest) -> Result<Json<Changed>> {
    Ok(Json::new(Changed {
        epoch: done.epoch,
        index: done.index,
        consequences: preview(client, planned).await?,
    }))
}

/// The consequences, if the request is a dry run.
async fn preview(client: &Client, planned: v1::PreviewRequest) -> Result<Option<v1::Consequences>> {
    if client.dry_run { rpc!(client, preview, planned).map(Some) } else { Ok(None) }
}
