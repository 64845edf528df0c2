//! `snapshot`: collects a support snapshot from all nodes that respond.

use std::sync::Arc;

use farm_core::id::NodeId;
use farm_proto::v1;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::Streamed;
use super::changes::named_or_all;
use crate::handles::Handles;
use crate::operations::collect::{json, redacted};

/// Pieces buffered for the client. The number is small because a piece can have several MiB.
const QUEUE_CAPACITY: usize = 4;

type Parts = mpsc::Sender<Result<v1::CollectedPart, Status>>;

/// Streams the pieces of one node or of all nodes as they arrive. The pieces of each node stay in order.
pub(super) fn collect(
    handles: Arc<Handles>,
    request: v1::CollectRequest,
) -> Result<Streamed<v1::CollectedPart>, Status> {
    let snapshot = handles.cluster.snapshot();
    let nodes = named_or_all(&handles, &request.node)?;
    let (parts, stream) = mpsc::channel(QUEUE_CAPACITY);
    tokio::spawn(send_cluster_status(handles.clone(), parts.clone()));
    for node in nodes {
        let name = snapshot.state.name_of(node);
        tokio::spawn(send_node_pieces(handles.clone(), node, name, parts.clone()));
    }
    Ok(Box::pin(ReceiverStream::new(stream)))
}

async fn send_cluster_status(handles: Arc<Handles>, parts: Parts) {
    let status = handles.health.status().await;
    let part = v1::CollectedPart {
        path: "status.json".into(),
        content: redacted("status.json", json(&status)).await.into(),
        ..Default::default()
    };
    // The client may have disconnected.
    let _ = parts.send(Ok(part)).await;
}

async fn send_node_pieces(handles: Arc<Handles>, id: NodeId, node: String, parts: Parts) {
    let names = match handles.peers.piece(id, "").await {
        Ok(answer) => answer.names,
        Err(problem) => {
            let _ =
                parts.send(Ok(v1::CollectedPart { node, missing: problem.fact, ..Default::default() })).await;
            return;
        }
    };
    let count = u32::try_from(names.len()).unwrap_or(u32::MAX);
    for (path, remaining) in names.into_iter().zip((0..count).rev()) {
        let mut part = v1::CollectedPart { node: node.clone(), path, remaining, ..Default::default() };
        match handles.peers.piece(id, &part.path).await {
            Ok(answer) if !answer.missing.is_empty() => part.missing = answer.missing,
            // A node of an earlier version recognizes fewer secrets.
            Ok(answer) => part.content = redacted(&part.path, answer.content.into()).await.into(),
            Err(problem) => part.missing = problem.fact,
        }
        if parts.send(Ok(part)).await.is_err() {
            return;
        }
    }
}
