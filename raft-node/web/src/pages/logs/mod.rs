//! The logs of all servers as one timeline.

pub(super) mod timeline;

use axum::Router;
use axum::http::header::CONTENT_DISPOSITION;
use axum::response::IntoResponse;
use farm_proto::Rpc;
use farm_telemetry::journal::{KEPT, now_ms};
use maud::{Markup, html};
use timeline::{Entry, Timeline};

use crate::client::Client;
use crate::console::{Answer, Page, Reply, Section, Visit, live};
use crate::language::texts;
use crate::problem::Result;
use crate::ui::{self, Field, Tone};

/// Entries on the page. A search and a saved file go further back.
const SHOWN: usize = 200;

texts! {
    title = "Logs", "Journaux";
    module = "Module", "Module";
    server = "Server", "Serveur";
    all = "All", "Tous";
    search = "Search", "Recherche";
    only_problems = "Problems only", "Problèmes uniquement";
    technical = "Technical details", "Détails techniques";
    problem = "Problem:", "Problème :";
    filter = "Filter", "Filtrer";
    save = "Save as a file", "Enregistrer dans un fichier";
    nothing = "No recent entry matches the filter.", "Aucune entrée récente ne correspond au filtre.";
    more(count) = "These are the latest {count} entries. A search and a saved file also cover older ones.",
        "Voici les {count} dernières entrées. La recherche et le fichier enregistré remontent plus loin.";
    missing(nodes) = "The logs of {nodes} cannot be read now.", "Les journaux de {nodes} sont inaccessibles pour le moment.";
    events_only = "Log in to see the output of applications too.", "Connectez-vous pour voir aussi la sortie des applications.";
}

pub(super) fn routes() -> Router {
    Router::new().route("/logs", live(show))
}

async fn show(client: Client, visit: Visit) -> Answer {
    if visit.query.has("save") && !visit.is_update {
        let text = file(&visit, &Timeline::read(&client, &visit, KEPT).await?);
        let disposition =
            format!("attachment; filename=\"farm-logs-{}.txt\"", ui::timestamp(now_ms()).replace(':', ""));
        return Ok(Reply::Other(([(CONTENT_DISPOSITION, disposition)], text).into_response()));
    }
    let is_search = visit.query.has("problems") || !visit.query.trimmed("text").is_empty();
    let timeline =
        visit.recent.get(Timeline::read(&client, &visit, if is_search { KEPT } else { SHOWN })).await;
    Ok(page(&visit, &timeline).into())
}

fn file(visit: &Visit, timeline: &Timeline) -> String {
    let t = Texts(visit.language);
    let missing = timeline.missing.iter().map(|node| format!("# {}\n", t.missing(node)));
    let line = |entry: &Entry| {
        format!("{} {} {}\n", ui::timestamp(entry.unix_ms), entry.source(), entry.text.replace('\n', " "))
    };
    missing.chain(timeline.entries.iter().map(line)).collect()
}

fn page(visit: &Visit, timeline: &Result<Timeline>) -> Page {
    let t = Texts(visit.language);
    let content = html! {
        h1 { (t.title()) }
        (filters(visit))
        div #timeline .stack data-live {
            @match timeline {
                Ok(timeline) => (entries(t, timeline, visit.query.has("technical"))),
                Err(problem) => (ui::problem(visit.language, Some(problem))),
            }
        }
    };
    Page::new(Section::Logs, t.title(), content).with_problem(timeline.as_ref().err())
}

fn filters(visit: &Visit) -> Markup {
    let t = Texts(visit.language);
    let select = |name, label, names: Vec<&String>| {
        let options = names.into_iter().map(|name| (name.clone(), name.clone()));
        Field::new(&visit.query, name, label).select([(String::new(), t.all())].into_iter().chain(options))
    };
    html! {
        form.card.pad.fields.filters action="/logs" role="search" {
            (select("module", t.module(), visit.modules().map(|(module, _)| &module.name).collect()))
            (select("node", t.server(), visit.nodes().map(|(node, _)| &node.name).collect()))
            (Field::new(&visit.query, "text", t.search()).text())
            div {
                (ui::checkbox("problems", t.only_problems(), visit.query.has("problems")))
                (ui::checkbox("technical", t.technical(), visit.query.has("technical")))
            }
            div.buttons.wide {
                button.button.first { (t.filter()) }
                button.button name="save" { (t.save()) }
                @if !visit.may(Rpc::module_applog) { p.small.soft { (t.events_only()) } }
            }
        }
    }
}

