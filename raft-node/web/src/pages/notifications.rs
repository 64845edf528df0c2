//! The notifications of the whole farm.

use axum::Router;
use farm_proto::v1;
use maud::{Markup, html};

use crate::client::{Client, rpc};
use crate::console::{self, Answer, Form, Page, Section, Visit, redirect, submit};
use crate::facts;
use crate::language::texts;
use crate::problem::Problem;
use crate::ui::{self, Field, Tone};

texts! {
    title = "Notifications", "Notifications";
    about = "Farm sends a message when a problem begins, and when it is resolved. These settings apply to all servers.",
        "Farm envoie un message quand un problème survient, puis quand il est résolu. Ces paramètres s’appliquent à tous les serveurs.";
    set_up = "Set up notifications", "Configurer les notifications";
    configured(node) = "{node} also sends to the channels in its farmd.toml.", "{node} envoie aussi par les canaux de son farmd.toml.";
    saved = "The settings were saved. Send a test message to try them.", "Les paramètres ont été enregistrés. Envoyez un message de test pour les essayer.";
    mail = "By mail", "Par courriel";
    server = "Mail server", "Serveur de messagerie";
    server_hint = "For example mail.example.org. Leave the fields empty to send no mail.", "Par exemple mail.example.org. Laissez les champs vides pour ne pas envoyer de courriel.";
    port = "Port (optional)", "Port (facultatif)";
    tls = "Encryption", "Chiffrement";
    starttls = "STARTTLS (port 587)", "STARTTLS (port 587)";
    implicit = "TLS (port 465)", "TLS (port 465)";
    plain = "None (port 25)", "Aucun (port 25)";
    user = "User (optional)", "Utilisateur (facultatif)";
    password = "Password", "Mot de passe";
    password_hint = "Leave it empty to keep the stored one.", "Laissez ce champ vide pour conserver celui qui est enregistré.";
    helo_name = "HELO name (optional)", "Nom HELO (facultatif)";
    sender = "Sender", "Expéditeur";
    recipients = "Recipients", "Destinataires";
    recipients_hint = "Mail addresses, separated by commas or one on each line.", "Des adresses électroniques, séparées par des virgules ou une par ligne.";
    by_program = "To a program", "Vers un programme";
    program = "Program and arguments (optional)", "Programme et arguments (facultatif)";
    program_hint = "Its absolute path on every server, then one argument on each line. It gets the message on its standard input.",
        "Son chemin absolu sur chaque serveur, puis un argument par ligne. Il reçoit le message sur son entrée standard.";
    when = "When", "Quand";
    after = "Report a problem after", "Signaler un problème après";
    pause = "Shortest time between two messages", "Délai minimal entre deux messages";
    yellow = "Also report what ends automatically, or was requested", "Signaler aussi ce qui se termine automatiquement ou a été demandé";
    save = "Save", "Enregistrer";
    test(node) = "Send a test message from {node}", "Envoyer un message de test depuis {node}";
    off = "Turn off", "Désactiver";
    sent(channel) = "{channel}: the message was sent.", "{channel} : le message a été envoyé.";
    not_sent(channel, cause) = "{channel}: the message was not sent: {cause}", "{channel} : le message n’a pas été envoyé : {cause}";
}

const PATH: &str = "/notifications";

pub(super) fn routes() -> Router {
    Router::new().route(PATH, console::show(show).merge(submit(act)))
}

/// The way to this page.
pub(super) fn card(visit: &Visit) -> Markup {
    let t = Texts(visit.language);
    ui::card(t.title(), html! { p { (t.about()) } div.buttons { a.button href=(PATH) { (t.set_up()) } } })
}

async fn show(client: Client, visit: Visit) -> Answer {
    Ok(page(&visit, &rpc!(client, notify_show, v1::NotifyShowRequest {})?, &[], None).into())
}

