//! Who may use the farm: the own password, `users`, `tokens`, reading without a login, the certificate authority, and the
//! `settings` of the console.

mod password;
mod settings;
mod texts;
mod tokens;
mod users;

use axum::Router;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::IntoResponse;
use farm_core::fact;
use farm_proto::Rpc;
use farm_proto::v1::{self, UserRole};
use maud::{Markup, html};
use texts::Texts;

use super::servers::{no_action, refusal};
use crate::client::{Client, rpc};
use crate::console::{self, Answer, Form, Page, Reply, Section, Visit, redirect, redirect_with, submit};
use crate::cookie;
use crate::problem::{Problem, Result};
use crate::ui::{self, Field, Tone};

const ROLES: [UserRole; 3] = [UserRole::Monitor, UserRole::Control, UserRole::Admin];

/// What the page shows. Only administrators get the lists.
#[derive(Default)]
struct Access {
    reading: v1::AccessShowResponse,
    users: Vec<v1::User>,
    tokens: Vec<v1::ApiToken>,
    new_token: Option<v1::TokenCreateResponse>,
    new_link: Option<v1::PasswordLinkResponse>,
}

impl Access {
    async fn read(client: &Client, visit: &Visit) -> Result<Self> {
        let mut access =
            Self { reading: rpc!(client, access_show, v1::AccessShowRequest {})?, ..Self::default() };
        if visit.may(Rpc::user_list) {
            access.users = rpc!(client, user_list, v1::UserListRequest {})?.users;
            access.tokens = rpc!(client, token_list, v1::TokenListRequest {})?.tokens;
        }
        Ok(access)
    }
}

pub(super) fn routes() -> Router {
    Router::new()
        .route("/access", console::show(show).merge(submit(act)))
        .route("/access/user", console::show(users::show).merge(submit(users::change)))
        .route("/access/farm.crt", console::show(certificate))
        .merge(password::routes())
        .merge(settings::routes())
}

async fn show(client: Client, visit: Visit) -> Answer {
    Ok(page(&visit, &Access::read(&client, &visit).await?, None).into())
}

async fn act(client: Client, visit: Visit) -> Answer {
    let form = &visit.form;
    let answer = match form.value("do").as_str() {
        "password" => change_password(&client, form).await,
        "user" => users::add(&client, &visit).await,
        "token" => create_token(&client, &visit).await,
        "revoke" => tokens::revoke(&client, form).await,
        "reading" => rpc!(client, access_set, v1::AccessSetRequest { open: form.has("open") })
            .map(|_| redirect("/access#reading")),
        _ => return Err(no_action()),
    };
    let Err(problem) = answer else { return answer };
    Ok(page(&visit, &Access::read(&client, &visit).await?, Some(&problem)).into())
}

fn passwords_differ(form: &Form) -> bool {
    form.get("new-password") != form.get("repeated-password")
}

async fn change_password(client: &Client, form: &Form) -> Answer {
    let (current, password) = (form.value("current-password"), form.value("new-password"));
    if passwords_differ(form) {
        return Err(Problem::new("bad_password", fact!("passwords_differ", "the two passwords differ"), ""));
    }
    let login = rpc!(client, password_change, v1::PasswordChangeRequest { current, password })?;
    Ok(redirect_with(cookie::set(&login), "/access?password-changed#own"))
}

/// Answers with the page itself, because the value of a token must not be in a URL, and cannot be read again.
async fn create_token(client: &Client, visit: &Visit) -> Answer {
    let new_token = Some(rpc!(client, token_create, tokens::request(&visit.form))?);
    let access = Access { new_token, ..Access::read(client, visit).await? };
    Ok(page(&Visit { form: Form::default(), ..visit.clone() }, &access, None).into())
}

async fn certificate(client: Client, _: Visit) -> Answer {
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, "attachment; filename=\"farm.crt\""),
    ];
    Ok(Reply::Other((headers, rpc!(client, authority, v1::AuthorityRequest {})?.certificate).into_response()))
}

