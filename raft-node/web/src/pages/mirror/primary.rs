//! Makes a server the primary: by a swap, by a start, or by force. The page does not update itself, because a ticked box must
//! refer to the loss that the user has read.

use axum::http::StatusCode;
use farm_proto::{Rpc, v1};
use farm_view::mirror::MirrorView;
use maud::{Markup, html};

use super::texts::Texts;
use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, redirect, url};
use crate::facts;
use crate::problem::Result;
use crate::ui::{self, Tone};

const CONFIRMED: &str = "confirmed";
/// Only the form that has shown a loss has this field.
const GENERATION: &str = "generation";

pub(super) async fn show(client: Client, visit: Visit) -> Answer {
    Ok(page(&visit, &dry_run(&client, &visit).await, &Markup::default())?.into())
}

pub(super) async fn change(client: Client, visit: Visit) -> Answer {
    let force = visit.form.has(GENERATION);
    let error = if force && !visit.form.has(CONFIRMED) {
        ui::error(Texts(visit.language).unconfirmed())
    } else {
        match request(&client, &visit, force, false).await {
            Ok(_) => return Ok(redirect(&url(&["modules", &visit.path.value("module")], &[]))),
            Err(problem) => ui::problem(visit.language, Some(&problem)),
        }
    };
    let plan = dry_run(&client, &visit).await?;
    Ok(page(&visit, &Ok(plan), &error)?.with_status(StatusCode::CONFLICT).into())
}

async fn dry_run(client: &Client, visit: &Visit) -> Result<v1::PrimaryChange> {
    request(client, visit, visit.may(Rpc::module_force), true).await
}

async fn request(client: &Client, visit: &Visit, force: bool, dry_run: bool) -> Result<v1::PrimaryChange> {
    let (module, node, generation) =
        (visit.path.value("module"), visit.path.value("node"), visit.form.value(GENERATION));
    if force {
        rpc!(client, module_force, v1::ModuleForceRequest { module, node, dry_run, generation })
    } else {
        rpc!(client, module_prim, v1::ModulePrimRequest { module, node, dry_run })
    }
}

pub(super) fn page(visit: &Visit, plan: &Result<v1::PrimaryChange>, error: &Markup) -> Result<Page> {
    let t = Texts(visit.language);
    let (module, status) = visit.module(&visit.path.value("module"))?;
    let title = t.title(&module.name, &visit.node(&visit.path.value("node"))?.0.name);
    let content = html! {
        div.narrow.stack {
            div {
                p.crumb { a href=(url(&["modules", &module.name], &[])) { (module.name) } }
                h1 { (title) }
            }
            (error)
            (ui::problem(t.0, plan.as_ref().err()))
            @if let (Ok(change), Some(mirror)) = (plan, MirrorView::of(&visit.status, status)) {
                form #primary .card.pad.stack method="post" {
                    @if !change.copies.is_empty() {
                        p { (facts::say(t.0, &change.copies, change.coded_copies.as_ref())) "." }
                    }
                    @if change.loss.is_empty() { (without_loss(t, &mirror, change)) } @else { (with_loss(t, change)) }
                }
            }
        }
    };
    Ok(Page::new(Section::Overview, title, content))
}

fn without_loss(t: Texts, mirror: &MirrorView, change: &v1::PrimaryChange) -> Markup {
    let to = &change.to;
    let (about, button) = match (mirror.active(), mirror.server(to)) {
        (Some(primary), _) if primary.name == to => return html! { p { (t.already(to)) } },
        (Some(primary), _) => (t.swap_about(primary.name, to), t.swap(to)),
        (None, Some(server)) if change.from.is_empty() => {
            (t.first_about(to, mirror.peer_of(server).name), t.make_primary(to))
        }
        (None, _) => (t.start_about(to), t.make_primary(to)),
    };
    html! { p { (about) } div.buttons { button.button.first { (button) } } }
}

fn with_loss(t: Texts, change: &v1::PrimaryChange) -> Markup {
    html! {
        (ui::notice(Tone::Failed, facts::say(t.0, &change.loss, change.coded_loss.as_ref()) + "."))
        (ui::hidden(GENERATION, &change.generation))
        (ui::checkbox(CONFIRMED, t.accept_loss(), false))
        div.buttons { button.button.risky { (t.force(&change.to)) } }
    }
}
