//! How a request becomes a page: language, login, forms, layout and live updates.
//!
//! A page is an `async fn(Client, Visit) -> Answer`. [`show`], [`live`], [`submit`] and [`public`] turn it into a route.

pub(crate) mod assets;
#[cfg(test)]
pub(crate) mod fake;
mod form;
mod layout;
mod request;
mod texts;
mod updates;
mod visit;

use std::sync::Arc;

use axum::Extension;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{MethodFilter, MethodRouter, on};
pub(crate) use form::{Form, url};
use futures::future::BoxFuture;
pub(crate) use layout::login_fields;
use maud::{Markup, html};
pub(crate) use request::choose_language;
pub(crate) use updates::Updates;
pub(crate) use visit::Visit;

use crate::client::Client;
use crate::problem::{Problem, Result};
use crate::{CHECK, ui};

/// An error is shown on a page of its own, or leads to the login.
pub(crate) type Answer = Result<Reply>;

pub(crate) enum Reply {
    Page(Page),
    /// A redirection or a file.
    Other(Response),
}

/// The entry of the navigation to which a page belongs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Servers,
    Incidents,
    Logs,
    Access,
    /// No navigation and no live updates, for visitors who are not logged in.
    Entrance,
}

pub(crate) struct Page {
    section: Section,
    title: String,
    content: Markup,
    assets: Vec<&'static str>,
    status: StatusCode,
    headers: HeaderMap,
}

impl Page {
    /// `content` is the inside of `<main>`, with one `<h1>`.
    pub(crate) fn new(section: Section, title: impl Into<String>, content: Markup) -> Self {
        Self {
            section,
            title: title.into(),
            content,
            assets: Vec::new(),
            status: StatusCode::OK,
            headers: HeaderMap::new(),
        }
    }

    /// An error that has no form to appear in. With JavaScript, it appears above the page that sent the request.
    pub(crate) fn failure(visit: &Visit, error: &Markup) -> Self {
        let t = texts::Texts(visit.language);
        let content = html! { div #failure { (error) } p { a href="/" { (t.back()) } } };
        Self::new(Section::Entrance, t.failed(), ui::dialog(t.failed(), content))
    }

    /// Loads one more script or style sheet, by its name in `assets/`.
    pub(crate) fn with_asset(mut self, name: &'static str) -> Self {
        self.assets.push(name);
        self
    }

    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// Takes the HTTP status from the problem that the content shows.
    pub(crate) fn with_problem(mut self, problem: Option<&Problem>) -> Self {
        if let Some(problem) = problem {
            (self.status, self.headers) = (problem.status, problem.details.headers.clone());
        }
        self
    }
}

impl From<Page> for Reply {
    fn from(page: Page) -> Self {
        Self::Page(page)
    }
}

/// The answer to a successful change. It also ends the draft of the form.
pub(crate) fn redirect(to: &str) -> Reply {
    redirect_with(HeaderMap::new(), to)
}

/// A redirection that sets a cookie.
pub(crate) fn redirect_with(cookie: HeaderMap, to: &str) -> Reply {
    Reply::Other((cookie, Redirect::to(to)).into_response())
}

pub(crate) trait Handler: Send + Sync + 'static {
    fn answer(&self, client: Client, visit: Visit) -> BoxFuture<'static, Answer>;
}

impl<H, F> Handler for H
where
    H: Fn(Client, Visit) -> F + Send + Sync + 'static,
    F: Future<Output = Answer> + Send + 'static,
{
    fn answer(&self, client: Client, visit: Visit) -> BoxFuture<'static, Answer> {
        Box::pin(self(client, visit))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Public,
    Static,
    Live,
    LivePerAddress,
}

#[derive(Clone)]
struct Route {
    kind: Kind,
    handler: Arc<dyn Handler>,
}

/// GET, for callers who may read the farm.
pub(crate) fn show(handler: impl Handler) -> MethodRouter {
    route(MethodFilter::GET, Kind::Static, Arc::new(handler))
}

/// Like [`show`]. While the page is open, it is rendered again, and its `data-live` elements are updated.
pub(crate) fn live(handler: impl Handler) -> MethodRouter {
    route(CHECK, Kind::Live, Arc::new(handler))
}

/// Like [`live`], for a page that depends on the address of the viewer.
pub(crate) fn live_per_address(handler: impl Handler) -> MethodRouter {
    route(MethodFilter::GET, Kind::LivePerAddress, Arc::new(handler))
}

/// POST, for callers who are logged in.
pub(crate) fn submit(handler: impl Handler) -> MethodRouter {
    route(MethodFilter::POST, Kind::Static, Arc::new(handler))
}

/// For everybody. GET switches to HTTPS before a password is typed.
pub(crate) fn public(method: MethodFilter, handler: impl Handler) -> MethodRouter {
    route(method, Kind::Public, Arc::new(handler))
}

fn route(method: MethodFilter, kind: Kind, handler: Arc<dyn Handler>) -> MethodRouter {
    let route = Route { kind, handler };
    on(method, move |Extension(client), request| request::serve(route, client, request))
}
