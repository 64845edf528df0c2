//! The next step of an upgrade.

use farm_proto::{Rpc, v1};
use maud::{Markup, html};

use super::{CONFIRMED, unconfirmed};
use crate::client::{Client, rpc};
use crate::console::{Answer, Visit, redirect};
use crate::language::texts;
use crate::ui::{self, Tone};

texts! {
    title = "Upgrade", "Mise à niveau";
    current(version) = "All nodes run version {version}.", "Tous les nœuds exécutent la version {version}.";
    how = "To upgrade, install the new package on one node at a time. It restarts the daemon, and the service continues.",
        "Pour mettre à niveau, installez le nouveau paquet nœud par nœud. Il redémarre le démon et le service continue.";
    unknown(nodes) = "The version of {nodes} is unknown. All nodes must respond to finish an upgrade.",
        "La version de {nodes} est inconnue. Tous les nœuds doivent répondre pour terminer une mise à niveau.";
    mixed = "The nodes run different versions. Upgrade the remaining ones.",
        "Les nœuds exécutent des versions différentes. Mettez à niveau ceux qui restent.";
    unfinished = "All nodes are upgraded. The new features are available when you finish the upgrade. After that, you cannot go back.",
        "Tous les nœuds sont à niveau. Les nouvelles fonctionnalités seront disponibles une fois la mise à niveau terminée. Aucun retour en arrière ne sera alors possible.";
    accept = "I will not go back to the previous version", "Je ne reviendrai pas à la version précédente";
    finish = "Finish the upgrade", "Terminer la mise à niveau";
    shared_secret = "The nodes still use a shared secret. Give each one its own key; logins need that too. Clients notice nothing.",
        "Les nœuds utilisent encore un secret partagé. Donnez à chacun sa propre clé ; les comptes utilisateur en ont aussi besoin. Les clients ne remarquent rien.";
    as_root = "Run this as root on a server:", "Exécutez ceci en tant que root sur un serveur :";
    still_open = "The farm can be read without a login.", "La ferme est consultable sans connexion.";
    close = "Change the access", "Modifier l’accès";
}

pub(super) async fn finalize(client: Client, visit: Visit) -> Answer {
    if !visit.form.has(CONFIRMED) {
        return unconfirmed(&visit);
    }
    rpc!(client, cluster_finalize, v1::ClusterFinalizeRequest {})?;
    Ok(redirect("/servers"))
}

pub(super) fn card(visit: &Visit) -> Markup {
    let (t, status) = (Texts(visit.language), &visit.status);
    let Some(first) = status.nodes.first() else { return Markup::default() };
    let silent: Vec<_> =
        visit.nodes().filter(|(_, status)| status.feature_level == 0).map(|(node, _)| &node.name).collect();
    let recommends = |code| status.recommendations.iter().any(|recommendation| recommendation.code == code);
    let command = |line| html! { p { (t.as_root()) } pre.command { (line) } };
    let step = html! {
        @if !silent.is_empty() {
            p { (t.unknown(t.0.list(silent))) }
        } @else if status.nodes.iter().any(|node| node.version != first.version || node.feature_level != first.feature_level) {
            (ui::notice(Tone::Wait, t.mixed()))
            p { (t.how()) }
        } @else if first.feature_level > status.feature_level {
            (ui::notice(Tone::Wait, t.unfinished()))
            @if visit.may(Rpc::cluster_finalize) {
                form.stack method="post" action="/upgrade" {
                    (ui::checkbox(CONFIRMED, t.accept(), false))
                    div.buttons { button.button.first { (t.finish()) } }
                }
            } @else {
                (command("farmctl cluster finalize"))
            }
        } @else if recommends("secret_in_use") {
            // There is no button, because such a farm has no users who could log in.
            (ui::notice(Tone::Wait, t.shared_secret()))
            (command("farmctl cluster secure\nfarmctl access setup-link"))
        } @else {
            p { (t.current(&first.version)) }
            p.small.soft { (t.how()) }
            @if recommends("access_open") && visit.may(Rpc::access_set) { p { (t.still_open()) " " a href="/access#reading" { (t.close()) } } }
        }
    };
    ui::card(t.title(), step)
}
