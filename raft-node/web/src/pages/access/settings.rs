//! The addresses, names and certificate of this server's console.
//!
//! The answer to a change has no button that confirms it. Only a page that was loaded afterwards has one, which proves that the
//! browser can use the new settings.

use axum::Router;
use farm_proto::v1;
use maud::{Markup, html};

use crate::client::{Client, rpc};
use crate::console::{Answer, Form, Page, Section, Visit, live, redirect, submit};
use crate::language::texts;
use crate::pages::servers::other_consoles;
use crate::problem::Problem;
use crate::ui::{self, Field, Tone};

texts! {
    title(node) = "Console of {node}", "Console de {node}";
    about = "Each server has its own addresses, names and certificate.", "Chaque serveur a ses propres adresses, noms et certificat.";
    change = "Change the address or the certificate", "Modifier l’adresse ou le certificat";
    listen = "Addresses", "Adresses";
    listen_hint = "IP addresses of this server, or 0.0.0.0 for all. Health checks of load balancers and Prometheus use them too.",
        "Adresses IP de ce serveur, ou 0.0.0.0 pour toutes. Les contrôles de santé des répartiteurs de charge et Prometheus les utilisent aussi.";
    names = "Host names", "Noms d’hôte";
    names_hint = "The names in the address bar, such as node1.example.org. Separate them with commas.",
        "Les noms saisis dans la barre d’adresse, comme node1.example.org. Séparez-les par des virgules.";
    issued_by_farm = "The farm issues and renews the certificate.", "La ferme émet et renouvelle le certificat.";
    own(path) = "Your certificate {path} expires:", "Votre certificat {path} expire :";
    unusable(path) = "Your certificate {path} cannot be used. The logs say why.", "Votre certificat {path} est inutilisable. Les journaux en indiquent la raison.";
    certificate = "New certificate (optional)", "Nouveau certificat (facultatif)";
    certificate_hint = "Paste it with its chain, as PEM. farmctl --server must trust it too.",
        "Collez-le avec sa chaîne, au format PEM. farmctl --server doit aussi lui faire confiance.";
    key = "Its private key", "Sa clé privée";
    no_certificate = "Return to the farm’s certificate", "Revenir au certificat de la ferme";
    safety = "A change takes effect at once. Farm reverts it after 60 seconds, unless you open the console again and confirm it.",
        "Une modification prend effet aussitôt. Farm l’annule après 60 secondes, sauf si vous rouvrez la console et la confirmez.";
    apply = "Try these settings", "Essayer ces paramètres";
    reverts(seconds) = "The new settings revert in {seconds} s, unless you confirm them.", "Les nouveaux paramètres seront annulés dans {seconds} s, sauf si vous les confirmez.";
    reopen = "To confirm, open the console in the way that you want to use. If that fails, wait a minute and return to this address.",
        "Pour confirmer, ouvrez la console par l’adresse que vous souhaitez utiliser. En cas d’échec, attendez une minute et revenez à cette adresse.";
    same_address = "This address", "Cette adresse";
    keep = "Keep the new settings", "Conserver les nouveaux paramètres";
    saved = "The settings were saved in farmd.toml.", "Les paramètres ont été enregistrés dans farmd.toml.";
    not_pending = "No change waits for a confirmation. If you did not confirm yours, it was reverted.",
        "Aucune modification n’attend de confirmation. Si vous n’avez pas confirmé la vôtre, elle a été annulée.";
}

const PATH: &str = "/access/console";

pub(super) fn routes() -> Router {
    Router::new().route(PATH, live(show).merge(submit(act)))
}

/// The way to this page.
pub(super) fn card(visit: &Visit) -> Markup {
    let t = Texts(visit.language);
    ui::card(title(visit), html! { p { (t.about()) } div.buttons { a.button href=(PATH) { (t.change()) } } })
}

async fn show(client: Client, visit: Visit) -> Answer {
    Ok(page(&visit, &rpc!(client, console_show, v1::ConsoleShowRequest {})?, None).into())
}

async fn act(client: Client, visit: Visit) -> Answer {
    if visit.form.has("confirm") {
        return rpc!(client, console_confirm, v1::ConsoleConfirmRequest {})
            .map(|_| redirect(&format!("{PATH}?saved")));
    }
    Ok(match rpc!(client, console_set, request(&visit.form)) {
        Ok(v1::ConsoleSettings { reverts_in_ms: Some(left), urls, .. }) => reopen(&visit, left, &urls).into(),
        Ok(_) => redirect(PATH),
        Err(problem) => {
            page(&visit, &rpc!(client, console_show, v1::ConsoleShowRequest {})?, Some(&problem)).into()
        }
    })
}

