//! The state of the cluster for browsers and programs: once, or continuously as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::response::sse::{Event, Sse};
use farm_proto::v1;
use farm_telemetry::journal::{Journal, Record};
use farm_view::{Live, Stamped};
use futures::{Stream, StreamExt, stream};
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_stream::wrappers::{BroadcastStream, IntervalStream};

use super::recent::Recent;
use crate::api::status;
use crate::daemon::Daemon;

/// Limit on pages that are open at the same time on one node: enough for a team and its screens.
pub(super) const WATCHERS_MAX: usize = 64;
/// Interval at which a page gets the state. It also shows that the node still responds.
const TELL_EVERY: Duration = Duration::from_millis(500);
/// Maximum age of a state: less than the interval, so that each message has a new one.
const FRESH: Duration = Duration::from_millis(400);
/// Past events that a new page gets.
const BEGIN_WITH: usize = 50;

/// The last status, shared by all requests.
#[derive(Debug)]
pub(super) struct Lately {
    status: Recent<v1::StatusResponse>,
    watchers: Arc<Semaphore>,
}

impl Default for Lately {
    fn default() -> Self {
        Self { status: Recent::new(FRESH), watchers: Arc::new(Semaphore::new(WATCHERS_MAX)) }
    }
}

impl Lately {
    /// At most [`FRESH`] old.
    async fn status(&self, daemon: &Daemon) -> Arc<v1::StatusResponse> {
        self.status.get(async { Arc::new(status::now(daemon).await) }).await
    }

    /// As `farmctl cluster status --json` prints it.
    pub(super) async fn json(&self, daemon: &Daemon) -> String {
        json(&*self.status(daemon).await)
    }

    /// A permit for one more page; `None` if the limit is reached.
    pub(super) fn place(&self) -> Option<OwnedSemaphorePermit> {
        self.watchers.clone().try_acquire_owned().ok()
    }
}

/// The last events, the oldest first, one per line, as `farmctl events --json` prints them.
pub(super) fn past(journal: &Journal, last: usize) -> String {
    let (tail, _) = journal.tail(last);
    tail.into_iter().map(|record| event(record) + "\n").collect()
}

/// The status twice a second, and events as they happen, until the browser closes the connection. In the meantime the
/// node may create, join or leave a cluster.
pub(super) fn stream(
    daemon: Arc<Daemon>,
    lately: Arc<Lately>,
    place: OwnedSemaphorePermit,
) -> Sse<impl Stream<Item = Result<Event, Infallible>> + use<>> {
    let journal = daemon.journal();
    let ticks = IntervalStream::new(tokio::time::interval(TELL_EVERY));
    let states = ticks.then(move |_| {
        let (daemon, lately) = (daemon.clone(), lately.clone());
        async move {
            let status = lately.status(&daemon).await;
            Event::default().event("status").data(json(&Live::from(&*status)))
        }
    });
    let all = stream::select(states, happened(&journal)).map(move |event| {
        // The permit is released when the stream ends.
        let _ = &place;
        Ok(event)
    });
    Sse::new(all)
}

/// The last events and new ones. A slow browser misses some, and gets them when it reconnects.
fn happened(journal: &Journal) -> impl Stream<Item = Event> + use<> {
    let (tail, follow) = journal.tail(BEGIN_WITH);
    let live = BroadcastStream::new(follow).filter_map(|record| async { record.ok() });
    stream::iter(tail).chain(live).map(|record| Event::default().event("event").data(event(record)))
}

fn event(record: Record) -> String {
    json(&v1::Event::from(record))
}

fn json<T: Serialize>(body: &T) -> String {
    // These types have string keys and cannot fail.
    serde_json::to_string(&Stamped::new(body)).unwrap_or_default()
}
