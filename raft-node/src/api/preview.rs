//! `farmctl preview`: what an action would do to clients.

use std::collections::{BTreeMap, BTreeSet};

use farm_core::fact;
use farm_core::id::NodeId;
use farm_core::mirror::Mirror;
use farm_core::model::{ModuleName, Role};
use farm_core::preview::{Consequences, PlannedAction, Shares};
use farm_core::state::ClusterState;
use farm_proto::v1::{self, PreviewAction};
use futures::future::join_all;
use tonic::Status;

use super::changes::{named_or_own, parsed_weights};
use super::refuse::{invalid, refused};
use super::{keys, modules};
use crate::handles::Handles;
use crate::health::failing_servers;

/// The open connections of each server, by module; none for a server that did not report.
type Connections = BTreeMap<NodeId, Vec<v1::ModuleSockets>>;

pub(super) async fn preview(
    handles: &Handles,
    request: v1::PreviewRequest,
) -> Result<v1::Consequences, Status> {
    let snapshot = handles.cluster.snapshot();
    let state = &snapshot.state;
    let action = parse(handles, state, &request)?;
    let ((status, reports), open) =
        tokio::join!(handles.health.status_with_reports(), connections(handles, state));
    let all = action
        .consequences(state, &healthy(status), &failing_servers(state, &reports))
        .map_err(|problem| refused(&problem))?;
    Ok(v1::Consequences { modules: all.iter().map(|module| to_wire(module, state, &open)).collect() })
}

fn parse(
    handles: &Handles,
    state: &ClusterState,
    request: &v1::PreviewRequest,
) -> Result<PlannedAction, Status> {
    let (module, drain) = (ModuleName(request.module.clone()), !request.no_drain);
    Ok(match request.action() {
        PreviewAction::Stop | PreviewAction::Restart => {
            // The secondary does not take over while the primary restarts, so clients notice the same as if both stopped.
            let primary = state.mirror(&module).ok().and_then(Mirror::primary);
            let holder = state.modules.get(&module).and_then(|module| module.exclusive()?.holder());
            let restarts_primary = request.action() == PreviewAction::Restart
                && (primary.is_some_and(|primary| primary.eq_ignore_ascii_case(&request.node))
                    || holder.is_some_and(|holder| state.node_named(&request.node) == Some(holder)));
            let node = if restarts_primary { "" } else { &request.node };
            PlannedAction::Stop {
                nodes: modules::controlled_nodes(handles, &module, node, v1::ModuleAction::Stop)?,
                module,
                drain,
            }
        }
        PreviewAction::Weights => {
            modules::module(state, &module)?;
            PlannedAction::Weights(module, parsed_weights(handles, &request.weights)?)
        }
        PreviewAction::Maintenance => {
            PlannedAction::Maintenance { node: named_or_own(handles, &request.node)?, drain }
        }
        PreviewAction::Leave => {
            let node = named_or_own(handles, &request.node)?;
            if !drain {
                keys::ensure_can_shut_out(handles, node)?;
            }
            PlannedAction::Leave { node, drain }
        }
        PreviewAction::Unspecified => {
            return Err(invalid(
                "bad_request",
                fact!("unknown_action", "the request has no known action"),
                "farmctl preview --help",
            ));
        }
    })
}

/// The nodes that can accept clients. The status has them also on a node that receives no renewals.
fn healthy(status: v1::StatusResponse) -> BTreeSet<NodeId> {
    let accepts = |node: &v1::NodeStatus| {
        let has_lease = !node.lease_known || node.lease_left_ms > 0;
        (node.heard || node.restarting)
            && has_lease
            && node.filter_ok != Some(false)
            && node.reachability() != v1::Reachability::Unreached
    };
    status.nodes.into_iter().filter(accepts).filter_map(|status| Some(NodeId(status.node?.id))).collect()
}

async fn connections(handles: &Handles, state: &ClusterState) -> Connections {
    let servers = state.nodes.values().filter(|node| node.role == Role::Server && !state.has_returned(node));
    let ask = |id| async move {
        (id, handles.peers.connections(id, v1::ConnectionsRequest {}).await.unwrap_or_default().modules)
    };
    let servers: Vec<NodeId> = servers.map(|node| node.id).collect();
    join_all(servers.into_iter().map(ask)).await.into_iter().collect()
}

fn to_wire(consequences: &Consequences, state: &ClusterState, open: &Connections) -> v1::ModuleConsequences {
    let Consequences { module, before, after, drain } = consequences;
    let count = |buckets: usize| u32::try_from(buckets).unwrap_or(u32::MAX);
    let open_on = |node: NodeId| Some(open.get(&node)?.iter().find(|open| open.module == module.0)?.sockets);
    let share = |node: &NodeId| {
        let of = |shares: &Shares| shares.get(node).copied().map_or(0, count);
        v1::ShareChange {
            node: state.name_of(*node),
            before: of(before),
            after: of(after),
            connections: open_on(*node),
        }
    };
    v1::ModuleConsequences {
        module: module.0.clone(),
        shares: open.keys().map(share).collect(),
        buckets: count(state.buckets),
        buckets_moved: count(consequences.moved()),
        connections: consequences.connections(open_on),
        drain_ms: drain.as_millis(),
        served_before: !before.is_empty(),
        served_after: !after.is_empty(),
    }
}
