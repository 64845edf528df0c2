//! `farmctl firewall`: finds blocked ports between the nodes, and opens them.

use farm_core::code::ConditionCode;
use farm_core::id::NodeId;
use farm_core::model::ModuleName;
use farm_proto::v1;
use futures::future::join_all;
use tonic::Status;

use super::changes::{named_or_all, named_or_own};
use super::modules;
use super::refuse::refused;
use crate::handles::Handles;

pub(super) async fn check(
    handles: &Handles,
    request: v1::FirewallCheckRequest,
) -> Result<v1::FirewallCheckResponse, Status> {
    let request = &peer_request(handles, request.module, false)?;
    let ask = |node: NodeId| async move { (node, handles.peers.firewall(node, request.clone()).await) };
    let mut response = v1::FirewallCheckResponse::default();
    for (node, answer) in join_all(named_or_all(handles, "")?.into_iter().map(ask)).await {
        match answer {
            Ok(answer) => {
                response.blocked.extend(answer.blocked);
                response.nodes.extend(answer.firewall);
            }
            Err(problem) => response.nodes.push(v1::NodeFirewall {
                node: handles.cluster.snapshot().state.name_of(node),
                manager: String::new(),
                commands: vec![local_command(&request.module)],
                coded_failed: farm_wire::coded(&problem.observed()),
                failed: problem.fact,
            }),
        }
    }
    if !request.module.is_empty() {
        let codes = [ConditionCode::PortBlocked, ConditionCode::ConnectionsFailing];
        response.faults = handles.health.status().await.conditions;
        response.faults.retain(|c| c.resource == request.module && ConditionCode::is_among(&c.code, &codes));
    }
    Ok(response)
}

pub(super) async fn open(
    handles: &Handles,
    request: v1::FirewallOpenRequest,
) -> Result<v1::NodeFirewall, Status> {
    let node = named_or_own(handles, &request.node)?;
    let answer = handles.peers.firewall(node, peer_request(handles, request.module, true)?).await;
    Ok(answer.map_err(|problem| refused(&problem))?.firewall.unwrap_or_default())
}

fn peer_request(handles: &Handles, module: String, open: bool) -> Result<v1::PeerFirewallRequest, Status> {
    if !module.is_empty() {
        modules::module(&handles.cluster.snapshot().state, &ModuleName(module.clone()))?;
    }
    Ok(v1::PeerFirewallRequest { module, open })
}

/// What to run on a node that the others cannot call.
fn local_command(module: &str) -> String {
    if module.is_empty() {
        "farmctl firewall open".into()
    } else {
        format!("farmctl firewall open --module {module}")
    }
}
