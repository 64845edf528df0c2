//! Adds a node: shows the line to paste, until the node has joined.

use farm_proto::{Rpc, v1};
use farm_telemetry::journal::now_ms;
use farm_view::State;
use maud::{Markup, html};

use super::join_check;
use crate::client::{Client, rpc};
use crate::console::Visit;
use crate::language::{Language, texts};
use crate::problem::Result;
use crate::ui::{self, Tone};

texts! {
    add = "Add a server", "Ajouter un serveur";
    paste = "Run this line as root on the new machine", "Exécutez cette ligne en tant que root sur la nouvelle machine";
    copy = "Copy", "Copier";
    copied = "Copied.", "Copié.";
    valid(node) = "The line works once, and only while {node} keeps running. Keep it secret. It expires:",
        "Cette ligne ne sert qu’une fois, et seulement tant que {node} reste en marche. Gardez-la secrète. Expiration :";
    waiting = "Waiting for the new machine. If it cannot join, its terminal shows why.",
        "En attente de la nouvelle machine. Si elle ne peut pas rejoindre la ferme, son terminal en indique la raison.";
    joining(node) = "{node} has joined, but is not ready yet. If this persists, a port may be blocked.",
        "{node} a rejoint la ferme, mais n’est pas encore prêt. Si cela persiste, un port est peut-être bloqué.";
    joined(node) = "{node} is part of the farm.", "{node} fait partie de la ferme.";
}

/// Creates an invitation and shows it. [`progress`] later replaces it by the state of the new node.
///
/// Updates are shared by all viewers, so they cannot know the invitation. Instead, its element has the id of the next free place
/// in the list of nodes, and an update has an element for each place that is taken.
pub(in crate::pages) async fn create(client: &Client, visit: &Visit, role: v1::NodeRole) -> Result<Markup> {
    let (t, invited) =
        (Texts(visit.language), rpc!(client, invite, v1::InviteRequest { role: role.into() })?);
    client.site.join_check.expect_node(visit);
    Ok(html! {
        div.stack id={ "member-" (visit.nodes().count()) } {
            (secret(t.0, &t.paste(), &invited.command))
            p.small.soft { (t.valid(visit.node_name(visit.status.answered_by))) " " (ui::time(now_ms() + invited.valid_ms)) }
            (waiting(t, &t.waiting()))
        }
    })
}

pub(in crate::pages) fn button(visit: &Visit, is_first: bool) -> Markup {
    html! { @if visit.may(Rpc::invite) { button.button.first[is_first] { (Texts(visit.language).add()) } } }
}

pub(in crate::pages) fn progress(client: &Client, visit: &Visit) -> Markup {
    let t = Texts(visit.language);
    let mut nodes: Vec<_> = visit.nodes().filter(|_| visit.is_update && visit.may(Rpc::invite)).collect();
    nodes.sort_by_key(|(node, _)| node.id);
    html! {
        @for (place, (node, status)) in nodes.into_iter().enumerate() {
            div.stack id={ "member-" (place) } data-live {
                @if status.applied > 0 && matches!(State::of(status, visit.status.epoch), State::Ready | State::Behind) {
                    (ui::notice(Tone::Up, t.joined(&node.name)))
                } @else {
                    (waiting(t, &t.joining(&node.name)))
                }
                (join_check::show(client, visit, node))
            }
        }
    }
}

fn waiting(t: Texts, text: &str) -> Markup {
    ui::notice(Tone::Wait, html! { (text) " " a href="/firewall" { (super::Texts(t.0).firewall()) } })
}

/// A value that is shown only once. The page needs the asset `copy.js`.
pub(in crate::pages) fn secret(language: Language, label: &str, value: &str) -> Markup {
    let t = Texts(language);
    html! {
        div.stack data-copy role="group" aria-label=(label) {
            p { b { (label) } }
            pre.command { (value) }
            div.buttons.with-script {
                button.button type="button" data-done=(t.copied()) autofocus { (t.copy()) }
                span.fine role="status" {}
            }
        }
    }
}
