//! The incidents of the last 30 days, and the availability of each module.

mod availability;

use axum::Router;
use farm_core::code::EventCode;
use farm_proto::{Rpc, v1};
use maud::{Markup, html};

use super::logs::timeline;
use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, live, redirect, url};
use crate::facts::{self, Fact};
use crate::language::texts;
use crate::problem::Result;
use crate::ui::{self, Tone};

texts! {
    title = "Incidents and availability", "Incidents et disponibilité";
    incidents = "Incidents", "Incidents";
    only(module) = "Only what concerns {module} is shown.", "Seul ce qui concerne {module} est affiché.";
    show_all = "Show all incidents", "Voir tous les incidents";
    none = "No incident is recorded for the last 30 days.", "Aucun incident n’est enregistré sur les 30 derniers jours.";
    more(count) = "These are the latest {count} incidents.", "Voici les {count} derniers incidents.";
    silent(nodes) = "The record of {nodes} cannot be read now, so incidents may be missing.",
        "L’historique de {nodes} est inaccessible pour le moment : des incidents peuvent manquer.";
    ongoing = "Ongoing", "En cours";
    resolved = "Resolved", "Résolu";
    requested = "Requested by an operator", "Demandé par un opérateur";
    lasted(time) = "lasted {time}", "durée : {time}";
    clients = "Clients:", "Clients :";
    timeline = "Timeline", "Chronologie";
    moved(nodes) = "The clients of {nodes} are moved to other servers", "Les clients de {nodes} sont déplacés vers d’autres serveurs";
    activated = "The other servers accept these clients", "Les autres serveurs acceptent ces clients";
}

/// Incidents on the page.
const SHOWN: usize = 50;
/// A link names an incident by its start, which moves when the offsets of the clocks are estimated again.
const SAME_START_MS: u64 = 2_000;

pub(super) fn routes() -> Router {
    Router::new().route("/incidents", live(show))
}

async fn show(client: Client, visit: Visit) -> Answer {
    if !visit.may(Rpc::incidents) {
        return Ok(redirect(&url(&["login"], &[("next", visit.here())])));
    }
    let request = v1::IncidentsRequest { module: visit.query.value("module"), ..Default::default() };
    let sections =
        visit.recent.get(async { rpc!(client, incidents, request).map(|all| sections(&visit, &all)) });
    Ok(page(&visit, &*sections.await).into())
}

fn page(visit: &Visit, sections: &Result<Markup>) -> Page {
    let t = Texts(visit.language);
    let content = html! {
        h1 { (t.title()) }
        div #past .sections data-live {
            @match sections {
                Ok(sections) => (sections),
                Err(problem) => (ui::problem(t.0, Some(problem))),
            }
        }
    };
    Page::new(Section::Incidents, t.incidents(), content).with_problem(sections.as_ref().err())
}

fn sections(visit: &Visit, all: &v1::IncidentsResponse) -> Markup {
    let (t, module) = (Texts(visit.language), visit.query.value("module"));
    let at: Option<u64> = visit.query.value("at").parse().ok();
    let reports = all.incidents.iter().filter_map(|report| Some((report, report.incident.as_ref()?)));
    let asked: Vec<_> =
        reports.filter(|(_, one)| at.is_none_or(|at| at.abs_diff(one.began_ms) <= SAME_START_MS)).collect();
    html! {
        @if !all.silent.is_empty() { (ui::notice(Tone::Wait, t.silent(t.0.list(&all.silent)))) }
        @if !module.is_empty() || at.is_some() {
            p { @if !module.is_empty() { (t.only(&module)) " " } a href="/incidents" { (t.show_all()) } }
        }
        @if at.is_none() { (availability::card(t.0, &all.availability)) }
        section #incidents .card {
            h2 { (t.incidents()) }
            ol.rows {
                @for (report, one) in asked.iter().take(SHOWN) { (incident(visit, report, one, at.is_some())) }
            }
            @if all.incidents.is_empty() { p.foot.marked { (ui::icon(Tone::Up)) (t.none()) } }
            @if asked.len() > SHOWN { p.foot.small.soft { (t.more(SHOWN)) } }
        }
    }
}

/// Whether an incident is over.
pub(super) fn badge(visit: &Visit, one: &v1::Incident) -> Markup {
    let t = Texts(visit.language);
    if one.open { ui::badge(Tone::Failed, t.ongoing()) } else { ui::badge(Tone::Up, t.resolved()) }
}

