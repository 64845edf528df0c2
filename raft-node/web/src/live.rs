//! `/api/status`, `/api/events` and `/api/live`: this node's view of the cluster, for the web page and for monitoring.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use axum::routing::get;
use axum::{Extension, Router};
use farm_proto::v1;
use farm_telemetry::journal::{Journal, Record};
use farm_view::Live;
use futures::{Stream, StreamExt, stream};
use serde::Deserialize;
use tokio_stream::wrappers::{BroadcastStream, IntervalStream};

use crate::api::output::{JSON, JSON_LINES, stamped};
use crate::cached::Cached;
use crate::client::Client;
use crate::guard::readers_only;
use crate::problem::Result;

/// Interval at which a page gets the state. It also shows that the node still responds.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum age of a state: less than the interval, so that each message has a new one.
const MAX_AGE: Duration = Duration::from_millis(400);
/// Past events that a new page gets, and the default for other clients.
const EVENTS: usize = 50;

struct Sources {
    journal: Journal,
    status: Cached<v1::StatusResponse>,
}

impl Sources {
    /// At most [`MAX_AGE`] old.
    async fn status(&self, client: &Client) -> Result<Arc<v1::StatusResponse>> {
        client.ensure_reader().await?;
        self.status.try_get(async { client.status().await.map(Arc::new) }).await
    }
}

pub(crate) fn routes(journal: Journal) -> Router {
    Router::new()
        .route("/api/status", get(status))
        .route("/api/events", readers_only(get(events)))
        .route("/api/live", readers_only(get(follow)))
        .with_state(Arc::new(Sources { journal, status: Cached::new(MAX_AGE) }))
}

/// As `farmctl cluster status --json` prints it.
async fn status(
    State(sources): State<Arc<Sources>>,
    Extension(client): Extension<Client>,
) -> Result<impl IntoResponse> {
    Ok(([(CONTENT_TYPE, JSON)], stamped(&*sources.status(&client).await?)))
}

#[derive(Deserialize)]
struct EventsQuery {
    last: Option<usize>,
}

/// The last events, the oldest first, one per line, as `farmctl events --json` prints them.
async fn events(State(sources): State<Arc<Sources>>, Query(query): Query<EventsQuery>) -> impl IntoResponse {
    let (tail, _) = sources.journal.tail(query.last.unwrap_or(EVENTS));
    ([(CONTENT_TYPE, JSON_LINES)], tail.into_iter().map(|record| event(record) + "\n").collect::<String>())
}

/// The status twice a second, and events as they happen, until the caller disconnects or may no longer read. In the meantime
/// the node may create, join or leave a cluster.
async fn follow(
    State(sources): State<Arc<Sources>>,
    Extension(client): Extension<Client>,
) -> Result<impl IntoResponse> {
    let permit = client.stream_permit()?;
    let events = event_stream(&sources.journal).map(Some);
    let states = IntervalStream::new(tokio::time::interval(STATUS_INTERVAL)).then(move |_| {
        let (sources, client) = (sources.clone(), client.clone());
        // A task of its own, because a client that stops reading must not keep the cache locked.
        let status = tokio::spawn(async move { sources.status(&client).await });
        async {
            let status = status.await.ok()?.ok()?;
            Some(Event::default().event("status").data(stamped(&Live::from(&*status))))
        }
    });
    Ok(Sse::new(
        stream::select(states, events).scan(permit, |_, event| ready(event.map(Ok::<_, Infallible>))),
    ))
}

/// The last events and new ones. A slow browser misses some, and gets them when it reconnects.
fn event_stream(journal: &Journal) -> impl Stream<Item = Event> + use<> {
    let (tail, follow) = journal.tail(EVENTS);
    let live = BroadcastStream::new(follow).filter_map(|record| async { record.ok() });
    stream::iter(tail).chain(live).map(|record| Event::default().event("event").data(event(record)))
}

fn event(record: Record) -> String {
    stamped(&v1::Event::from(record))
}