fn entries(t: Texts, timeline: &Timeline, with_technical: bool) -> Markup {
    let shown: Vec<&Entry> =
        timeline.entries.iter().filter(|entry| with_technical || !entry.is_technical).collect();
    html! {
        @if !timeline.missing.is_empty() { (ui::notice(Tone::Wait, t.missing(t.0.list(&timeline.missing)))) }
        section.card {
            ol.rows.journal {
                @for entry in shown.iter().rev().take(SHOWN) {
                    li data-key=(entry.unix_ms) {
                        (ui::time(entry.unix_ms))
                        span.source { (entry.source()) }
                        span.mono[entry.module.is_some()] {
                            @if entry.is_problem { (ui::icon(Tone::Failed)) span.unseen { (t.problem()) } " " }
                            (entry.text)
                        }
                    }
                }
            }
            @if shown.is_empty() { p.pad.soft { (t.nothing()) } }
            @if shown.len() >= SHOWN { p.foot.small.soft { (t.more(SHOWN)) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use farm_proto::v1;

    use super::*;
    use crate::console::fake::{self, HOSTILE};
    use crate::language::Language;

    /// The clock of node2 is a minute ahead.
    fn timeline(visit: &Visit) -> Timeline {
        let mut timeline = Timeline::default();
        let event = v1::Event {
            time_unix_ms: 2000,
            node: 1,
            kind: "node_silent".into(),
            text: HOSTILE.into(),
            ..Default::default()
        };
        timeline.add_events(visit, &[event]);
        let lines = ["1970-01-01T00:01:01.000Z start_both: Échec", HOSTILE].map(String::from);
        timeline.add_output("booking", "node2", 60_000, &lines);
        timeline
    }

    #[test]
    fn entries_are_ordered_by_corrected_time_and_filtered() {
        let visit = fake::visit(Language::English, v1::UserRole::Monitor);
        let saved = |search, problems| file(&visit, &timeline(&visit).filtered(search, problems));
        let first = "1970-01-01T00:00:01.000Z node2/booking start_both: Échec\n";
        assert!(
            saved("", false)
                .starts_with(&format!("{first}1970-01-01T00:00:01.000Z node2/booking {HOSTILE}\n"))
        );
        assert_eq!(saved("échec  NODE2", false), first);
        assert_eq!([false, true].map(|problems| saved("", problems).lines().count()), [3, 2]);
    }

    #[test]
    fn problems_only_keeps_failovers_and_errors() {
        let visit = fake::visit(Language::English, v1::UserRole::Monitor);
        let problems = ["mirror_failover", "mirror_forced", "mirror_storage", "node_idle"];
        let kinds = problems.into_iter().chain(["mirror_primary", "buckets_moved", "node_heard"]);
        let event = |kind: &str| v1::Event { kind: kind.into(), text: kind.into(), ..Default::default() };
        let mut timeline = Timeline::default();
        timeline.add_events(&visit, &kinds.map(event).collect::<Vec<_>>());
        let shown: Vec<_> = timeline.filtered("", true).entries.into_iter().map(|entry| entry.text).collect();
        assert_eq!(shown, problems);
    }

    #[test]
    fn buckets_and_the_audit_of_reads_are_shown_only_on_request() {
        let mut visit = fake::visit(Language::English, v1::UserRole::Monitor);
        let event = |(kind, action): (&str, &str)| {
            let values = vec![v1::FactValue { code: action.into(), ..Default::default() }];
            let coded_text = Some(v1::Fact { code: "audit_done".into(), values });
            v1::Event {
                kind: kind.into(),
                text: format!("{kind}/{action}"),
                coded_text,
                ..Default::default()
            }
        };
        let events =
            [("buckets_moved", ""), ("audit", "did_download"), ("audit", "did_stop"), ("node_silent", "")]
                .map(event);
        for (query, expected) in [("text", [false, false, true, true]), ("technical", [true; 4])] {
            visit.query = [(query, "")].into_iter().collect();
            let mut timeline = Timeline::default();
            timeline.add_events(&visit, &events);
            let html = fake::render(&visit, &page(&visit, &Ok(timeline)));
            assert_eq!(events.each_ref().map(|event| html.contains(&event.text)), expected, "{html}");
        }
    }

    #[test]
    fn entries_and_searches_stay_text() {
        for language in Language::ALL {
            let visit = Visit {
                query: [("text", HOSTILE)].into_iter().collect(),
                ..fake::visit(language, v1::UserRole::Monitor)
            };
            assert!(fake::render(&visit, &page(&visit, &Ok(timeline(&visit)))).contains("start_both: Échec"));
        }
    }
}