fn incident(visit: &Visit, report: &v1::IncidentReport, one: &v1::Incident, is_unfolded: bool) -> Markup {
    let t = Texts(visit.language);
    let clients = facts::clause(t.0, &one.clients, one.coded_clients.as_ref());
    html! {
        li.report data-key={ (one.code) " " (one.began_ms / 1000) } {
            div.spread {
                h3.lines { (facts::say(t.0, &one.cause, one.coded_cause.as_ref())) }
                (badge(visit, one))
            }
            p.small.soft {
                (ui::time(one.began_ms))
                @if one.ended_ms > one.began_ms { " · " (t.lasted(t.0.duration(one.ended_ms - one.began_ms))) }
                @if !one.resources.is_empty() { " · " (one.resources.join(", ")) }
                @if report.requested { " · " (t.requested()) }
            }
            p { b { (t.clients()) } " " (clients) }
            (ui::advice(visit, &Fact::default().with_remedy(t.0, &report.next, None)))
            details open[is_unfolded] {
                summary { (t.timeline()) }
                ol.journal.timeline {
                    @for (at_ms, text) in steps(visit, report, one) {
                        li { span.offset.num { (offset(t, one.began_ms, at_ms)) } span.lines { (text) } }
                    }
                }
            }
        }
    }
}

/// What happened, in order, and each text once. The steps of the protocol are told as what they mean for clients.
fn steps(visit: &Visit, report: &v1::IncidentReport, one: &v1::Incident) -> Vec<(u64, String)> {
    let t = Texts(visit.language);
    let describe = |event: &v1::Event| match EventCode::parse(&event.kind) {
        Some(EventCode::BucketsMoved) => Some(t.moved(t.0.list(event.resource.split(',')))),
        Some(EventCode::BucketsActivated) => Some(t.activated()),
        _ => (!timeline::is_technical(event)).then(|| timeline::describe(visit, event)),
    };
    let mut steps: Vec<(u64, String)> = Vec::new();
    // A cause that is a condition has no event.
    if report.timeline.iter().all(|event| event.text != one.cause) {
        steps.push((one.began_ms, facts::say(t.0, &one.cause, one.coded_cause.as_ref())));
    }
    for event in &report.timeline {
        let text = describe(event).filter(|text| steps.iter().all(|(_, known)| known != text));
        steps.extend(text.map(|text| (event.time_unix_ms, text)));
    }
    steps.extend((one.ended_ms > 0).then(|| (one.ended_ms, t.resolved())));
    steps.sort_by_key(|(at_ms, _)| *at_ms);
    steps
}

/// The time from the start, to the millisecond where that matters.
fn offset(t: Texts, began_ms: u64, at_ms: u64) -> String {
    let (sign, ms) = (if at_ms < began_ms { "−" } else { "+" }, at_ms.abs_diff(began_ms));
    let length = if ms < 120_000 {
        t.0.quantity(&format!("{}.{:03} s", ms / 1000, ms % 1000))
    } else {
        t.0.duration(ms)
    };
    format!("{sign}{length}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::fake::{self, HOSTILE};
    use crate::language::Language;

    fn failover() -> v1::IncidentsResponse {
        let event = |time_unix_ms, kind: &str, text: &str| v1::Event {
            time_unix_ms,
            kind: kind.into(),
            resource: "node2".into(),
            text: text.into(),
            ..Default::default()
        };
        let timeline = vec![
            event(5_000, "node_silent", HOSTILE),
            event(5_010, "buckets_moved", "node2 lost 2048 buckets (epoch 9)"),
            event(5_140, "buckets_activated", "epoch 10"),
            event(5_200, "electors_changed", "epoch 11"),
        ];
        let (cause, clients) = (HOSTILE.to_owned(), "new connections waited".to_owned());
        let incident =
            Some(v1::Incident { began_ms: 5_000, ended_ms: 305_000, cause, clients, ..Default::default() });
        let report = v1::IncidentReport { incident, timeline, ..Default::default() };
        v1::IncidentsResponse { incidents: vec![report], ..Default::default() }
    }

    fn render(language: Language, query: &[(&str, &str)]) -> String {
        let visit =
            Visit { query: query.iter().copied().collect(), ..fake::visit(language, v1::UserRole::Monitor) };
        fake::render(&visit, &page(&visit, &Ok(sections(&visit, &failover()))))
    }

    #[test]
    fn a_failover_is_told_in_order_without_buckets_and_epochs() {
        let html = render(Language::English, &[]);
        let parts = [
            "lasted 5 min",
            "new connections waited",
            "+0.000 s",
            "clients of node2 are moved",
            "+0.140 s",
            "+5 min",
        ];
        assert!(parts.map(|part| html.find(part).expect(part)).is_sorted(), "{html}");
        assert!(!html.contains("bucket") && !html.contains("epoch"), "{html}");
        assert!(render(Language::French, &[("module", HOSTILE)]).contains("+0,140 s"));
    }

    #[test]
    fn a_link_from_a_chart_shows_one_incident_unfolded() {
        assert!(render(Language::English, &[("at", "5400")]).contains("<details open"));
        assert!(!render(Language::English, &[("at", "9000")]).contains("<details"));
    }
}
