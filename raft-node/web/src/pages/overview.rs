//! The overview of the farm. `assets/overview.js` fills it from `/api/live`.

use axum::Extension;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use farm_proto::{json, v1};
use maud::{Markup, html};

use super::layout::{Page, document};
use super::redirect;
use crate::client::Client;
use crate::cookie;

pub(super) async fn show(Extension(client): Extension<Client>) -> Page {
    match client.ensure_reader().await {
        Err(problem) if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&problem.status) => {
            return Ok(redirect("/login"));
        }
        other => other?,
    }
    let page = document("Overview", &overview(&client.identity().await?));
    Ok((cookie::renew(&client).await, page).into_response())
}

fn overview(identity: &v1::Identity) -> Markup {
    html! {
        header {
            div.top { h1 #name { "Farm" } (account(identity)) }
            p #head .soft { "connecting to this node …" }
            p #expired .banner.yellow role="alert" hidden {
                "You are not logged in, so this page is no longer updated. " a href="/login" { "Log in" }
            }
            p #lost .banner.red role="alert" hidden {}
            p #summary .banner role="status" hidden {}
            noscript { p.banner.red { "This page needs JavaScript. farmctl cluster status shows the same." } }
        }
        main {
            section #conditions .cards aria-label="What is not green" {}
            h2 { "Nodes" }
            section #nodes .cards {}
            h2 { "Modules" }
            section #modules .cards {}
            h2 { "Events" }
            ol #events {}
        }
        script src="/assets/overview.js" {}
    }
}

fn account(identity: &v1::Identity) -> Markup {
    html! {
        @if identity.kind() == v1::CallerKind::User {
            form #account method="post" action="/logout" {
                span.soft { (identity.name) " (" (json::word::<v1::UserRole>(identity.role)) ")" }
                button { "Log out" }
            }
        } @else {
            a #account href="/login" { "Log in" }
        }
    }
}
