//! The paths and their answers.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Query, Request, State};
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, get, on};
use farm_proto::v1::farm_server::Farm;
use farm_telemetry::journal::Journal;
use serde::Deserialize;

use crate::live::{self, LiveStatus};
use crate::page;

/// JSON, and JSON lines for events.
const JSON: &str = "application/json";
const LINES: &str = "application/x-ndjson";
/// Default number of events.
const EVENTS: usize = 50;
/// Timeout for the start of an answer. Other nodes answer a request for their status much faster.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Methods of health checks: HAProxy uses OPTIONS by default. GET includes HEAD.
pub const CHECK: MethodFilter = MethodFilter::GET.or(MethodFilter::OPTIONS);

/// The page and its data, which come from `api` and `journal`, and the routes of `more`.
pub fn router(api: impl Farm, journal: Journal, more: Router) -> Router {
    Router::new()
        .route("/", on(CHECK, async || page::page()))
        .route("/api/status", get(status))
        .route("/api/events", get(events))
        .route("/api/live", get(follow))
        .with_state(Arc::new(LiveStatus::new(api, journal)))
        .merge(more)
        .layer(middleware::from_fn(bounded))
}

/// Adds a timeout, and forbids caching and content sniffing.
async fn bounded(request: Request, next: Next) -> Response {
    let answer = tokio::time::timeout(ANSWER_WITHIN, next.run(request)).await;
    let mut answer = answer.unwrap_or_else(|_| StatusCode::GATEWAY_TIMEOUT.into_response());
    let headers = answer.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    answer
}

/// The cluster, as this node knows it.
async fn status<F: Farm>(State(shared): State<Arc<LiveStatus<F>>>) -> Response {
    match shared.json().await {
        Ok(text) => ([(CONTENT_TYPE, JSON)], text).into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why).into_response(),
    }
}

/// The number of events in a request.
#[derive(Deserialize)]
struct Last {
    last: Option<usize>,
}

async fn events<F: Farm>(State(shared): State<Arc<LiveStatus<F>>>, Query(asked): Query<Last>) -> Response {
    let last = asked.last.unwrap_or(EVENTS);
    let text = live::recent_events(&shared.journal, last);
    ([(CONTENT_TYPE, LINES)], text).into_response()
}

/// The live data, until the browser closes the connection.
async fn follow<F: Farm>(State(shared): State<Arc<LiveStatus<F>>>) -> Response {
    match shared.try_acquire() {
        Some(permit) => live::stream(shared, permit).into_response(),
        None => (StatusCode::SERVICE_UNAVAILABLE, "too many open connections to /api/live\n").into_response(),
    }
}
