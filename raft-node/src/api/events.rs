//! `events`: the last events of one node or of all, and new ones as they happen.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use farm_core::model::ModuleName;
use farm_proto::v1;
use farm_telemetry::journal::KEPT;
use futures::stream::unfold;
use tokio::time::sleep;
use tokio_stream::wrappers::BroadcastStream;
use tokio_stream::{StreamExt, iter};
use tonic::{Code, Status};

use super::Streamed;
use super::changes::named_or_all;
use super::modules::module;
use super::refuse::status;
use crate::handles::Handles;
use crate::health::events::gathered;

/// Events shown when the client does not say how many.
const DEFAULT_LAST: u64 = 50;

/// Pace at which other nodes are asked for what is new: what a person can follow.
const AGAIN: Duration = Duration::from_millis(500);

/// Events of another node between two questions, at most; more are left out, and are in its own journal.
const NEWS_MAX: u64 = 200;

/// Events that a follower is known to have been told: those that nodes are asked for, many times over.
const SEEN_MAX: usize = 20_000;

/// The stream a client asked for.
pub(super) async fn stream(
    handles: Arc<Handles>,
    request: v1::EventsRequest,
) -> Result<Streamed<v1::Event>, Status> {
    let last = if request.last == 0 { DEFAULT_LAST } else { request.last };
    let of_module = !request.module.is_empty();
    let nodes = match request.node.as_str() {
        "" if !request.all && !of_module => vec![handles.cluster.me()],
        name => named_or_all(&handles, name)?,
    };
    if nodes == [handles.cluster.me()] && !of_module {
        return Ok(own(&handles, last, request.follow));
    }
    if let [node] = nodes[..] {
        // Whether it answers is what one wants to know first.
        handles.peers.tail(node, 1).await.map_err(|p| status(Code::Unavailable, &p))?;
    }
    // Those of one module are found among all.
    let depth = if of_module { KEPT as u64 } else { last.max(NEWS_MAX) };
    let mut tail = gathered(&handles.health, &nodes, depth).await.of(&request.module);
    if of_module && tail.is_empty() {
        // Of one that was removed there is still something to tell.
        module(&handles.cluster.snapshot().state, &ModuleName(request.module.clone()))?;
    }
    let seen: BTreeSet<String> = tail.iter().map(|e| e.id.clone()).collect();
    let extra = tail.len().saturating_sub(usize::try_from(last).unwrap_or(usize::MAX));
    tail.drain(..extra);
    let tail = iter(tail.into_iter().map(Ok));
    if !request.follow {
        return Ok(Box::pin(tail));
    }
    let live =
        unfold((handles, nodes, request.module, seen), |(handles, nodes, module, mut seen)| async move {
            sleep(AGAIN).await;
            let mut news = gathered(&handles.health, &nodes, NEWS_MAX).await.of(&module);
            if seen.len() > SEEN_MAX {
                // What is no more among the last ones does not come again.
                seen.retain(|id| news.iter().any(|event| event.id == *id));
            }
            news.retain(|event| seen.insert(event.id.clone()));
            Some((iter(news.into_iter().map(Ok)), (handles, nodes, module, seen)))
        });
    Ok(Box::pin(tail.chain(futures::StreamExt::flatten(live))))
}

fn own(handles: &Handles, last: u64, follow: bool) -> Streamed<v1::Event> {
    let (tail, followed) = handles.journal.tail(usize::try_from(last).unwrap_or(usize::MAX));
    let tail = iter(tail.into_iter().map(|r| Ok(r.into())));
    if !follow {
        return Box::pin(tail);
    }
    // A follower that lagged misses some; the journal has them.
    let live = BroadcastStream::new(followed).filter_map(|r| r.ok().map(|r| Ok(r.into())));
    Box::pin(tail.chain(live))
}
