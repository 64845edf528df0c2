//! What all pages have in common.

use axum::response::{Html, IntoResponse, Response};
use maud::{DOCTYPE, Markup, html};

use crate::problem::Problem;

pub(super) type Page = Result<Response, ErrorPage>;

pub(super) fn document(title: &str, body: &Markup) -> Html<String> {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Farm" }
                link rel="stylesheet" href="/assets/farm.css";
                link rel="icon" href="/assets/farm.svg";
            }
            body { (body) }
        }
    };
    Html(page.into_string())
}

/// A narrow page with one card. A problem appears above the content, and sets the HTTP status.
pub(super) fn dialog(title: &str, problem: Option<Problem>, content: &Markup) -> Response {
    let body = html! {
        main.dialog {
            p.brand { img src="/assets/farm.svg" alt="" width="28" height="28"; "Farm" }
            section {
                h1 { (title) }
                @if let Some(problem) = &problem {
                    div.problem role="alert" {
                        p.word { (problem.fact) }
                        @if !problem.remedy.is_empty() { p { "Try: " (problem.remedy) } }
                    }
                }
                (content)
            }
        }
    };
    let (status, headers) =
        problem.map(|problem| (problem.status, problem.details.headers)).unwrap_or_default();
    (status, headers, document(title, &body)).into_response()
}

/// A problem that has no form to appear in.
pub(super) struct ErrorPage(Problem);

impl From<Problem> for ErrorPage {
    fn from(problem: Problem) -> Self {
        Self(problem)
    }
}

impl IntoResponse for ErrorPage {
    fn into_response(self) -> Response {
        dialog("The request failed", Some(self.0), &html! { p { a href="/" { "Back to the overview" } } })
    }
}
