//! The list of users, and the page of one user. The name is in the query, because a browser would change `..` in a path.

use farm_proto::v1::{self, UserRole};
use maud::{Markup, html};

use super::{Access, ROLES, Texts, no_action, parse_role, refusal, role_label, role_name};
use crate::client::{Client, rpc};
use crate::console::{Answer, Form, Page, Section, Visit, redirect, url};
use crate::pages::servers::invitation::secret;
use crate::problem::Problem;
use crate::ui::{self, Field, Tone};

/// Without a password, the answer has a link with which the user chooses one.
pub(super) async fn add(client: &Client, visit: &Visit) -> Answer {
    let (name, role) = (visit.form.trimmed("user"), parse_role(&visit.form.value("role")));
    let password = visit.form.value("user-password");
    if !password.is_empty() {
        return rpc!(client, user_add, v1::UserAddRequest { name, role, password })
            .map(|_| redirect("/access"));
    }
    let new_link = Some(rpc!(client, password_link, v1::PasswordLinkRequest { name, role })?);
    let access = Access { new_link, ..Access::read(client, visit).await? };
    Ok(super::page(&Visit { form: Form::default(), ..visit.clone() }, &access, None).into())
}

pub(super) async fn show(client: Client, visit: Visit) -> Answer {
    answer(&client, &visit, None, None).await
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
        "link" => {
            let link = rpc!(client, password_link, v1::PasswordLinkRequest { name, ..Default::default() })?;
            return answer(&client, &visit, None, Some(&link)).await;
        }
        "remove" => rpc!(client, user_remove, v1::UserRemoveRequest { name }),
        _ => return Err(no_action()),
    };
    match done {
        Ok(_) => Ok(redirect(&next)),
        Err(problem) => answer(&client, &visit, Some(problem), None).await,
    }
}

async fn answer(
    client: &Client,
    visit: &Visit,
    problem: Option<Problem>,
    new_link: Option<&v1::PasswordLinkResponse>,
) -> Answer {
    let users = rpc!(client, user_list, v1::UserListRequest {})?.users;
    match users.iter().find(|user| visit.query.get("name") == Some(&user.name)) {
        Some(user) => Ok(page(visit, user, problem.as_ref(), new_link).into()),
        None => problem.map_or_else(|| Ok(redirect("/access")), Err),
    }
}

pub(super) fn card(visit: &Visit, access: &Access, problem: Option<&Problem>) -> Markup {
    let t = Texts(visit.language);
    html! {
        section #users .card {
            h2 { (t.users()) }
            table.list {
                thead { tr { th scope="col" { (t.name()) } th scope="col" { (t.role()) } td {} } }
                tbody {
                    @for user in &access.users {
                        tr {
                            th scope="row" { a href=(url(&["access", "user"], &[("name", &user.name)])) { (user.name) } }
                            td { (role_label(t, user.role())) }
                            td.end { @if visit.query.get("saved") == Some(&user.name) { (ui::badge(Tone::Up, t.saved())) } }
                        }
                    }
                }
            }
            @if let Some(new) = &access.new_link { div.foot.stack { (link(visit, new)) } }
            form.foot.stack method="post" action="/access" data-draft="new user" {
                h3 { (t.new_user()) }
                div.fields {
                    (Field::new(&visit.form, "user", t.user_name()).required().hint(t.name_hint()).text())
                    (Field::new(&visit.form, "user-password", t.first_password()).hint(t.first_password_hint()).password("new-password"))
                }
                (roles(visit, UserRole::Monitor))
                (refusal(visit, "user", problem))
                div.buttons { button.button name="do" value="user" { (t.add_user()) } }
            }
        }
    }
}

fn page(
    visit: &Visit,
    user: &v1::User,
    problem: Option<&Problem>,
    new_link: Option<&v1::PasswordLinkResponse>,
) -> Page {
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
                p { (t.link_about(&user.name)) }
                @if let Some(new) = new_link {
                    (link(visit, new))
                } @else {
                    div.buttons { button.button name="do" value="link" { (t.create_link()) } }
                }
            }
            form.card.pad.stack method="post" {
                p { (t.if_removed(&user.name)) }
                (refusal(visit, "remove", problem))
                div.buttons { button.button.risky name="do" value="remove" { (t.remove(&user.name)) } }
            }
        }
    };
    Page::new(Section::Access, &user.name, content).with_asset("copy.js").with_problem(problem)
}

/// The link has the name in the address bar, because the operator's certificate may not cover the server's addresses.
fn link(visit: &Visit, new: &v1::PasswordLinkResponse) -> Markup {
    let t = Texts(visit.language);
    let is_local = visit.address.is_none_or(|address| address.is_loopback());
    let link =
        if is_local { new.link.clone() } else { format!("https://{}/password#{}", visit.host, new.code) };
    html! {
        (secret(t.0, &t.send_link(&new.name), &link))
        p.small.soft { (t.link_valid()) " " (ui::time(new.expires_ms)) }
    }
}

fn roles(visit: &Visit, initial: UserRole) -> Markup {
    let t = Texts(visit.language);
    let options = ROLES
        .into_iter()
        .zip([t.monitor_about(), t.control_about(), t.admin_about()])
        .map(|(role, about)| (role_name(role), role_label(t, role), about));
    Field::new(&visit.form, "role", t.role()).or(role_name(initial)).choice(options)
}
