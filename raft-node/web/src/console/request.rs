//! The steps that are the same for every request of a page.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequestParts, RawPathParams, Request};
use axum::http::header::{ACCEPT, ACCEPT_LANGUAGE, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{Html, IntoResponse, Redirect, Response};
use farm_auth::access::{Credential, Origin};
use farm_core::fact;
use farm_proto::{Rpc, v1};

use super::form::VALUES_MAX;
use super::layout::{self, LOGIN_PREFIX};
use super::{Answer, Form, Kind, Page, Reply, Route, Visit, redirect, updates, url};
use crate::api::input::read_body;
use crate::client::{Client, rpc};
use crate::guard::{self, header_text};
use crate::language::Language;
use crate::problem::{Problem, Result};
use crate::{ANSWER_WITHIN, cookie, ui};

const LANGUAGE_COOKIE: &str = "farm_language";
/// `assets/forms.js` sends this header. It follows redirections itself, and has its own login form.
const FROM_SCRIPT: &str = "farm-script";
/// Limit on a form: enough for the scripts of a usual module, which must survive an expired login.
const FORM_BYTES: usize = 128 << 10;
/// Limit on the form of an administrator: the largest module, with every byte escaped.
const ADMIN_FORM_BYTES: usize = 4 << 20;
/// Timeout for a change. The slowest ones wait for several rounds of all members, or for a mail server.
const CHANGE_WITHIN: Duration = Duration::from_secs(120);

pub(super) async fn serve(route: Route, mut client: Client, request: Request) -> Response {
    let (mut head, body) = request.into_parts();
    let mut visit = describe(&client, &mut head).await;
    visit.address =
        (route.kind == Kind::LivePerAddress || !head.method.is_safe()).then(|| client.origin.address());
    if route.kind != Kind::Public && header_text(&head.headers, ACCEPT) == Some("text/event-stream") {
        return updates::stream(route, client, visit).await;
    }
    let limit = if head.method.is_safe() { ANSWER_WITHIN } else { CHANGE_WITHIN };
    let answered = tokio::time::timeout(limit, answer(&route, &mut client, &mut visit, &head, body)).await;
    let reply = answered
        .unwrap_or_else(|_| Err(timed_out()))
        .unwrap_or_else(|problem| refuse(&route, &visit, &head, problem));
    let mut response = match reply {
        Reply::Page(page) => {
            let document = Html(layout::document(&visit, &page).into_string());
            (page.status, page.headers, document).into_response()
        }
        Reply::Other(response) => response,
    };
    if response.status().is_redirection() && head.headers.contains_key(FROM_SCRIPT) {
        *response.status_mut() = StatusCode::NO_CONTENT;
    }
    if route.kind != Kind::Public && visit.is_logged_in() && !response.headers().contains_key(SET_COOKIE) {
        let renewed = cookie::renew(&client).await;
        response.headers_mut().extend(renewed);
    }
    response
}

async fn describe(client: &Client, head: &mut Parts) -> Visit {
    let chosen = cookie::named(&head.headers, LANGUAGE_COOKIE);
    let lists = [chosen.as_deref(), header_text(&head.headers, ACCEPT_LANGUAGE)];
    let language = lists.into_iter().flatten().find_map(Language::preferred).unwrap_or_default();
    let path = RawPathParams::from_request_parts(head, &()).await;
    Visit {
        language,
        identity: client.identity().await.unwrap_or_default(),
        uri: head.uri.clone(),
        path: path.iter().flatten().collect(),
        query: query(&head.uri),
        levels: client.site.settings.levels,
        ..Visit::default()
    }
}

fn query(uri: &Uri) -> Form {
    Form::parse(uri.query().unwrap_or_default().as_bytes()).unwrap_or_default()
}

async fn answer(route: &Route, client: &mut Client, visit: &mut Visit, head: &Parts, body: Body) -> Answer {
    let (is_public, is_change) = (route.kind == Kind::Public, !head.method.is_safe());
    if is_public || is_change {
        guard::ensure_own_site(client, head).await?;
    }
    if is_change {
        visit.host = guard::host(&head.headers).into();
        let limit = if visit.may(Rpc::module_apply) { ADMIN_FORM_BYTES } else { FORM_BYTES };
        let form = Form::parse(&read_body(body, limit).await?);
        visit.form = form.ok_or_else(|| {
            Problem::new(
                "too_large",
                fact!("form_too_large", "the form has more than {most} fields", most = VALUES_MAX),
                "",
            )
        })?;
    } else if is_public && !client.origin.is_confidential() {
        return Ok(redirect(&format!("https://{}{}", guard::host(&head.headers), visit.here())));
    }
    if !is_public {
        if is_change && visit.identity.kind() == v1::CallerKind::Anonymous {
            log_in_again(client, visit).await?;
        }
        visit.status = Arc::new(client.status().await?);
    }
    route.handler.answer(client.clone(), visit.clone()).await
}

/// Accepts the login that [`layout::login_again`] adds to a form.
async fn log_in_again(client: &mut Client, visit: &mut Visit) -> Result<()> {
    let [name, password] =
        ["name", "password"].map(|field| visit.form.value(&format!("{LOGIN_PREFIX}{field}")));
    if name.is_empty() {
        return Err(Problem::new("login_required", fact!("not_logged_in", "you are not logged in"), "")
            .with_status(StatusCode::UNAUTHORIZED));
    }
    let login = rpc!(client, login, v1::LoginRequest { name: name.trim().into(), password })?;
    if let Origin::Network { credential, .. } = &mut client.origin {
        *credential = Some(Credential::Cookie(login.cookie));
    }
    visit.identity = login.identity.unwrap_or_default();
    visit.form = visit.form.pairs().filter(|(name, _)| !name.starts_with(LOGIN_PREFIX)).collect();
    Ok(())
}

fn refuse(route: &Route, visit: &Visit, head: &Parts, problem: Problem) -> Reply {
    let needs_login = problem.code != "not_a_member"
        && route.kind != Kind::Public
        && visit.identity.kind() == v1::CallerKind::Anonymous;
    if needs_login && head.headers.contains_key(FROM_SCRIPT) {
        return Reply::Other(problem.with_status(StatusCode::UNAUTHORIZED).into_response());
    }
    match problem.status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN if needs_login && head.method.is_safe() => {
            redirect(&url(&["login"], &[("next", if visit.here() == "/" { "" } else { visit.here() })]))
        }
        StatusCode::UNAUTHORIZED | StatusCode::TOO_MANY_REQUESTS if needs_login => {
            layout::login_again(visit, &problem).into()
        }
        _ => Page::failure(visit, &ui::problem(visit.language, Some(&problem)))
            .with_problem(Some(&problem))
            .into(),
    }
}

pub(super) fn timed_out() -> Problem {
    let fact = fact!(
        "daemon_timed_out",
        "the daemon did not complete the call in time; a change may still take effect"
    );
    Problem::new("outcome_unknown", fact, "farmctl cluster status").with_status(StatusCode::GATEWAY_TIMEOUT)
}

/// Stores the choice in the browser for a year, and returns to the page.
pub(crate) async fn choose_language(uri: Uri) -> (HeaderMap, Redirect) {
    let visit = Visit { query: query(&uri), ..Visit::default() };
    let tag = Language::preferred(&visit.query.value("to")).unwrap_or_default().tag();
    let line = format!("{LANGUAGE_COOKIE}={tag}; Max-Age=31536000; Path=/; HttpOnly; SameSite=Lax");
    (line.parse().into_iter().map(|line| (SET_COOKIE, line)).collect(), Redirect::to(visit.next()))
}
