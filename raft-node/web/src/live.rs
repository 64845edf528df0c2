//! The state of the cluster for browsers and programs: once, or continuously as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::response::sse::{Event, Sse};
use farm_proto::v1;
use farm_proto::v1::farm_server::Farm;
use farm_telemetry::journal::{Journal, Record};
use farm_view::{Live, Stamped};
use futures::{Stream, StreamExt, stream};
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_stream::wrappers::{BroadcastStream, IntervalStream};

use crate::cached::Cached;

/// Limit on pages that are open at the same time on one node: enough for a team and its screens.
pub(crate) const WATCHERS_MAX: usize = 64;
/// Interval at which a page gets the state. It also shows that the node still responds.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum age of a state: less than the interval, so that each message has a new one.
const MAX_AGE: Duration = Duration::from_millis(400);
/// Past events that a new page gets.
const INITIAL_EVENTS: usize = 50;

/// The last status, shared by all requests.
pub(crate) struct LiveStatus<F> {
    api: F,
    pub(crate) journal: Journal,
    status: Cached<tonic::Result<v1::StatusResponse>>,
    watchers: Arc<Semaphore>,
}

impl<F: Farm> LiveStatus<F> {
    pub(crate) fn new(api: F, journal: Journal) -> Self {
        Self { api, journal, status: Cached::new(MAX_AGE), watchers: Arc::new(Semaphore::new(WATCHERS_MAX)) }
    }

    /// At most [`MAX_AGE`] old.
    async fn status(&self) -> Arc<tonic::Result<v1::StatusResponse>> {
        let request = tonic::Request::new(v1::StatusRequest::default());
        let ask = async { Arc::new(self.api.status(request).await.map(tonic::Response::into_inner)) };
        self.status.get(ask).await
    }

    /// As `farmctl cluster status --json` prints it.
    pub(crate) async fn json(&self) -> Result<String, String> {
        match &*self.status().await {
            Ok(status) => Ok(json(status)),
            Err(refused) => Err(refused.message().to_owned()),
        }
    }

    /// A permit for one more page; `None` if the limit is reached.
    pub(crate) fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        self.watchers.clone().try_acquire_owned().ok()
    }
}

/// The last events, the oldest first, one per line, as `farmctl events --json` prints them.
pub(crate) fn recent_events(journal: &Journal, last: usize) -> String {
    let (tail, _) = journal.tail(last);
    tail.into_iter().map(|record| event(record) + "\n").collect()
}

/// The status twice a second, and events as they happen, until the browser closes the connection. In the meantime the
/// node may create, join or leave a cluster.
pub(crate) fn stream<F: Farm>(
    shared: Arc<LiveStatus<F>>,
    permit: OwnedSemaphorePermit,
) -> Sse<impl Stream<Item = Result<Event, Infallible>> + use<F>> {
    let journal = shared.journal.clone();
    let ticks = IntervalStream::new(tokio::time::interval(STATUS_INTERVAL));
    let states = ticks.filter_map(move |_| {
        let shared = shared.clone();
        async move {
            let status = shared.status().await;
            Some(Event::default().event("status").data(json(&Live::from((*status).as_ref().ok()?))))
        }
    });
    let all = stream::select(states, event_stream(&journal)).map(move |event| {
        // The permit is released when the stream ends.
        let _ = &permit;
        Ok(event)
    });
    Sse::new(all)
}

/// The last events and new ones. A slow browser misses some, and gets them when it reconnects.
fn event_stream(journal: &Journal) -> impl Stream<Item = Event> + use<> {
    let (tail, follow) = journal.tail(INITIAL_EVENTS);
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
