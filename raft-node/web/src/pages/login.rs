//! The forms for logging in and out, and for the first administrator. They work without JavaScript.

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use farm_proto::v1;
use maud::{Markup, html};

use super::layout::{Page, dialog};
use super::redirect;
use crate::api::input::read_body;
use crate::client::{Client, rpc};
use crate::cookie;
use crate::problem::Problem;

/// Limit on a form: two passwords of 1024 characters, each of which may take 12 bytes.
const FORM_BYTES: usize = 32 << 10;

pub(super) async fn show(Extension(client): Extension<Client>) -> Page {
    let identity = client.identity().await?;
    if identity.kind() == v1::CallerKind::User {
        return Ok(redirect("/"));
    }
    let content = html! {
        @if client.has_cookie() { p role="status" { "Your login has ended. Log in again." } }
        @if identity.needs_setup { p { "This farm has no administrator yet. " a href="/setup" { "Create the first one" } "." } }
        (login_form(""))
    };
    Ok(dialog("Log in", None, &content))
}

pub(super) async fn submit(Extension(client): Extension<Client>, body: Body) -> Page {
    let form = Form(read_body(body, FORM_BYTES).await?);
    let request = v1::LoginRequest { name: form.trimmed("name"), password: form.value("password") };
    Ok(match rpc!(client, login, request) {
        Ok(login) => enter(&login),
        Err(mut problem) => {
            if problem.code == "login_failed" {
                // The form explains how to reset a password.
                problem.remedy.clear();
            }
            dialog("Log in", Some(problem), &login_form(&form.trimmed("name")))
        }
    })
}

pub(super) async fn show_setup(Extension(client): Extension<Client>) -> Page {
    Ok(if client.identity().await?.needs_setup { setup_page(None, "", "admin") } else { redirect("/login") })
}

pub(super) async fn submit_setup(Extension(client): Extension<Client>, body: Body) -> Page {
    let form = Form(read_body(body, FORM_BYTES).await?);
    let (code, name, password) = (form.trimmed("code"), form.trimmed("name"), form.value("password"));
    let created = if password == form.value("repeated") {
        rpc!(client, first_user, v1::FirstUserRequest { code: code.clone(), name: name.clone(), password })
    } else {
        Err(Problem::new("bad_password", "the two passwords differ", ""))
    };
    Ok(created.map_or_else(|problem| setup_page(Some(problem), &code, &name), |login| enter(&login)))
}

/// Deletes the cookie even if the farm cannot record the logout.
pub(super) async fn log_out(Extension(client): Extension<Client>) -> impl IntoResponse {
    let page = match rpc!(client, logout, v1::LogoutRequest {}) {
        Err(problem) if problem.status != StatusCode::UNAUTHORIZED => {
            let consequence = html! {
                p { "The farm could not record the logout. A copy of the login cookie stays valid until it expires." }
                p { a href="/login" { "Log in" } }
            };
            dialog("This browser is logged out", Some(problem), &consequence)
        }
        _ => redirect("/"),
    };
    (cookie::clear(), page)
}

fn enter(login: &v1::LoginResponse) -> Response {
    (cookie::set(login), redirect("/")).into_response()
}

fn login_form(name: &str) -> Markup {
    html! {
        form method="post" action="/login" {
            (name_field(name))
            label {
                "Password"
                input type="password" name="password" autocomplete="current-password" required autofocus[!name.is_empty()];
            }
            button.primary { "Log in" }
        }
        p.hint { "Forgot your password? Run this as root on a server: " code { "farmctl user password NAME" } }
    }
}

fn setup_page(problem: Option<Problem>, code: &str, name: &str) -> Response {
    let form = html! {
        form method="post" action="/setup" {
            label {
                "Set-up code"
                span.hint { "To get it, run this as root on a server: " code { "farmctl access setup-link" } }
                input name="code" value=(code) autocomplete="off" autocapitalize="none" spellcheck="false" required;
            }
            (name_field(name))
            label {
                "Password"
                span.hint { "At least 10 characters." }
                input type="password" name="password" autocomplete="new-password" minlength="10" required;
            }
            label { "Repeat the password" input type="password" name="repeated" autocomplete="new-password" required; }
            button.primary { "Create and log in" }
        }
        script src="/assets/setup.js" {}
    };
    dialog("Create the first administrator", problem, &form)
}

fn name_field(name: &str) -> Markup {
    html! {
        label {
            "User name"
            input name="name" value=(name) autocomplete="username" autocapitalize="none" spellcheck="false" required
                autofocus[name.is_empty()];
        }
    }
}

struct Form(Bytes);

impl Form {
    fn value(&self, field: &str) -> String {
        let found = form_urlencoded::parse(&self.0).find(|(name, _)| name == field);
        found.map(|(_, value)| value.into_owned()).unwrap_or_default()
    }

    /// Phones add a space after a word.
    fn trimmed(&self, field: &str) -> String {
        self.value(field).trim().into()
    }
}
