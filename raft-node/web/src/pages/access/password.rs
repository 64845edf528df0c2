//! The page of a password link. Opening it does not use the link up, because mail filters open links too.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::MethodFilter;
use farm_proto::v1;
use maud::html;

use super::Texts;
use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, public, redirect_with};
use crate::cookie;
use crate::problem::Problem;
use crate::ui::{self, Field};

pub(super) fn routes() -> Router {
    let show = |_, visit| async move { Ok(page(&visit, None).into()) };
    Router::new()
        .route("/password", public(MethodFilter::GET, show).merge(public(MethodFilter::POST, choose)))
}

fn is_mistyped(visit: &Visit) -> bool {
    visit.form.get("password") != visit.form.get("repeated")
}

async fn choose(client: Client, visit: Visit) -> Answer {
    if is_mistyped(&visit) {
        return Ok(page(&visit, None).with_status(StatusCode::UNPROCESSABLE_ENTITY).into());
    }
    let request =
        v1::PasswordChooseRequest { code: visit.form.value("code"), password: visit.form.value("password") };
    Ok(match rpc!(client, password_choose, request) {
        Ok(login) => redirect_with(cookie::set(&login), "/"),
        Err(problem) => page(&visit, Some(&problem)).into(),
    })
}

fn page(visit: &Visit, problem: Option<&Problem>) -> Page {
    let t = Texts(visit.language);
    let field = |name, label| Field::new(&visit.form, name, label).required();
    let form = html! {
        form.stack method="post" action="/password" {
            (ui::problem(t.0, problem))
            (field("code", t.link_code()).hint(t.link_code_hint()).text())
            (field("password", t.new_password()).hint(t.password_hint()).password("new-password"))
            (field("repeated", t.repeated_password()).error(is_mistyped(visit).then(|| t.passwords_differ())).password("new-password"))
            button.button.first { (t.save_and_log_in()) }
        }
    };
    Page::new(Section::Entrance, t.choose_password(), ui::dialog(t.choose_password(), form))
        .with_asset("code.js")
        .with_problem(problem)
}
