//! The calls about the past: traffic and incidents.

use farm_core::model::ModuleName;
use farm_core::state::ClusterState;
use farm_core::{Problem, fact};
use farm_proto::v1;
use tonic::Status;

use super::refuse::refused;
use crate::handles::Handles;

pub(super) async fn traffic(h: &Handles, request: v1::HistoryRequest) -> Result<v1::HistoryResponse, Status> {
    ensure_known(&h.cluster.snapshot().state, &request.module, &request.node).map_err(|p| refused(&p))?;
    Ok(h.health.traffic(&request).await)
}

pub(super) async fn incidents(
    h: &Handles,
    request: v1::IncidentsRequest,
) -> Result<v1::IncidentsResponse, Status> {
    ensure_known(&h.cluster.snapshot().state, &request.module, "").map_err(|p| refused(&p))?;
    Ok(h.health.list_incidents(&request).await)
}

/// An empty name means all.
fn ensure_known(state: &ClusterState, module: &str, node: &str) -> Result<(), Problem> {
    if !module.is_empty() && !state.modules.contains_key(&ModuleName(module.into())) {
        let fact = fact!("unknown_module", "there is no module {name}", name = module);
        return Err(Problem::new("unknown_module", fact, "farmctl module list"));
    }
    if !node.is_empty() && state.node_named(node).is_none() {
        let fact = fact!("unknown_node", "there is no node {name}", name = node);
        return Err(Problem::new("unknown_node", fact, "farmctl node list"));
    }
    Ok(())
}