async fn act(client: Client, visit: Visit) -> Answer {
    let stored = rpc!(client, notify_show, v1::NotifyShowRequest {})?;
    let (request, next) = match visit.form.value("do").as_str() {
        "test" => {
            let sent = rpc!(client, notify_test, v1::NotifyTestRequest {})?.ways;
            return Ok(page(&visit, &stored, &sent, None).into());
        }
        "off" => (v1::NotifySetRequest::default(), PATH.to_owned()),
        _ => (request(&visit.form), format!("{PATH}?saved")),
    };
    Ok(match rpc!(client, notify_set, request) {
        Ok(_) => redirect(&next),
        Err(problem) => page(&visit, &stored, &[], Some(&problem)).into(),
    })
}

fn request(form: &Form) -> v1::NotifySetRequest {
    let lines = |name: &str| -> Vec<String> {
        form.value(name).lines().map(str::trim).filter(|line| !line.is_empty()).map(String::from).collect()
    };
    // A recipient with a name may contain commas.
    let split = |line: String| {
        if line.contains('<') { vec![line] } else { Form::from_iter([("to", line)]).words("to") }
    };
    let port = form.trimmed("port");
    let settings = v1::NotifySettings {
        server: form.trimmed("server"),
        // The daemon refuses what is not a port.
        port: if port.is_empty() { 0 } else { port.parse().unwrap_or(u32::MAX) },
        tls: form.value("tls"),
        user: form.trimmed("smtp-user"),
        helo_name: form.trimmed("helo-name"),
        from: form.trimmed("from"),
        to: lines("to").into_iter().flat_map(split).collect(),
        command: lines("command"),
        after: form.trimmed("after"),
        pause: form.trimmed("pause"),
        yellow: form.has("yellow"),
    };
    v1::NotifySetRequest { settings: Some(settings), password: form.value("smtp-password") }
}

fn page(
    visit: &Visit,
    stored: &v1::NotifyShowResponse,
    sent: &[v1::NotifyWay],
    problem: Option<&Problem>,
) -> Page {
    let (t, node) = (Texts(visit.language), visit.node_name(visit.status.answered_by));
    let content = html! {
        div.narrow.stack {
            (ui::title(t.0, t.title(), ""))
            p { (t.about()) @if stored.configured { " " (t.configured(&node)) } }
            @if visit.query.has("saved") && sent.is_empty() && problem.is_none() { (ui::notice(Tone::Up, t.saved())) }
            @for way in sent {
                @if way.failed.is_empty() {
                    (ui::notice(Tone::Up, t.sent(&way.way)))
                } @else {
                    (ui::error(t.not_sent(&way.way, facts::clause(t.0, &way.failed, way.coded_failed.as_ref()))))
                }
            }
            @if stored.settings.is_some() {
                form #saved .buttons method="post" action=(PATH) {
                    button.button name="do" value="test" { (t.test(&node)) }
                    button.button.risky name="do" value="off" { (t.off()) }
                }
            }
            (form(visit, &stored.settings.clone().unwrap_or_default(), problem))
        }
    };
    Page::new(Section::Overview, t.title(), content).with_problem(problem)
}

/// The field that `problem` is about.
fn wrong_field(form: &Form, problem: &Problem) -> Option<&'static str> {
    let is_quoted = |name: &str| problem.fact.starts_with(&format!("{:?}", form.trimmed(name)));
    Some(match problem.details.coded_fact.as_ref()?.code.as_str() {
        "mail_server_invalid" | "notify_without_channel" => "server",
        "mail_port_invalid" => "port",
        "mail_address_missing" if form.trimmed("from").is_empty() => "from",
        "mail_address_invalid" if is_quoted("from") => "from",
        "mail_address_missing" | "mail_address_invalid" => "to",
        "mail_login_incomplete" if form.trimmed("smtp-user").is_empty() => "smtp-user",
        "mail_login_incomplete" => "smtp-password",
        "mail_login_in_clear" => "tls",
        "mail_helo_invalid" => "helo-name",
        "notify_program_relative" => "command",
        "notify_delay_invalid" if is_quoted("after") => "after",
        "notify_delay_invalid" => "pause",
        _ => return None,
    })
}