fn request(form: &Form) -> v1::ConsoleSetRequest {
    v1::ConsoleSetRequest {
        listen: form.words("listen"),
        names: form.words("names"),
        no_names: form.words("names").is_empty(),
        certificate: form.trimmed("certificate"),
        key: form.trimmed("key"),
        no_certificate: form.has("no-certificate"),
    }
}

fn title(visit: &Visit) -> String {
    Texts(visit.language).title(visit.node_name(visit.status.answered_by))
}

fn frame(visit: &Visit, content: &Markup) -> Page {
    let content = html! {
        div.narrow.stack {
            div { p.crumb { a href="/access" { (super::Texts(visit.language).title()) } } h1 { (title(visit)) } }
            (content)
        }
    };
    Page::new(Section::Access, title(visit), content)
}

fn countdown(t: Texts, left_ms: u64) -> Markup {
    html! { p.marked role="timer" { (ui::icon(Tone::Wait)) b { (t.reverts(left_ms.div_ceil(1000))) } } }
}

fn reopen(visit: &Visit, left_ms: u64, urls: &[String]) -> Page {
    let t = Texts(visit.language);
    let content = html! {
        section.card.pad.stack {
            div #countdown { (countdown(t, left_ms)) }
            p { (t.reopen()) }
            ul.bullets {
                @for url in urls { li { a href={ (url.trim_end_matches('/')) (PATH) "?changed" } { (url) } } }
                li { a href={ (PATH) "?changed" } { (t.same_address()) } }
            }
        }
    };
    frame(visit, &content)
}

/// The form keeps no draft, because a private key must not stay in the browser.
fn page(visit: &Visit, settings: &v1::ConsoleSettings, problem: Option<&Problem>) -> Page {
    let t = Texts(visit.language);
    let field = |name, label| Field::new(&visit.form, name, label);
    let content = html! {
        div #pending data-live { (pending(visit, settings)) }
        // For the answer to a change, which has the same URL.
        @if visit.is_update {
            div #countdown data-live {
                (settings.reverts_in_ms.map_or_else(|| ui::notice(Tone::Wait, t.not_pending()), |left| countdown(t, left)))
            }
        }
        form #settings .card.pad.stack method="post" action=(PATH) {
            (field("listen", t.listen()).or(settings.listen.join(", ")).hint(t.listen_hint()).required().text())
            (field("names", t.names()).or(settings.names.join(", ")).hint(t.names_hint()).text())
            @match (settings.certificate.as_str(), settings.certificate_expires_ms) {
                ("", _) => p { (t.issued_by_farm()) }
                (path, Some(expires)) => p { (t.own(path)) " " (ui::time(expires)) }
                (path, None) => (ui::notice(Tone::Failed, t.unusable(path))),
            }
            @if !settings.certificate.is_empty() {
                (ui::checkbox("no-certificate", t.no_certificate(), visit.form.has("no-certificate")))
            }
            (field("certificate", t.certificate()).hint(t.certificate_hint()).lines())
            (field("key", t.key()).secret_lines())
            (ui::problem(t.0, problem))
            p.small.soft { (t.safety()) }
            div.buttons { button.button.first[settings.reverts_in_ms.is_none()] { (t.apply()) } }
        }
        (other_consoles(&Visit { uri: axum::http::Uri::from_static(PATH), ..visit.clone() }))
    };
    frame(visit, &content).with_problem(problem)
}

fn pending(visit: &Visit, settings: &v1::ConsoleSettings) -> Markup {
    let t = Texts(visit.language);
    html! {
        @if let Some(left) = settings.reverts_in_ms {
            form.card.pad.stack method="post" action=(PATH) {
                (countdown(t, left))
                div.buttons { button.button.first name="confirm" { (t.keep()) } }
            }
        } @else if visit.query.has("saved") {
            (ui::notice(Tone::Up, t.saved()))
        } @else if visit.query.has("changed") {
            (ui::notice(Tone::Wait, t.not_pending()))
        } @else {
            p { (t.about()) }
        }
    }
}
