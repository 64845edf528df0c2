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
use crate::health::events::merge_journals;

/// Events shown when the client does not say how many.
const DEFAULT_LAST: u64 = 50;

/// Interval between polls of other nodes, short enough for a human reader.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum events per node and poll. Further events appear only in that node's journal.
const POLL_EVENTS_MAX: u64 = 200;

/// Number of sent event ids above which old ones are dropped. It is many times the size of one poll.
const SEEN_MAX: usize = 20_000;

/// Returns the last events, then new events if the request sets `follow`.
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
        return Ok(local_stream(&handles, last, request.follow));
    }
    if let [node] = nodes[..] {
        // Fail early if the only requested node is unreachable.
        handles.peers.tail(node, 1).await.map_err(|p| status(Code::Unavailable, &p))?;
    }
    // Filtering by module needs the whole journal.
    let depth = if of_module { KEPT as u64 } else { last.max(POLL_EVENTS_MAX) };
    let mut tail = merge_journals(&handles.health, &nodes, depth).await.for_module(&request.module);
    if of_module && tail.is_empty() {
        // An unknown module is an error only if it has no events, because it may have been removed.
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
            sleep(POLL_INTERVAL).await;
            let mut news = merge_journals(&handles.health, &nodes, POLL_EVENTS_MAX).await.for_module(&module);
            if seen.len() > SEEN_MAX {
                // An event that is no longer among the latest will not be returned again.
                seen.retain(|id| news.iter().any(|event| event.id == *id));
            }
            news.retain(|event| seen.insert(event.id.clone()));
            Some((iter(news.into_iter().map(Ok)), (handles, nodes, module, seen)))
        });
    Ok(Box::pin(tail.chain(futures::StreamExt::flatten(live))))
}

fn local_stream(handles: &Handles, last: u64, follow: bool) -> Streamed<v1::Event> {
    let (tail, followed) = handles.journal.tail(usize::try_from(last).unwrap_or(usize::MAX));
    // The events from before a rejoin have an id that has no name any more.
    let node = handles.cluster.me().0;
    let tail = iter(tail.into_iter().map(move |record| Ok(v1::Event { node, ..record.into() })));
    if !follow {
        return Box::pin(tail);
    }
    // A slow client skips events; they remain in the journal.
    let live = BroadcastStream::new(followed).filter_map(|r| r.ok().map(|r| Ok(r.into())));
    Box::pin(tail.chain(live))
}
