//! The HTTP paths for monitoring systems and load balancers.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, on};
use farm_core::code::ConditionCode;
use farm_core::fact;
use farm_core::model::ModuleName;
use farm_proto::v1;
use farm_web::{CHECK, Listening, readers_only};
use farm_wire::condition;

use super::{Metrics, TYPE, ready};
use crate::handles::Lifecycle;

#[derive(Clone)]
struct Sources {
    daemon: Arc<dyn Lifecycle>,
    metrics: Arc<Metrics>,
}

/// The routes that [`farm_web::router`] adds to its own.
pub fn routes(daemon: Arc<dyn Lifecycle>) -> Router {
    Router::new()
        .route("/healthz", on(CHECK, healthz))
        .route("/metrics", readers_only(get(metrics)))
        .route("/var/modules/{module}/ready.txt", on(CHECK, ready_txt))
        .with_state(Sources { daemon, metrics: Arc::default() })
}

/// One condition for each address on which the HTTP server cannot listen.
#[must_use]
pub fn conditions(listening: &Listening) -> Vec<v1::Condition> {
    let closed = listening.refused().into_iter().map(|(at, why)| {
        let cause = fact!(
            "http_closed",
            "the HTTP server (health, metrics, web page) cannot listen on {at}: {why}",
            at,
            why
        );
        condition(
            ConditionCode::HttpClosed,
            &at.to_string(),
            cause,
            &format!("ss -ltnp sport = :{}", at.port()),
        )
    });
    closed.collect()
}

/// 200 while the daemon responds. Whether the node serves a module is the answer of `ready.txt`.
async fn healthz(State(sources): State<Sources>) -> String {
    let member =
        sources.daemon.handles().map_or("not a member of a cluster".into(), |m| format!("node {}", m.name));
    format!("farmd {}, {member}\n", env!("CARGO_PKG_VERSION"))
}

/// 200 if this node accepts clients of the module, otherwise 404.
async fn ready_txt(State(sources): State<Sources>, Path(module): Path<String>) -> (StatusCode, String) {
    let Some(handles) = sources.daemon.handles() else {
        return (StatusCode::NOT_FOUND, "no: this node belongs to no cluster\n".into());
    };
    match ready::serves(&handles, &ModuleName(module)) {
        Ok(()) => (StatusCode::OK, "ready\n".into()),
        Err(idle) => (StatusCode::NOT_FOUND, format!("no: {idle}\n")),
    }
}

/// The metrics of this node.
async fn metrics(State(sources): State<Sources>) -> Response {
    let text = sources.metrics.text(sources.daemon.handles()).await;
    ([(CONTENT_TYPE, TYPE)], text.to_string()).into_response()
}
