//! The page of the set-up link, which creates the first administrator.

use axum::Router;
use axum::routing::MethodFilter;
use farm_core::fact;
use farm_proto::v1;
use maud::html;

use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, public, redirect, redirect_with};
use crate::cookie;
use crate::language::texts;
use crate::problem::Problem;
use crate::ui::{self, Field};

texts! {
    title = "Create the first administrator", "Créer le premier administrateur";
    code = "Set-up code", "Code d’installation";
    code_hint = "It is the part of the set-up link after #. To get the link, run this as root on a server: `farmctl access setup-link`",
        "C’est la partie du lien d’installation située après #. Pour obtenir ce lien, exécutez ceci en tant que root sur un serveur : `farmctl access setup-link`";
    user_name = "User name", "Nom d’utilisateur";
    password = "Password", "Mot de passe";
    password_hint = "At least 10 characters.", "Au moins 10 caractères.";
    repeated = "Repeat the password", "Répétez le mot de passe";
    passwords_differ = "The two passwords differ.", "Les deux mots de passe ne correspondent pas.";
    create = "Create and log in", "Créer et se connecter";
}

pub(super) fn routes() -> Router {
    Router::new().route("/setup", public(MethodFilter::GET, show).merge(public(MethodFilter::POST, create)))
}

async fn show(_: Client, visit: Visit) -> Answer {
    Ok(if visit.identity.needs_setup { page(&visit, None).into() } else { redirect("/login") })
}

async fn create(client: Client, visit: Visit) -> Answer {
    let form = &visit.form;
    // Without JavaScript, people paste the whole link.
    let code = form.trimmed("code").rsplit('#').next().unwrap_or_default().to_owned();
    let (name, password) = (form.trimmed("name"), form.value("password"));
    let created = if password == form.value("repeated") {
        rpc!(client, first_user, v1::FirstUserRequest { code, name, password })
    } else {
        Err(Problem::new("bad_password", fact!("passwords_differ", "the two passwords differ"), ""))
    };
    Ok(match created {
        Ok(login) => redirect_with(cookie::set(&login), "/welcome"),
        Err(problem) => page(&visit, Some(&problem)).into(),
    })
}

fn page(visit: &Visit, problem: Option<&Problem>) -> Page {
    let t = Texts(visit.language);
    let field = |name, label| Field::new(&visit.form, name, label).required();
    let differ = (visit.form.get("password") != visit.form.get("repeated")).then(|| t.passwords_differ());
    let form = html! {
        form.stack method="post" action="/setup" {
            @if differ.is_none() { (ui::problem(visit.language, problem)) }
            (field("code", t.code()).hint(ui::with_code(&t.code_hint())).text())
            (field("name", t.user_name()).or("admin").text())
            (field("password", t.password()).hint(t.password_hint()).password("new-password"))
            (field("repeated", t.repeated()).error(differ).password("new-password"))
            button.button.first { (t.create()) }
        }
    };
    Page::new(Section::Entrance, t.title(), ui::dialog(t.title(), form))
        .with_asset("code.js")
        .with_problem(problem)
}
