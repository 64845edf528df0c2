//! The routes of the farm and its servers that are more than one plain call.

use axum::http::StatusCode;
use farm_proto::schema::Shape;
use farm_proto::v1;

use super::output::Json;
use super::route::{Call, object};
use crate::client::{Client, rpc};
use crate::problem::{Problem, Result};

object! {
    /// An absent setting stays as it is.
    FarmSettings: Deserialize {
        name: Option<String> = Shape::Text,
        profile: Option<i32> = v1::Profile::SHAPE,
    }
}

pub(super) async fn set(call: Call, settings: FarmSettings) -> Result<Json<v1::Done>> {
    // These are two commands. The dry run keeps the first from being applied if the second is invalid.
    apply(&Client { dry_run: true, ..call.client.clone() }, &settings).await?;
    apply(&call.client, &settings).await.map(Json::new)
}

async fn apply(client: &Client, settings: &FarmSettings) -> Result<v1::Done> {
    let mut done = None;
    if let Some(name) = settings.name.clone() {
        done = Some(rpc!(client, cluster_rename, v1::ClusterRenameRequest { name })?);
    }
    if let Some(profile) = settings.profile {
        done = Some(rpc!(client, profile_set, v1::ProfileSetRequest { profile })?);
    }
    done.ok_or_else(|| Problem::bad_request("name or profile is required"))
}

/// The status of a member. An empty list from another node would look like a farm without servers or modules.
pub(super) async fn member_status(client: &Client) -> Result<v1::StatusResponse> {
    Some(client.status().await?).filter(|status| status.member).ok_or_else(|| {
        Problem::new("not_a_member", "this node belongs to no cluster", "farmctl cluster status")
            .with_status(StatusCode::CONFLICT)
    })
}

pub(super) async fn tie_break(call: Call, _: v1::StatusRequest) -> Result<Json<v1::TieBreakResponse>> {
    Ok(Json::new(v1::TieBreakResponse { tie_break: member_status(&call.client).await?.tie_break }))
}

object! {
    NodeList: Serialize {
        nodes: Vec<v1::NodeStatus> = Shape::List(&Shape::Object(v1::NodeStatus::OBJECT)),
    }
}

pub(super) async fn servers(call: Call, _: v1::StatusRequest) -> Result<Json<NodeList>> {
    Ok(Json::new(NodeList { nodes: member_status(&call.client).await?.nodes }))
}

object! {
    NodePath: Deserialize {
        node: String = Shape::Text,
    }
}

pub(super) async fn server(call: Call, path: NodePath) -> Result<Json<v1::NodeStatus>> {
    find_node(&call.client, &path.node).await.map(Json::new)
}

/// Nodes do not exchange their counters, so only the node itself can answer.
pub(super) async fn counters(
    call: Call,
    NodePath { node: name }: NodePath,
) -> Result<Json<v1::CountersResponse>> {
    let counters = rpc!(call.client, counters, v1::CountersRequest {})?;
    if find_node(&call.client, &name).await?.node.is_some_and(|node| node.id == counters.answered_by) {
        return Ok(Json::new(counters));
    }
    let fact = format!("only {name} has the counters of its filter");
    Err(Problem::new("other_node", fact, format!("send the request to {name}"))
        .with_status(StatusCode::CONFLICT))
}

pub(super) async fn drill(client: &Client, request: v1::DrillRequest) -> Result<v1::DrillResponse> {
    let is_named = !request.node.is_empty() || !request.module.is_empty();
    if is_named == request.leader {
        return Err(Problem::bad_request(
            "a drill needs one target: node, leader, or module with an optional node",
        ));
    }
    rpc!(client, drill, request)
}

async fn find_node(client: &Client, name: &str) -> Result<v1::NodeStatus> {
    let mut nodes = member_status(client).await?.nodes.into_iter();
    nodes.find(|status| status.node.as_ref().is_some_and(|node| node.name == name)).ok_or_else(|| {
        Problem::new("unknown_node", format!("there is no node {name}"), "farmctl node list")
            .with_status(StatusCode::NOT_FOUND)
    })
}
