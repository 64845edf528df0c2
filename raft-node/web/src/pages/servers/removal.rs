//! Removes a node: after a drain or, if it is lost, at once.

use farm_proto::v1;
use maud::{Markup, html};

use super::{CONFIRMED, heading, maintenance, other_consoles, unconfirmed};
use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, redirect};
use crate::language::texts;
use crate::problem::Result;
use crate::ui::{self, Tone};

texts! {
    title(node) = "Remove {node} from the farm", "Retirer {node} de la ferme";
    own(node) = "This page comes from {node}, which cannot show its own removal. Use another server.",
        "Cette page provient de {node}, qui ne peut pas suivre son propre retrait. Utilisez un autre serveur.";
    last(node) = "{node} is the last server, so it cannot be removed.",
        "{node} est le dernier serveur : il ne peut pas être retiré.";
    new_keys = "The removal of a server ends all logins, and the farm gets a new certificate authority. Your browser warns until you replace the old certificate.",
        "Le retrait d’un serveur met fin à toutes les sessions, et la ferme reçoit une nouvelle autorité de certification. Votre navigateur affichera un avertissement tant que vous n’aurez pas remplacé l’ancien certificat.";
    two_left = "Two nodes will be left, without a tie-break. If one of them fails, no client is served.",
        "Il restera deux nœuds, sans arbitrage. Si l’un d’eux tombe en panne, plus aucun client n’est servi.";
    planned = "It is no longer needed", "Il n’est plus nécessaire";
    planned_about(node) = "Stop its applications first, because the removal does not. Switch {node} off only when it has left the list of servers.",
        "Arrêtez d’abord ses applications, car le retrait ne le fait pas. N’éteignez {node} qu’une fois qu’il a disparu de la liste des serveurs.";
    accept(node) = "I understand that {node} needs a new invitation to return",
        "Je comprends que {node} aura besoin d’une nouvelle invitation pour revenir";
    remove(node) = "Remove {node}", "Retirer {node}";
    lost = "It is lost or stolen", "Il est perdu ou volé";
    lost_about = "The farm refuses its key at once. If someone else has the disk of a server, also change the passwords of the users and those in your modules.",
        "La ferme refuse aussitôt sa clé. Si un tiers détient le disque d’un serveur, changez aussi les mots de passe des utilisateurs et ceux de vos modules.";
    accept_now(node) = "I understand that {node} is shut out at once", "Je comprends que {node} est exclu immédiatement";
    shut_out(node) = "Shut {node} out", "Exclure {node}";
}

/// The consequences of a removal after a drain, and of one at once.
type Previews = (Result<v1::Consequences>, Result<v1::Consequences>);

pub(super) async fn show(client: Client, visit: Visit) -> Answer {
    client.ensure_admin().await?;
    let previews = async { tokio::join!(preview(&client, &visit, false), preview(&client, &visit, true)) };
    Ok(page(&visit, &*visit.recent.get(previews).await)?.into())
}

async fn preview(client: &Client, visit: &Visit, no_drain: bool) -> Result<v1::Consequences> {
    let (action, node) = (v1::PreviewAction::Leave.into(), visit.path.value("node"));
    rpc!(client, preview, v1::PreviewRequest { action, node, no_drain, ..Default::default() })
}

pub(super) async fn remove(client: Client, visit: Visit) -> Answer {
    if !visit.form.has(CONFIRMED) {
        return unconfirmed(&visit);
    }
    rpc!(client, leave, v1::LeaveRequest { node: visit.path.value("node"), now: visit.form.has("now") })?;
    Ok(redirect("/servers"))
}

pub(super) fn page(visit: &Visit, previews: &Previews) -> Result<Page> {
    let t = Texts(visit.language);
    let (node, _) = visit.node(&visit.path.value("node"))?;
    let content = html! {
        div #removal .narrow.stack data-live {
            (heading(visit, &t.title(&node.name)))
            @if visit.servers().all(|(server, _)| server.id == node.id) {
                p { (t.last(&node.name)) }
            } @else if node.id == visit.status.answered_by {
                p { (t.own(&node.name)) }
                (other_consoles(visit))
            } @else {
                @if node.role() != v1::NodeRole::Witness { p { (t.new_keys()) } }
                @if visit.nodes().count() == 3 && visit.status.tie_break.is_none() { (ui::notice(Tone::Wait, t.two_left())) }
                (forms(visit, node, previews))
            }
        }
    };
    Ok(Page::new(Section::Servers, t.title(&node.name), content))
}

fn forms(visit: &Visit, node: &v1::Node, (planned, lost): &Previews) -> Markup {
    let (t, name) = (Texts(visit.language), &node.name);
    html! {
        form #planned .card.pad.stack method="post" {
            h2 { (t.planned()) }
            @if node.role() != v1::NodeRole::Witness { p { (t.planned_about(name)) } }
            (maintenance::consequences(visit, name, planned))
            (ui::checkbox(CONFIRMED, t.accept(name), false))
            div.buttons { button.button.risky { (t.remove(name)) } }
        }
        form #at-once .card.pad.stack method="post" {
            h2 { (t.lost()) }
            p { (t.lost_about()) }
            (maintenance::consequences(visit, name, lost))
            (ui::checkbox(CONFIRMED, t.accept_now(name), false))
            div.buttons { button.button.risky name="now" { (t.shut_out(name)) } }
        }
    }
}
