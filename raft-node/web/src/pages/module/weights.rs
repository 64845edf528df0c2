//! The weights of a module. The form sends each weight with the value that it had, and only those that differ are saved. So
//! it does not revert what another user has changed on other servers.

use axum::http::StatusCode;
use farm_proto::v1;
use maud::{Markup, html};

use super::texts::Texts;
use super::{Background, CONFIRMED, consequences, needs_confirmation, page};
use crate::client::{Client, rpc};
use crate::console::{Answer, Visit, redirect, url};
use crate::problem::Result;
use crate::ui::{self, Tone};

/// The weight of a server for which none is set.
const DEFAULT: u32 = 100;

/// The answer to a form that was not saved.
#[derive(Default)]
pub(super) struct Outcome {
    preview: Option<Result<v1::Consequences>>,
    /// No client moves then, so the preview shows no harm, but no server can take over any more.
    all_zero: bool,
    error: Option<Markup>,
}

fn field(node: &str) -> String {
    format!("weight-{node}")
}

fn base_field(node: &str) -> String {
    format!("base-{node}")
}

fn current(module: &v1::Module, node: &v1::Node) -> u32 {
    let other = module.other_weight.unwrap_or(DEFAULT);
    module.weights.iter().find(|weight| weight.node == node.id).map_or(other, |weight| weight.weight)
}

fn parse(typed: &str) -> Option<u32> {
    typed.trim().parse::<u16>().ok().map(u32::from)
}

/// The changed weights; `None` if one is not valid.
pub(super) fn changes(visit: &Visit) -> Option<Vec<v1::ServerWeight>> {
    let mut changes = Vec::new();
    for (node, _) in visit.servers() {
        let Some(typed) = visit.form.get(&field(&node.name)) else { continue };
        let weight = parse(typed)?;
        if parse(&visit.form.value(&base_field(&node.name))) != Some(weight) {
            changes.push(v1::ServerWeight { node: node.name.clone(), weight });
        }
    }
    Some(changes)
}

/// With `?check`, it only shows the consequences.
pub(super) async fn change(client: Client, visit: Visit) -> Answer {
    let (module, _) = visit.module(&visit.path.value("module"))?;
    let (is_check, mut outcome) = (visit.query.has("check"), Outcome::default());
    match changes(&visit) {
        Some(weights) if !weights.is_empty() => {
            outcome = preview(&client, &visit, module, weights.clone()).await;
            if !is_check {
                match save(&client, &visit, module, weights, &outcome).await {
                    Ok(next) => return Ok(redirect(&next)),
                    Err(error) => outcome.error = Some(error),
                }
            }
        }
        Some(_) if !is_check => return Ok(redirect(&url(&["modules", &module.name], &[]))),
        Some(_) | None => {}
    }
    let page = page(&visit, &Background::read(&client, &visit).await, &outcome)?;
    Ok(page.with_status(if is_check { StatusCode::OK } else { StatusCode::UNPROCESSABLE_ENTITY }).into())
}

async fn preview(
    client: &Client,
    visit: &Visit,
    module: &v1::Module,
    weights: Vec<v1::ServerWeight>,
) -> Outcome {
    let all_zero = visit.servers().all(|(node, _)| {
        weights
            .iter()
            .find(|new| new.node == node.name)
            .map_or_else(|| current(module, node), |new| new.weight)
            == 0
    });
    let action = v1::PreviewAction::Weights.into();
    let request = v1::PreviewRequest { action, module: module.name.clone(), weights, ..Default::default() };
    Outcome { preview: Some(rpc!(client, preview, request)), all_zero, error: None }
}