fn page(visit: &Visit, access: &Access, problem: Option<&Problem>) -> Page {
    let (t, is_admin) = (Texts(visit.language), visit.may(Rpc::user_list));
    let authority = html! {
        p { (t.authority_about()) }
        div.buttons { a.button href="/access/farm.crt" download { (t.download()) } }
        p.small.soft { (ui::with_code(&t.authority_check())) }
    };
    let content = html! {
        div.narrow[!is_admin] { (ui::title(t.0, t.title(), "")) }
        div.two[is_admin].narrow[!is_admin] {
            @if is_admin {
                div.sections { (users::card(visit, access, problem)) (tokens::card(visit, access, problem)) }
            }
            div.sections {
                // A user who has just lost the role no longer sees the form that was refused.
                @if !is_admin && visit.form.get("do") != Some("password") { (ui::problem(t.0, problem)) }
                @if visit.is_logged_in() { (own_password(visit, problem)) }
                @if is_admin { (reading(visit, &access.reading, problem)) }
                @if is_admin { (super::notifications::card(visit)) (settings::card(visit)) }
                (ui::card(t.authority(), authority))
            }
        }
    };
    Page::new(Section::Access, t.title(), content).with_asset("copy.js").with_problem(problem)
}

fn own_password(visit: &Visit, problem: Option<&Problem>) -> Markup {
    let t = Texts(visit.language);
    let field = |name, label| Field::new(&visit.form, name, label).required();
    let wrong = problem.filter(|problem| problem.code == "login_failed").map(|_| t.wrong_password());
    let differ = passwords_differ(&visit.form).then(|| t.passwords_differ());
    html! {
        form #own .card.pad.stack method="post" action="/access" {
            h2 { (t.own_password()) }
            @if visit.query.has("password-changed") { (ui::notice(Tone::Up, t.password_changed())) }
            // Tells password managers which entry to update.
            input type="text" value=(visit.identity.name) autocomplete="username" hidden;
            (field("current-password", t.current_password()).error(wrong.as_ref()).password("current-password"))
            (field("new-password", t.new_password()).hint(t.password_hint()).password("new-password"))
            (field("repeated-password", t.repeated_password()).error(differ.as_ref()).password("new-password"))
            @if wrong.is_none() && differ.is_none() { (refusal(visit, "password", problem)) }
            div.buttons { button.button name="do" value="password" { (t.change_password()) } }
        }
    }
}

fn reading(visit: &Visit, access: &v1::AccessShowResponse, problem: Option<&Problem>) -> Markup {
    let t = Texts(visit.language);
    let (tone, state, consequence, action) = if access.open {
        (Tone::Wait, t.is_open(), t.if_closed(), t.close())
    } else {
        (Tone::Up, t.is_closed(), t.if_opened(), t.open())
    };
    html! {
        form #reading .card.pad.stack method="post" action="/access" {
            h2 { (t.reading()) }
            p.marked { (ui::icon(tone)) (state) }
            @if let Some(open) = access.configured {
                (ui::notice(Tone::Wait, ui::with_code(&t.overridden(visit.node_name(visit.status.answered_by), open))))
            }
            p.small.soft { (consequence) }
            @if !access.open { (ui::hidden("open", "")) }
            (refusal(visit, "reading", problem))
            div.buttons { button.button name="do" value="reading" { (action) } }
        }
    }
}

fn role_label(t: Texts, role: UserRole) -> String {
    match role {
        UserRole::Monitor => t.monitor(),
        UserRole::Control => t.control(),
        UserRole::Admin => t.admin(),
        UserRole::Unspecified => String::new(),
    }
}

/// The value in forms, as in `farmctl`.
fn role_name(role: UserRole) -> String {
    farm_proto::json::word::<UserRole>(role.into())
}

/// An unknown name gives the unspecified role, which the daemon refuses.
fn parse_role(name: &str) -> i32 {
    ROLES.into_iter().find(|role| role_name(*role) == name).unwrap_or_default().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::fake::{self, HOSTILE};
    use crate::language::Language;

    #[test]
    fn a_refusal_is_shown_once_and_no_password_is_sent_back() {
        let access = Access {
            users: vec![v1::User { name: HOSTILE.into(), role: 1 }],
            tokens: vec![v1::ApiToken { name: HOSTILE.into(), ..Default::default() }],
            ..Access::default()
        };
        let problem = Problem::new("refused", HOSTILE, "");
        for (language, role) in
            Language::ALL.into_iter().flat_map(|language| ROLES.map(|role| (language, role)))
        {
            for action in ["password", "user", "token", "revoke", "reading"] {
                let fields = [
                    ("do", action),
                    ("user", HOSTILE),
                    ("user-password", "hunter2"),
                    ("new-password", "hunter2"),
                    ("repeated-password", "hunter2"),
                ];
                let visit = Visit { form: fields.into_iter().collect(), ..fake::visit(language, role) };
                let html = fake::render(&visit, &page(&visit, &access, Some(&problem)));
                assert_eq!(html.matches("failed problem").count(), 1, "{action}: {html}");
                assert_eq!(html.contains("/access/user?"), role == UserRole::Admin);
                assert!(!html.contains("hunter2"));
            }
        }
    }
}
