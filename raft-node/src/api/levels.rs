//! Feature levels: members of different versions use the lowest one until an operator finalizes the next.

use std::collections::BTreeMap;

use farm_core::command::Body;
use farm_core::id::FeatureLevel;
use farm_core::{Fact, Problem, fact};
use farm_proto::v1;
use futures::future::join_all;
use tonic::Status;

use super::changes::propose;
use super::refuse::{invalid, refused};
use crate::handles::Handles;

/// Enables the highest level that all members support. This is irreversible: a version without that level can no longer be a
/// member.
pub(super) async fn finalize(handles: &Handles) -> Result<v1::Done, Status> {
    let snapshot = handles.cluster.snapshot();
    let ask = |node: &farm_core::model::Node| {
        let (id, name) = (node.id, node.name.clone());
        async move { (name, handles.peers.look(id).await.map(|look| look.feature_level)) }
    };
    let mut by_level: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    for (name, level) in join_all(snapshot.state.nodes.values().map(ask)).await {
        let level = level.ok_or_else(|| {
            let fact =
                fact!("level_unknown", "{name} does not report the feature level that it supports", name);
            invalid("level_unknown", fact, "farmctl node list")
        })?;
        by_level.entry(level).or_default().push(name);
    }
    let (lowest, oldest) = by_level.pop_first().unwrap_or_default();
    if lowest <= snapshot.state.level.0 {
        let fact = if by_level.is_empty() {
            fact!(
                "level_is_final",
                "there is no upgrade to finish: the cluster already uses feature level {lowest}, the highest that its nodes support",
                lowest
            )
        } else {
            fact!(
                "level_awaits_nodes",
                "the upgrade is not complete: first install the new version on {nodes}",
                nodes = Fact::all_of(&oldest)
            )
        };
        return Err(refused(&Problem::new("bad_level", fact, "farmctl node list --json")));
    }
    propose(handles, Body::FinalizeLevel(FeatureLevel(lowest))).await
}
