//! Feature levels: members of different versions use the lowest one until an operator finalizes the next.

use farm_core::command::Body;
use farm_core::fact;
use farm_core::id::FeatureLevel;
use farm_proto::v1;
use futures::future::join_all;
use tonic::Status;

use super::changes::propose;
use super::refuse::invalid;
use crate::handles::Handles;

/// Enables the highest level that all members support. This is irreversible: a version without that level can no longer be a
/// member.
pub(super) async fn finalize(handles: &Handles) -> Result<v1::Done, Status> {
    let snapshot = handles.cluster.snapshot();
    let ask = |node: &farm_core::model::Node| {
        let (id, name) = (node.id, node.name.clone());
        async move { (name, handles.peers.look(id).await.map(|look| look.feature_level)) }
    };
    let mut lowest = u32::MAX;
    for (name, level) in join_all(snapshot.state.nodes.values().map(ask)).await {
        let level = level.ok_or_else(|| {
            let fact =
                fact!("level_unknown", "{name} does not report the feature level that it supports", name);
            invalid("level_unknown", fact, "farmctl node list")
        })?;
        lowest = lowest.min(level);
    }
    propose(handles, Body::FinalizeLevel(FeatureLevel(lowest))).await
}
