//! The maintenance of a server: its consequences before, and the remaining connections during it.

use farm_proto::{Rpc, v1};
use farm_telemetry::journal::now_ms;
use maud::{Markup, html};

use super::refusal;
use crate::client::{Client, rpc};
use crate::console::Visit;
use crate::facts;
use crate::language::texts;
use crate::problem::{Problem, Result};
use crate::ui::{self, Field, Tone};

texts! {
    title = "Maintenance", "Maintenance";
    about(node) = "Maintenance moves the clients away, so that you can work on {node}. Its applications keep running.",
        "Une maintenance déplace les clients pour vous permettre d’intervenir sur {node}. Ses applications restent en marche.";
    no_successor(module, node) = "No other server can take the clients of {module}, so they depend on {node}.",
        "Aucun autre serveur ne peut reprendre les clients de {module} : ils dépendent de {node}.";
    reason = "Reason (optional)", "Motif (facultatif)";
    ends = "Ends", "Fin";
    unchanged = "As planned", "Comme prévu";
    manually = "When I end it", "Manuellement";
    after(time) = "In {time}", "Dans {time}";
    begin = "Begin the maintenance", "Lancer la maintenance";
    save = "Save the changes", "Enregistrer les modifications";
    end = "End the maintenance", "Terminer la maintenance";
    cut = "Cut the remaining connections", "Couper les connexions restantes";
    moving(node) = "{node} still has clients. Do not switch it off yet.",
        "{node} a encore des clients. Ne l’éteignez pas encore.";
    draining[count](node) = "One connection is still open on {node}." | "{count} connections are still open on {node}.",
        "Une connexion est encore ouverte sur {node}." | "{count} connexions sont encore ouvertes sur {node}.";
    drained(node) = "{node} has no clients. You can work on it now. To switch it off, shut it down normally, so that it gives up its vote.",
        "{node} n’a plus de clients. Vous pouvez intervenir. Pour l’éteindre, arrêtez-le normalement afin qu’il cède sa voix.";
    until = "The maintenance ends automatically:", "La maintenance se termine automatiquement :";
}

/// The choices for the length of a maintenance.
const MINUTES: [u64; 4] = [30, 2 * 60, 8 * 60, 24 * 60];
/// The choice that keeps the end of a running maintenance.
const UNCHANGED: &str = "unchanged";

pub(super) async fn preview(client: &Client, visit: &Visit) -> Result<v1::Consequences> {
    if !visit.may(Rpc::maintenance_on) {
        return Ok(v1::Consequences::default());
    }
    let action = v1::PreviewAction::Maintenance.into();
    rpc!(client, preview, v1::PreviewRequest { action, node: visit.path.value("node"), ..Default::default() })
}

pub(super) fn request(visit: &Visit) -> Result<v1::MaintenanceOnRequest> {
    let node = visit.path.value("node");
    let running = visit.node(&node)?.1.maintenance.as_ref();
    let no_drain = visit.form.get("do") == Some("cut") || running.is_some_and(|running| running.no_drain);
    let until_ms = match visit.form.value("minutes").as_str() {
        UNCHANGED => running.and_then(|running| running.until_ms),
        chosen => chosen.parse::<u16>().ok().map(|minutes| now_ms() + u64::from(minutes) * 60_000),
    };
    Ok(v1::MaintenanceOnRequest { node, until_ms, reason: visit.form.trimmed("reason"), no_drain })
}

pub(super) fn form(
    visit: &Visit,
    node: &str,
    status: &v1::NodeStatus,
    preview: &Result<v1::Consequences>,
    problem: Option<&Problem>,
) -> Markup {
    let (t, running) = (Texts(visit.language), status.maintenance.as_ref());
    let until_ms = running.and_then(|running| running.until_ms);
    let lengths = MINUTES.map(|minutes| (minutes.to_string(), t.after(t.0.duration(minutes * 60_000))));
    let ends = until_ms
        .map(|_| (UNCHANGED.into(), t.unchanged()))
        .into_iter()
        .chain([(String::new(), t.manually())])
        .chain(lengths);
    html! {
        form #maintenance .card.pad.stack method="post" data-draft={ "maintenance " (node) } {
            h2 { (t.title()) }
            div #maintenance-state .stack data-live {
                @if running.is_some() {
                    (progress(t, node, status))
                    @if let Some(until_ms) = until_ms { p { (t.until()) " " (ui::time(until_ms)) } }
                } @else {
                    p { (t.about(node)) }
                    (consequences(visit, node, preview))
                }
            }
            div.fields {
                (Field::new(&visit.form, "reason", t.reason()).or(running.map_or("", |running| &running.reason)).text())
                (Field::new(&visit.form, "minutes", t.ends()).select(ends))
            }
            (refusal(visit, "begin", problem))
            (refusal(visit, "cut", problem))
            (refusal(visit, "end", problem))
            // Enter in a field uses the first button, which therefore must not end the maintenance.
            div #maintenance-buttons .buttons data-live {
                @if running.is_some() {
                    button.button data-key="save" name="do" value="begin" { (t.save()) }
                    button.button.first name="do" value="end" { (t.end()) }
                    @if status.sockets_draining > Some(0) { button.button.risky name="do" value="cut" { (t.cut()) } }
                } @else {
                    button.button.first name="do" value="begin" { (t.begin()) }
                }
            }
        }
    }
}

fn progress(t: Texts, node: &str, status: &v1::NodeStatus) -> Markup {
    match (status.buckets, status.buckets_draining, status.sockets_draining) {
        (0, 0, _) => ui::notice(Tone::Up, t.drained(node)),
        (0, _, Some(count @ 1..)) => ui::notice(Tone::Wait, t.draining(count, node)),
        _ => ui::notice(Tone::Wait, t.moving(node)),
    }
}

/// What happens when `node` gives up its clients, or why it cannot.
pub(super) fn consequences(visit: &Visit, node: &str, preview: &Result<v1::Consequences>) -> Markup {
    let t = Texts(visit.language);
    let all = match preview {
        Ok(all) => all,
        Err(problem) => return ui::notice(Tone::Wait, ui::fact(t.0, &facts::problem(t.0, problem))),
    };
    let stays = |module: &&v1::ModuleConsequences| {
        module.shares.iter().any(|share| share.node == node && share.after > 0)
    };
    let staying: Vec<_> = all.modules.iter().filter(stays).map(|module| &module.module).collect();
    html! {
        @if staying.is_empty() || all.modules.iter().any(|module| module.buckets_moved > 0) { (ui::consequences(visit, all)) }
        @if !staying.is_empty() { (ui::notice(Tone::Wait, t.no_successor(t.0.list(staying), node))) }
    }
}
