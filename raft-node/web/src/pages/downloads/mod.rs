//! The support file and the backup. The pages explain them, and the API delivers them.

use axum::Router;
use farm_proto::Rpc;
use maud::{Markup, html};

use crate::client::Client;
use crate::console::{Page, Section, Visit, live, show};
use crate::language::texts;
use crate::support::{FileCount, Progress};
use crate::ui::{self, Tone};

texts! {
    support = "Get help", "Obtenir de l’aide";
    contains = "The support file contains, from every server:", "Le fichier de support contient, pour chaque serveur :";
    states = "the state of the farm, its events, and the logs of the modules",
        "l’état de la ferme, ses événements et les journaux des modules";
    network = "the network settings of the machine", "les paramètres réseau de la machine";
    files = "the configuration and the files of the modules, if an administrator downloads it",
        "la configuration et les fichiers des modules, si un administrateur le télécharge";
    redacted = "Farm removes the passwords and keys that it recognizes. Read the file before you send it.",
        "Farm retire les mots de passe et les clés qu’il reconnaît. Relisez le fichier avant de l’envoyer.";
    missing(node) = "{node} does not respond, so its files will be missing.", "{node} ne répond pas : ses fichiers seront absents.";
    latest = "Latest download from this server:", "Dernier téléchargement depuis ce serveur :";
    collecting(node) = "{node}: collecting…", "{node} : collecte en cours…";
    received(node, received, total) = "{node}: received {received} of {total} files.", "{node} : fichiers reçus, {received} sur {total}.";
    rest_listed = "The support file says why the others are missing.", "Le fichier de support indique pourquoi les autres manquent.";
    unanswered(node) = "{node}: no answer.", "{node} : aucune réponse.";
    interrupted(node) = "{node}: the download ended without all its files.", "{node} : le téléchargement a pris fin sans tous ses fichiers.";
    download_support = "Download the support file", "Télécharger le fichier de support";
    backup = "Backup", "Sauvegarde";
    daily = "Every server keeps daily backups of the farm’s configuration on its own disk. Keep a copy on another machine, in case all servers are lost.",
        "Chaque serveur conserve sur son disque des sauvegardes quotidiennes de la configuration de la ferme. Gardez-en une copie sur une autre machine, au cas où tous les serveurs seraient perdus.";
    scope = "A backup contains the modules with their files, and the users. It does not contain the data of your applications.",
        "Une sauvegarde contient les modules avec leurs fichiers, ainsi que les utilisateurs. Elle ne contient pas les données de vos applications.";
    secrets = "The file contains keys, and any passwords in your scripts. Store it in a safe place.",
        "Le fichier contient des clés et les éventuels mots de passe de vos scripts. Conservez-le en lieu sûr.";
    download_backup = "Download a backup", "Télécharger une sauvegarde";
    restoring = "Restoring", "Restauration";
    restore = "Stop farmd on all servers. Then run this as root on one of them: `farmctl restore FILE`",
        "Arrêtez farmd sur tous les serveurs, puis exécutez ceci en tant que root sur l’un d’eux : `farmctl restore FICHIER`";
    not_allowed = "Your role does not allow this download. Ask an administrator.",
        "Votre rôle ne permet pas ce téléchargement. Adressez-vous à un administrateur.";
}

pub(super) fn routes() -> Router {
    Router::new()
        .route(
            "/support",
            live(|client: Client, visit| async move {
                Ok(support(&visit, client.site.support.progress()).into())
            }),
        )
        .route("/backup", show(|_, visit| async move { Ok(backup(&visit).into()) }))
}

