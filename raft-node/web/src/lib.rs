//! The HTTP server: the API, the web pages, and the paths for monitoring. It is a client of `farm.v1.Farm`: it tells the daemon
//! who is calling, and the daemon decides what is allowed.
//!
//! A request passes `server` (TLS and limits) and `guard` (credentials and the rules for browsers). Then `api`, `pages` or
//! `live` answers it through a `client`. Pages are served by `console`, and built from `ui`, `facts` and `language`.
//!
//! The server runs on the ordinary runtime, with a lower priority than everything that serves clients. The daemon works without it.
#![forbid(unsafe_code)]

mod api;
mod cached;
mod client;
mod console;
mod cookie;
mod facts;
mod guard;
mod language;
mod live;
mod opening;
mod pages;
mod problem;
mod server;
mod support;
mod ui;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::Response;
use axum::routing::MethodFilter;
pub use cached::Cached;
pub use client::Daemon;
use farm_auth::access::Level;
use farm_proto::Rpc;
use farm_telemetry::journal::Journal;
pub use guard::readers_only;
pub use server::*;
use tokio::sync::Semaphore;

/// Methods of health checks: HAProxy uses OPTIONS by default. GET includes HEAD.
pub const CHECK: MethodFilter = MethodFilter::GET.or(MethodFilter::OPTIONS);
/// Limit on endless responses of one node, such as open pages: enough for a team and its screens.
const STREAMS_MAX: usize = 64;
/// Timeout for the start of an answer outside the API. Other nodes answer a request for their status much faster.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// What the routes need to know about their server.
pub struct Settings {
    /// The DNS names by which browsers may reach it now.
    pub names: Box<dyn Fn() -> Vec<String> + Send + Sync>,
    /// The access level of each call, for the description of the API.
    pub levels: &'static [(Rpc, Level)],
    /// Whether the daemon offers a dry run of a call. Its routes then accept `?dry_run=true`.
    pub offers_dry_run: fn(Rpc) -> bool,
}

/// What all requests share.
struct Site {
    daemon: Arc<Daemon>,
    settings: Settings,
    streams: Arc<Semaphore>,
    updates: console::Updates,
    support: support::LatestDownload,
    join_check: pages::JoinCheck,
}

/// All routes, with those of `more`, which are public unless they use [`readers_only`].
pub fn router(daemon: Arc<Daemon>, journal: Journal, settings: Settings, more: Router) -> Router {
    let api = api::routes(&settings);
    let streams = Arc::new(Semaphore::new(STREAMS_MAX));
    let site = Arc::new(Site {
        daemon,
        settings,
        streams,
        updates: console::Updates::new(),
        support: support::LatestDownload::default(),
        join_check: pages::JoinCheck::default(),
    });
    live::routes(journal)
        .merge(more)
        .layer(from_fn(with_timeout))
        .merge(pages::routes())
        .merge(api)
        .layer(from_fn_with_state(site, guard::identify))
        .layer(from_fn(guard::security_headers))
}

async fn with_timeout(request: Request, next: Next) -> Result<Response, StatusCode> {
    tokio::time::timeout(ANSWER_WITHIN, next.run(request)).await.map_err(|_| StatusCode::GATEWAY_TIMEOUT)
}
