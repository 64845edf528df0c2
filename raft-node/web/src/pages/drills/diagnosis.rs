//! The tests that do not affect clients: the doctor, and a test notification.

use farm_proto::Rpc;
use farm_proto::v1::{self, DoctorLevel};
use maud::{Markup, html};

use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit};
use crate::facts;
use crate::language::texts;
use crate::pages::servers::{no_action, other_consoles};
use crate::ui::{self, Tone};

texts! {
    doctor = "Doctor", "Diagnostic";
    doctor_about = "Looks for problems on all nodes and in the network between them. It takes a few seconds, and changes nothing.",
        "Recherche des problèmes sur tous les nœuds et dans le réseau qui les relie. Cela prend quelques secondes et ne modifie rien.";
    examine = "Examine the farm", "Examiner la ferme";
    healthy = "The doctor found no problem.", "Le diagnostic n’a révélé aucun problème.";
    problems[count] = "The doctor found one problem." | "The doctor found {count} problems.",
        "Le diagnostic a révélé un problème." | "Le diagnostic a révélé {count} problèmes.";
    passed[count] = "One check passed" | "{count} checks passed",
        "{count} vérification réussie" | "{count} vérifications réussies";
    fault = "Fault", "Erreur";
    warning = "Warning", "Avertissement";
    advice = "Advice", "Conseil";
    notifications = "Notifications", "Notifications";
    notifications_about = "Any server may be the one that sends notifications, so test each server.",
        "Tout serveur peut avoir à envoyer les notifications : testez donc chaque serveur.";
    send(node) = "Send a test from {node}", "Envoyer un test depuis {node}";
    no_channel(node) = "{node} has no channel. An administrator can set up notifications for all servers.",
        "{node} n’a aucun canal. Un administrateur peut configurer les notifications pour tous les serveurs.";
    set_up = "Set up notifications", "Configurer les notifications";
    sent(channel) = "Sent: {channel}", "Envoyé : {channel}";
    not_sent(channel) = "Not sent: {channel}", "Non envoyé : {channel}";
}

pub(super) async fn show(_: Client, visit: Visit) -> Answer {
    Ok(if visit.may(Rpc::doctor) { page(&visit, None, None) } else { super::not_allowed(&visit) }.into())
}

pub(super) async fn run(client: Client, visit: Visit) -> Answer {
    let page = match visit.form.value("do").as_str() {
        "examine" => page(&visit, Some(&rpc!(client, doctor, v1::DoctorRequest::default())?.findings), None),
        "notify" => page(&visit, None, Some(&rpc!(client, notify_test, v1::NotifyTestRequest {})?.ways)),
        _ => return Err(no_action()),
    };
    Ok(page.into())
}

fn page(visit: &Visit, found: Option<&[v1::DoctorFinding]>, sent: Option<&[v1::NotifyWay]>) -> Page {
    let (t, node) = (Texts(visit.language), visit.node_name(visit.status.answered_by));
    let title = super::Texts(t.0).diagnosis();
    let content = html! {
        div.narrow.stack {
            (ui::title(t.0, &title, ""))
            form.card.pad.stack method="post" {
                h2 { (t.doctor()) }
                p { (t.doctor_about()) }
                div.buttons { button.button.first name="do" value="examine" { (t.examine()) } }
                div.stack aria-live="polite" { @if let Some(found) = found { (findings(visit, found)) } }
            }
            form.card.pad.stack method="post" {
                h2 { (t.notifications()) }
                p { (t.notifications_about()) }
                div.buttons { button.button name="do" value="notify" { (t.send(&node)) }
                    @if visit.may(farm_proto::Rpc::notify_set) { a.button href="/notifications" { (t.set_up()) } } }
                div.stack aria-live="polite" { @if let Some(sent) = sent { (channels(t, &node, sent)) } }
                (other_consoles(visit))
            }
        }
    };
    Page::new(Section::Overview, title, content)
}

fn findings(visit: &Visit, all: &[v1::DoctorFinding]) -> Markup {
    let t = Texts(visit.language);
    let (passed, notable): (Vec<_>, Vec<_>) = all.iter().partition(|one| one.level() == DoctorLevel::Ok);
    let problems = notable.iter().filter(|one| one.level() != DoctorLevel::Advice).count();
    html! {
        @if problems == 0 { (ui::notice(Tone::Up, t.healthy())) } @else { p { b { (t.problems(problems)) } } }
        @for one in notable { (finding(visit, one)) }
        details { summary { (t.passed(passed.len())) } div.stack { @for one in passed { (finding(visit, one)) } } }
    }
}

fn finding(visit: &Visit, finding: &v1::DoctorFinding) -> Markup {
    let t = Texts(visit.language);
    let (tone, level) = match finding.level() {
        DoctorLevel::Fault => (Tone::Failed, t.fault()),
        DoctorLevel::Warning | DoctorLevel::Unspecified => (Tone::Wait, t.warning()),
        DoctorLevel::Advice => (Tone::Stop, t.advice()),
        DoctorLevel::Ok => (Tone::Up, "OK".into()),
    };
    html! {
        div {
            p.buttons { (ui::badge(tone, level)) b { (finding.node) } span.soft { (facts::doctor_resource(t.0, finding)) } }
            (ui::advice(visit, &facts::doctor(t.0, finding)))
        }
    }
}

fn channels(t: Texts, node: &str, all: &[v1::NotifyWay]) -> Markup {
    html! {
        @if all.is_empty() { (ui::notice(Tone::Wait, ui::with_code(&t.no_channel(node)))) }
        @for channel in all {
            @if channel.failed.is_empty() {
                (ui::notice(Tone::Up, t.sent(&channel.way)))
            } @else {
                (ui::notice(Tone::Failed, html! { p { (t.not_sent(&channel.way)) } p.lines { (facts::say(t.0, &channel.failed, channel.coded_failed.as_ref())) } }))
            }
        }
    }
}
