//! The list of users, and the page of one user. The name is in the query, because a browser would change `..` in a path.

use farm_proto::v1::{self, UserRole};
use maud::{Markup, html};

use super::{ROLES, Texts, no_action, parse_role, refusal, role_label, role_name};
use crate::client::{Client, rpc};
use crate::console::{Answer, Form, Page, Section, Visit, redirect, url};
use crate::problem::Problem;
use crate::ui::{self, Field, Tone};

pub(super) async fn add(client: &Client, form: &Form) -> Answer {
    let (name, role) = (form.trimmed("user"), parse_role(&form.value("role")));
    rpc!(client, user_add, v1::UserAddRequest { name, role, password: form.value("user-password") })?;
    Ok(redirect("/access"))
}

pub(super) async fn show(client: Client, visit: Visit) -> Answer {
    answer(&client, &visit, None).await
}

pub(super) async fn change(client: Client, visit: Visit) -> Answer {
    let (form, name) = (&visit.form, visit.query.value("name"));
    let next = url(&["access"], &[("saved", &name)]);
    let done = match form.value("do").as_str() {
        "save" => {
            let password = Some(form.value("user-password")).filter(|password| !password.is_empty());
            rpc!(
                client,
                user_set,
                v1::UserSetRequest { name, role: parse_role(&form.value("role")), password }
            )
        }
        "remove" => rpc!(client, user_remove, v1::UserRemoveRequest { name }),
        _ => return Err(no_action()),
    };
    match done {
        Ok(_) => Ok(redirect(&next)),
        Err(problem) => answer(&client, &visit, Some(problem)).await,
    }
}

async fn answer(client: &Client, visit: &Visit, problem: Option<Problem>) -> Answer {
    let users = rpc!(client, user_list, v1::UserListRequest {})?.users;
    match users.iter().find(|user| visit.query.get("name") == Some(&user.name)) {
        Some(user) => Ok(page(visit, user, problem.as_ref()).into()),
        None => problem.map_or_else(|| Ok(redirect("/access")), Err),
    }
}

pub(super) fn card(visit: &Visit, users: &[v1::User], problem: Option<&Problem>) -> Markup {
    let t = Texts(visit.language);
    html! {
        section #users .card {
            h2 { (t.users()) }
            table.list {
                thead { tr { th scope="col" { (t.name()) } th scope="col" { (t.role()) } td {} } }
                tbody {
                    @for user in users {
                        tr {
                            th scope="row" { a href=(url(&["access", "user"], &[("name", &user.name)])) { (user.name) } }
                            td { (role_label(t, user.role())) }
                            td.end { @if visit.query.get("saved") == Some(&user.name) { (ui::badge(Tone::Up, t.saved())) } }
                        }
                    }
                }
            }
            form.foot.stack method="post" action="/access" data-draft="new user" {
                h3 { (t.new_user()) }
                div.fields {
                    (Field::new(&visit.form, "user", t.user_name()).required().hint(t.name_hint()).text())
                    (Field::new(&visit.form, "user-password", t.first_password()).required().hint(t.password_hint()).password("new-password"))
                }
                (roles(visit, UserRole::Monitor))
                (refusal(visit, "user", problem))
                div.buttons { button.button name="do" value="user" { (t.add_user()) } }
            }
        }
    }
}

fn page(visit: &Visit, user: &v1::User, problem: Option<&Problem>) -> Page {
    let t = Texts(visit.language);
    let content = html! {
        div.narrow.stack {
            div { p.crumb { a href="/access" { (t.title()) } } h1 { (user.name) } }
            @if user.name == visit.identity.name { (ui::notice(Tone::Wait, t.own_account())) }
            form.card.pad.stack method="post" {
                (roles(visit, user.role()))
                (Field::new(&visit.form, "user-password", t.new_password()).hint(t.reset_hint()).password("new-password"))
                (refusal(visit, "save", problem))
                div.buttons { button.button.first name="do" value="save" { (t.save()) } }
            }
            form.card.pad.stack method="post" {
                p { (t.if_removed(&user.name)) }
                (refusal(visit, "remove", problem))
                div.buttons { button.button.risky name="do" value="remove" { (t.remove(&user.name)) } }
            }
        }
    };
    Page::new(Section::Access, &user.name, content).with_problem(problem)
}

fn roles(visit: &Visit, initial: UserRole) -> Markup {
    let t = Texts(visit.language);
    let options = ROLES
        .into_iter()
        .zip([t.monitor_about(), t.control_about(), t.admin_about()])
        .map(|(role, about)| (role_name(role), role_label(t, role), about));
    Field::new(&visit.form, "role", t.role()).or(role_name(initial)).choice(options)
}
