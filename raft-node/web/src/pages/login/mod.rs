//! Logging in and out.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::MethodFilter;
use farm_proto::v1;
use maud::{Markup, html};

use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, login_fields, public, redirect, redirect_with};
use crate::cookie;
use crate::language::texts;
use crate::ui::{self, Tone};

texts! {
    log_in = "Log in", "Se connecter";
    ended = "Your login has ended. Log in again.", "Votre session a expiré. Reconnectez-vous.";
    failed = "The user name or the password is wrong.", "Le nom d’utilisateur ou le mot de passe est incorrect.";
    no_administrator = "There is no administrator yet.", "Il n’y a pas encore d’administrateur.";
    set_up = "Set up the farm", "Configurer la ferme";
    forgotten = "Forgot your password? Run this as root on a server: `farmctl user password NAME`",
        "Mot de passe oublié ? Exécutez ceci en tant que root sur un serveur : `farmctl user password NOM`";
    unrecorded = "This browser is logged out, but the farm could not record it. A copy of the login cookie stays valid until it expires.",
        "Ce navigateur est déconnecté, mais la ferme n’a pas pu l’enregistrer. Une copie du cookie de session reste valable jusqu’à son expiration.";
}

pub(super) fn routes() -> Router {
    Router::new()
        .route("/login", public(MethodFilter::GET, show).merge(public(MethodFilter::POST, log_in)))
        .route("/logout", public(MethodFilter::POST, log_out))
}

async fn show(client: Client, visit: Visit) -> Answer {
    if visit.is_logged_in() {
        return Ok(redirect(visit.next()));
    }
    let t = Texts(visit.language);
    let notes = html! {
        @if client.has_cookie() { p role="status" { (t.ended()) } }
        @if visit.query.has("unrecorded") { (ui::notice(Tone::Wait, t.unrecorded())) }
        @if visit.identity.needs_setup { p { (t.no_administrator()) " " a href="/setup" { (t.set_up()) } } }
    };
    Ok(page(&visit, &notes).into())
}

async fn log_in(client: Client, visit: Visit) -> Answer {
    let request =
        v1::LoginRequest { name: visit.form.trimmed("name"), password: visit.form.value("password") };
    let problem = match rpc!(client, login, request) {
        Ok(login) => return Ok(redirect_with(cookie::set(&login), visit.next())),
        Err(problem) => problem,
    };
    let error = match problem.code.as_str() {
        "login_failed" => ui::error(Texts(visit.language).failed()),
        _ => ui::problem(visit.language, Some(&problem)),
    };
    Ok(page(&visit, &error).with_problem(Some(&problem)).into())
}

/// Deletes the cookie even if the farm cannot record the logout.
async fn log_out(client: Client, _: Visit) -> Answer {
    let next = match rpc!(client, logout, v1::LogoutRequest {}) {
        Err(problem) if problem.status != StatusCode::UNAUTHORIZED => "/login?unrecorded",
        _ => "/",
    };
    Ok(redirect_with(cookie::clear(), next))
}

fn page(visit: &Visit, notes: &Markup) -> Page {
    let t = Texts(visit.language);
    let content = html! {
        (notes)
        form.stack method="post" action=(visit.here()) {
            (login_fields(visit.language, "", &visit.form.trimmed("name")))
            button.button.first { (t.log_in()) }
        }
        p.small.soft { (ui::with_code(&t.forgotten())) }
    };
    Page::new(Section::Entrance, t.log_in(), ui::dialog(t.log_in(), content))
}