/// Returns the URL of the page that can undo the change.
async fn save(
    client: &Client,
    visit: &Visit,
    module: &v1::Module,
    weights: Vec<v1::ServerWeight>,
    outcome: &Outcome,
) -> std::result::Result<String, Markup> {
    if (outcome.all_zero || outcome.preview.as_ref().is_some_and(needs_confirmation))
        && !visit.form.has(CONFIRMED)
    {
        return Err(ui::error(Texts(visit.language).unconfirmed()));
    }
    let changed = visit.servers().filter(|(node, _)| weights.iter().any(|new| new.node == node.name));
    let undo: Vec<_> = changed.map(|(node, _)| format!("{}={}", node.name, current(module, node))).collect();
    rpc!(client, module_weights, v1::ModuleWeightsRequest { module: module.name.clone(), weights })
        .map_err(|problem| ui::problem(visit.language, Some(&problem)))?;
    Ok(url(&["modules", &module.name], &[("undo", &undo.join(","))]))
}

pub(super) fn form(visit: &Visit, module: &v1::Module, outcome: &Outcome) -> Markup {
    let t = Texts(visit.language);
    let [action, check] = ["", "1"].map(|check| url(&["modules", &module.name], &[("check", check)]));
    html! {
        (undo(visit, &action))
        form #weights .two method="post" action=(action) data-check=(check) data-draft={ "weights " (module.name) } {
            section.card.pad.stack {
                div { h2 { (t.weights()) } p.small.soft { (t.weights_about()) } }
                @for (node, _) in visit.servers() { (row(visit, &node.name, current(module, node))) }
            }
            section.card.pad.stack {
                h2 { (t.will_change()) }
                div #effect .stack data-checked aria-live="polite" {
                    @match &outcome.preview {
                        Some(_) if outcome.all_zero => {
                            (ui::notice(Tone::Wait, t.all_zero()))
                            (ui::checkbox(CONFIRMED, t.accept_no_failover(), false))
                        }
                        Some(preview) => { (shares(preview)) (consequences(visit, preview)) }
                        None => p.soft { (t.unchanged()) }
                    }
                    @if let Some(error) = &outcome.error { (error) }
                }
                div.buttons {
                    button.button.first { (t.save()) }
                    button.button.without-script formaction=(check) { (t.preview()) }
                }
            }
        }
    }
}

fn row(visit: &Visit, node: &str, current: u32) -> Markup {
    let (t, name, base) = (Texts(visit.language), field(node), base_field(node));
    let sent = |name: &str| visit.form.get(name).map_or_else(|| current.to_string(), String::from);
    let (typed, notes) = (sent(&name), format!("notes-{name}"));
    html! {
        div.weight {
            label for=(name) { (t.weight_of(node)) }
            input.with-script type="range" max=(current.max(2 * DEFAULT)) value=(typed) aria-label=(t.slider_of(node));
            input.num type="text" id=(name) name=(name) value=(typed) inputmode="numeric" autocomplete="off" aria-describedby=(notes);
            (ui::hidden(&base, sent(&base)))
            div id=(notes) data-checked { @if parse(&typed).is_none() { (ui::error(t.bad_weight())) } }
        }
    }
}

fn shares(preview: &Result<v1::Consequences>) -> Markup {
    let shares =
        preview.iter().flat_map(|consequences| &consequences.modules).flat_map(|module| &module.shares);
    html! { div.shares { @for share in shares { span { (share.node) } (ui::share(share.after)) } } }
}

/// The previous weights are in the URL, so that any server can restore them.
fn undo(visit: &Visit, action: &str) -> Markup {
    let (t, list) = (Texts(visit.language), visit.query.value("undo"));
    let pairs = list.split(',').filter_map(|pair| pair.split_once('='));
    let before: Vec<_> =
        pairs.filter(|(node, weight)| visit.node(node).is_ok() && parse(weight).is_some()).collect();
    let form = html! {
        form.buttons method="post" action=(action) {
            (t.saved(t.0.list(before.iter().map(|(node, weight)| format!("{node} = {weight}")))))
            @for (node, weight) in &before { (ui::hidden(&field(node), weight)) }
            button.plain { (t.undo()) }
        }
    };
    html! { @if !before.is_empty() { (ui::notice(Tone::Up, form)) } }
}
