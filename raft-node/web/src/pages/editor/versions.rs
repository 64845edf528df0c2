//! The stored versions of a module, and its removal.

use axum::http::StatusCode;
use farm_module::Files;
use farm_proto::v1;
use maud::{Markup, html};

use super::changes::comparison;
use super::heading;
use super::review::export;
use super::texts::Texts;
use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, redirect, url};
use crate::pages::module::{addresses, control_url};
use crate::problem::Result;
use crate::ui::{self, Tone};

pub(super) async fn list(client: Client, visit: Visit) -> Answer {
    let (name, mut versions) = (visit.path.value("module"), Vec::new());
    for revision in rpc!(client, module_history, v1::ModuleHistoryRequest { module: name.clone() })?
        .revisions
        .into_iter()
        .rev()
    {
        let files = export(&client, &name, revision.number).await?.files;
        versions.push((revision, files));
    }
    Ok(page(&visit, &versions).into())
}

/// `versions` begins with the current one.
pub(super) fn page(visit: &Visit, versions: &[(v1::AppliedRevision, Files)]) -> Page {
    let (t, name) = (Texts(visit.language), visit.path.value("module"));
    let content = html! {
        div.narrow.stack {
            (heading(&name, &t.versions_of(&name), &Markup::default()))
            @for (index, (revision, files)) in versions.iter().enumerate() {
                section.card.pad.stack {
                    div.title {
                        div {
                            h2 { (t.version(revision.number)) @if index == 0 { " " (ui::badge(Tone::Up, t.current())) } }
                            p.small.soft {
                                @if revision.author.is_empty() { (t.author_unknown()) } @else { (t.applied_by(&revision.author)) }
                                @if revision.applied_ms > 0 { ", " (ui::time(revision.applied_ms)) }
                            }
                        }
                        @if index > 0 {
                            a.button href=(url(&["modules", &name, "edit"], &[("version", &revision.number.to_string())])) { (t.roll_back()) }
                        }
                    }
                    @if let Some((_, before)) = versions.get(index + 1) {
                        details open[index == 0] { summary { (t.changed_lines()) } (comparison(t, before, files)) }
                    }
                }
            }
            p.small.soft { (t.versions_kept()) }
        }
    };
    Page::new(Section::Overview, t.versions_of(&name), content).with_asset("editor.css")
}

pub(super) async fn confirm_removal(client: Client, visit: Visit) -> Answer {
    client.ensure_admin().await?;
    Ok(removal(&visit, &Markup::default())?.into())
}

pub(super) async fn remove(client: Client, visit: Visit) -> Answer {
    let error = if visit.form.has("confirmed") {
        match rpc!(client, module_remove, v1::ModuleRemoveRequest { module: visit.path.value("module") }) {
            Ok(_) => return Ok(redirect("/")),
            Err(problem) => ui::problem(visit.language, Some(&problem)),
        }
    } else {
        ui::error(Texts(visit.language).removal_unconfirmed())
    };
    Ok(removal(&visit, &error)?.with_status(StatusCode::CONFLICT).into())
}

pub(super) fn removal(visit: &Visit, error: &Markup) -> Result<Page> {
    let (t, (module, status)) = (Texts(visit.language), visit.module(&visit.path.value("module"))?);
    let running = t.0.list(
        status
            .lives
            .iter()
            .filter(|life| life.place() != v1::Place::Stop)
            .map(|life| visit.node_name(life.node)),
    );
    let title = format!("{} {}", t.remove(), module.name);
    let content = html! {
        div.narrow.stack {
            (heading(&module.name, &title, &Markup::default()))
            form.card.pad.stack method="post" {
                (error)
                @if !module.services.is_empty() { p { (t.removal_ends_service(addresses(module))) } }
                p { (t.removal_deletes()) " " a href="/backup" { (t.back_up()) } }
                @if running.is_empty() {
                    (ui::checkbox("confirmed", t.removal_confirm(), false))
                    div.buttons { button.button.risky { (title) } }
                } @else {
                    (ui::notice(Tone::Wait, t.still_runs(&module.name, running)))
                    div.buttons { a.button href=(control_url(&module.name, None)) { (t.stop_first()) } }
                }
            }
        }
    };
    Ok(Page::new(Section::Overview, title, content))
}