/// It keeps no draft, because a password must not stay in the browser.
fn form(visit: &Visit, settings: &v1::NotifySettings, problem: Option<&Problem>) -> Markup {
    let t = Texts(visit.language);
    let wrong = problem.and_then(|problem| wrong_field(&visit.form, problem));
    let field = |name, label| {
        let error = problem.filter(|_| wrong == Some(name));
        Field::new(&visit.form, name, label)
            .error(error.map(|problem| ui::fact(t.0, &facts::problem(t.0, problem))))
    };
    let or = |stored: &str, usual: &str| if stored.is_empty() { usual.to_owned() } else { stored.to_owned() };
    let port = if settings.port == 0 { String::new() } else { settings.port.to_string() };
    let yellow = if visit.form.has("server") { visit.form.has("yellow") } else { settings.yellow };
    html! {
        form #notifications .card.pad.stack method="post" action=(PATH) {
            h2 { (t.mail()) }
            (field("server", t.server()).or(&settings.server).hint(t.server_hint()).text())
            (field("from", t.sender()).or(&settings.from).text())
            (field("to", t.recipients()).or(settings.to.join("\n")).hint(t.recipients_hint()).lines())
            div.fields {
                (field("tls", t.tls()).or(or(&settings.tls, "starttls")).select([("starttls", t.starttls()), ("tls", t.implicit()), ("none", t.plain())]))
                (field("port", t.port()).or(port).text())
            }
            div.fields {
                (field("smtp-user", t.user()).or(&settings.user).text())
                (field("smtp-password", t.password()).hint(t.password_hint()).password("new-password"))
            }
            (field("helo-name", t.helo_name()).or(&settings.helo_name).text())
            h2.part { (t.by_program()) }
            (field("command", t.program()).or(settings.command.join("\n")).hint(t.program_hint()).lines())
            h2.part { (t.when()) }
            div.fields {
                (field("after", t.after()).or(or(&settings.after, "5s")).text())
                (field("pause", t.pause()).or(or(&settings.pause, "1m")).text())
            }
            (ui::checkbox("yellow", t.yellow(), yellow))
            (ui::problem(t.0, problem.filter(|_| wrong.is_none())))
            div.buttons { button.button.first name="do" value="save" { (t.save()) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::fake::{self, HOSTILE};
    use crate::language::Language;

    #[test]
    fn a_refusal_marks_the_field_that_it_is_about() {
        let form: Form = [("from", "farm@x.y"), ("to", "nobody")].into_iter().collect();
        for (text, field) in [("nobody", "to"), ("farm@x.y", "from")] {
            let mut problem = Problem::new("notify_invalid", format!("{text:?} is not a mail address"), "");
            problem.details.coded_fact =
                Some(v1::Fact { code: "mail_address_invalid".into(), ..Default::default() });
            assert_eq!(wrong_field(&form, &problem), Some(field));
        }
    }

    #[test]
    fn the_form_shows_text_as_text_and_never_the_password() {
        let mut visit = fake::visit(Language::French, v1::UserRole::Admin);
        visit.form =
            [("server", HOSTILE), ("smtp-password", "hunter2"), ("to", "a@x.y, b@x.y\nDoe, Jo <c@x.y>")]
                .into_iter()
                .collect();
        let sent = request(&visit.form);
        assert_eq!(sent.settings.as_ref().unwrap().to, ["a@x.y", "b@x.y", "Doe, Jo <c@x.y>"]);
        let stored = v1::NotifyShowResponse { settings: sent.settings, configured: true };
        assert!(!fake::render(&visit, &page(&visit, &stored, &[], None)).contains("hunter2"));
    }
}
