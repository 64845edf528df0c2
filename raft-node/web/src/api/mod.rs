//! `/api/v1`. The router, the validation of requests and the OpenAPI description are all derived from [`table`].

mod definitions;
mod downloads;
mod farm;
pub(crate) mod input;
mod login;
mod long_actions;
mod modules;
mod openapi;
mod operations;
pub(crate) mod output;
mod previews;
mod route;
mod streams;
mod table;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::http::header::SET_COOKIE;
use axum::http::{Method, StatusCode, Uri};
use axum::response::Response;
use axum::routing::{MethodFilter, any, on};
use axum::{Extension, Router};
use route::Route;

use crate::client::Client;
use crate::problem::{Problem, Result};
use crate::{Settings, cookie, guard};

const PREFIX: &str = "/api/v1";
/// Timeout for the start of an answer. The slowest calls wait for several rounds of all members, or for a mail server.
const ANSWER_WITHIN: Duration = Duration::from_secs(120);
const SEE_DESCRIPTION: &str = "/api/v1/openapi.json lists all paths and methods";

pub(crate) fn routes(settings: &Settings) -> Router {
    let mut router = Router::new();
    for route in table::routes(settings.offers_dry_run).into_iter().map(Arc::new) {
        let path = format!("{PREFIX}{}", route.path);
        let method =
            MethodFilter::try_from(route.method.clone()).expect("the table has only standard methods");
        let handler = move |Extension(client), request| answer(route, client, request);
        router = router.route(&path, on(method, handler));
    }
    let router = router.method_not_allowed_fallback(wrong_method);
    ["", "/", "/{*rest}"]
        .iter()
        .fold(router, |router, rest| router.route(&format!("{PREFIX}{rest}"), any(no_route)))
}

async fn answer(route: Arc<Route>, client: Client, request: Request) -> Result<Response> {
    let (head, body) = request.into_parts();
    guard::ensure_own_site(&client, &head).await?;
    let (call, input) = input::read(&route, client.clone(), head, body).await?;
    let wait = if route.can_wait() { operations::preferred_wait(&call.headers) } else { Duration::ZERO };
    let handled = tokio::time::timeout(ANSWER_WITHIN + wait, (route.handler)(call, input)).await;
    let mut response = handled.map_err(|_| no_answer())??;
    *response.status_mut() = route.status;
    if !route.method.is_safe() && !response.headers().contains_key(SET_COOKIE) {
        let renewed = cookie::renew(&client).await;
        response.headers_mut().extend(renewed);
    }
    Ok(response)
}

fn no_answer() -> Problem {
    let fact = "the daemon did not complete the call in time; a change may still take effect";
    Problem::new("outcome_unknown", fact, "farmctl cluster status").with_status(StatusCode::GATEWAY_TIMEOUT)
}

async fn no_route(uri: Uri) -> Problem {
    Problem::new("unknown_route", format!("there is no path {}", uri.path()), SEE_DESCRIPTION)
        .with_status(StatusCode::NOT_FOUND)
}

async fn wrong_method(method: Method, uri: Uri) -> Problem {
    Problem::new("unknown_route", format!("{} does not support {method}", uri.path()), SEE_DESCRIPTION)
        .with_status(StatusCode::METHOD_NOT_ALLOWED)
}