fn support(visit: &Visit, latest: Option<Progress>) -> Page {
    let t = Texts(visit.language);
    let content = html! {
        section.card.pad.stack.narrow {
            (ui::title(visit.language, t.support(), ""))
            p { (t.contains()) }
            ul.bullets { li { (t.states()) } li { (t.network()) } li { (t.files()) } }
            p { (t.redacted()) }
            div #missing .stack data-live {
                @for (node, _) in visit.nodes().filter(|(_, status)| !status.heard) { (ui::notice(Tone::Wait, t.missing(&node.name))) }
            }
            (download(visit, Rpc::collect, "/api/v1/farm/support", &t.download_support()))
            div #progress .stack data-live {
                @if let Some(latest) = latest.filter(|_| visit.may(Rpc::collect)) {
                    p.small.soft { (t.latest()) " " (ui::time(latest.began_ms)) }
                    @for (node, _) in visit.nodes() { (progress(t, &latest, &node.name)) }
                }
            }
        }
    };
    Page::new(Section::Overview, t.support(), content)
}

fn progress(t: Texts, download: &Progress, node: &str) -> Markup {
    let of_all = |count: &FileCount| {
        t.received(node, count.received, count.received + count.missing + count.remaining)
    };
    let (tone, text) = match download.nodes.get(node) {
        Some(FileCount { received: 0, remaining: 0, .. }) => (Tone::Failed, t.unanswered(node)),
        Some(count @ FileCount { missing: 0, remaining: 0, .. }) => (Tone::Up, of_all(count)),
        Some(count @ FileCount { remaining: 0, .. }) => {
            (Tone::Up, format!("{} {}", of_all(count), t.rest_listed()))
        }
        _ if download.has_ended => (Tone::Stop, t.interrupted(node)),
        Some(count) => (Tone::Wait, of_all(count)),
        None => (Tone::Wait, t.collecting(node)),
    };
    html! { p.marked { (ui::icon(tone)) (text) } }
}

fn backup(visit: &Visit) -> Page {
    let t = Texts(visit.language);
    let content = html! {
        section.card.pad.stack.narrow {
            (ui::title(visit.language, t.backup(), ""))
            p { (t.daily()) }
            p { (t.scope()) }
            (ui::notice(Tone::Wait, t.secrets()))
            (download(visit, Rpc::backup, "/api/v1/farm/backup", &t.download_backup()))
        }
        div.narrow { (ui::card(t.restoring(), html! { p { (ui::with_code(&t.restore())) } })) }
    };
    Page::new(Section::Overview, t.backup(), content)
}

fn download(visit: &Visit, call: Rpc, path: &str, name: &str) -> Markup {
    html! {
        @if visit.may(call) { div.buttons { a.button.first href=(path) download { (name) } } }
        @else { p.soft { (Texts(visit.language).not_allowed()) } }
    }
}

#[cfg(test)]
mod tests {
    use farm_proto::v1::UserRole;

    use super::*;
    use crate::console::fake;
    use crate::language::Language;

    #[test]
    fn the_progress_of_each_server_ends_with_the_download() {
        let (visit, latest) =
            (fake::visit(Language::English, UserRole::Control), crate::support::LatestDownload::default());
        let shows = |text| fake::render(&visit, &support(&visit, latest.progress())).contains(text);
        let part = |remaining| farm_proto::v1::CollectedPart {
            node: "node1".into(),
            remaining,
            ..Default::default()
        };
        let count = latest.begin();
        count(&part(1));
        assert!(shows("node1: received 1 of 2") && shows("node2: collecting"));
        count(&part(0));
        drop(count);
        assert!(shows("node1: received 2 of 2") && shows("node2: the download ended"));
    }

    #[test]
    fn downloads_follow_the_role_and_missing_servers_are_named() {
        let mut visit = fake::visit(Language::French, UserRole::Control);
        fake::status(&mut visit).nodes[1].heard = false;
        let html = fake::render(&visit, &support(&visit, None));
        assert!(
            html.contains("/api/v1/farm/support") && html.contains("node2 ne répond pas : ses fichiers"),
            "{html}"
        );
        assert!(!fake::render(&visit, &backup(&visit)).contains("/api/v1/"));
    }
}
