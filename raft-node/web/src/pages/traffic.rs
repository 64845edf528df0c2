//! The charts on the page of a module and on that of a server.

use farm_proto::{Rpc, v1};
use farm_view::traffic::Measure;
use maud::{Markup, html};

use super::logs::timeline;
use super::module::Instance;
use crate::client::{Client, rpc};
use crate::console::{Visit, url};
use crate::facts;
use crate::language::texts;
use crate::problem::Result;
use crate::ui::chart::{Axis, Chart, LINES_MAX, Line, Mark, legend_entry};
use crate::ui::{self, Tone};

texts! {
    title = "Traffic", "Trafic";
    period = "Period", "Période";
    hour = "Hour", "Heure";
    day = "Day", "Jour";
    month = "Month", "Mois";
    connections = "New connections a second", "Nouvelles connexions par seconde";
    open = "Open connections", "Connexions ouvertes";
    received = "Bytes from clients", "Octets reçus des clients";
    written = "Writes to the volume", "Écritures sur le volume";
    free = "Free space", "Espace libre";
    others(count) = "{count} others", "{count} autres";
    incident = "Incident", "Incident";
    change = "Change", "Modification";
    marks[count] = "One incident or change" | "{count} incidents and changes", "Un incident ou une modification" | "{count} incidents et modifications";
    nothing = "Nothing has been measured in this period. The charts begin a few seconds after the first start of a module.",
        "Rien n’a été mesuré pendant cette période. Les graphiques commencent quelques secondes après le premier démarrage d’un module.";
    missing(nodes) = "The history of {nodes} cannot be read now. The charts have what another server has copied of it.",
        "L’historique de {nodes} est inaccessible pour le moment. Les graphiques montrent ce qu’un autre serveur en a copié.";
    log_in = "Log in to see the charts", "Connectez-vous pour voir les graphiques";
    availability = "Incidents and availability", "Incidents et disponibilité";
}

/// The newest incidents that are marked, and the newest changes. More would hide the lines.
const MARKS_MAX: usize = 30;
/// The steps that are shown of an hour while the whole history fits into them. Each number fills the rows of the table evenly.
const YOUNG_STEPS: [u64; 4] = [12, 24, 60, 120];

/// Whose traffic is shown.
#[derive(Clone, Copy)]
pub(super) enum Subject<'a> {
    /// With a line for each server.
    Module(&'a str),
    /// With a line for each module.
    Server(&'a str),
}

impl<'a> Subject<'a> {
    /// The module and the server, of which one is empty.
    fn names(self) -> (&'a str, &'a str) {
        match self {
            Self::Module(module) => (module, ""),
            Self::Server(node) => ("", node),
        }
    }

    /// The names of its lines. A server that did not answer keeps its line, so that the others keep their colours.
    fn lines(self, visit: &Visit) -> Vec<String> {
        let (module, node) = self.names();
        let modules = visit
            .modules()
            .filter(|(known, _)| !known.services.is_empty() && (module.is_empty() || known.name == module));
        let instances = modules.flat_map(|(module, status)| Instance::all(visit, module, status));
        let mut names: Vec<String> = Vec::new();
        for one in instances.filter(|one| node.is_empty() || one.node.name == node) {
            let name = if node.is_empty() { &one.node.name } else { &one.module.name };
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        names
    }
}

/// What the charts are drawn from.
struct Past {
    history: v1::HistoryResponse,
    incidents: v1::IncidentsResponse,
}

impl Past {
    async fn read(client: &Client, visit: &Visit, subject: Subject<'_>) -> Result<Self> {
        let (module, node) = subject.names();
        let request =
            v1::HistoryRequest { module: module.into(), node: node.into(), period: period(visit).into() };
        let mut history = rpc!(client, history, request)?;
        if period(visit) == v1::HistoryPeriod::Hour {
            shorten_if_young(&mut history);
        }
        let request = v1::IncidentsRequest { module: module.into(), since_ms: history.from_ms, brief: true };
        Ok(Self { incidents: rpc!(client, incidents, request)?, history })
    }

    fn axis(&self) -> Axis {
        Axis { from_ms: self.history.from_ms, step_ms: self.history.step_ms, steps: self.history.steps }
    }

    /// The lines of one measure. If there are too many, the last one is the sum of the rest.
    fn lines(&self, t: Texts, subject: Subject<'_>, names: &[String], measure: Measure) -> Vec<Line> {
        let (axis, has_rest) = (self.axis(), names.len() > LINES_MAX);
        let line = |(index, name): (usize, &String)| Line {
            name: if has_rest && index + 1 == LINES_MAX {
                t.others(names.len() - index)
            } else {
                name.clone()
            },
            values: vec![None; axis.steps as usize],
        };
        let mut lines: Vec<Line> = names.iter().take(LINES_MAX).enumerate().map(line).collect();
        for series in &self.history.series {
            let Some(index) = names.iter().position(|name| name == line_of(subject, series)) else {
                continue;
            };
            for sample in &series.samples {
                if let (Some(step), Some(value)) = (axis.step_of(sample.at_ms), measure.of(sample)) {
                    *lines[index.min(LINES_MAX - 1)].values[step].get_or_insert(0.0) += value;
                }
            }
        }
        lines
    }

    /// Incidents and changes, the newest first.
    fn marks(&self, visit: &Visit) -> Vec<Mark> {
        let incidents = self.incidents.incidents.iter().filter_map(|report| report.incident.as_ref());
        let incidents = incidents.take(MARKS_MAX).map(|incident| Mark {
            time: incident.began_ms..if incident.open { u64::MAX } else { incident.ended_ms },
            is_incident: true,
            text: facts::say(visit.language, &incident.cause, incident.coded_cause.as_ref()),
        });
        let changes = self.incidents.changes.iter().take(MARKS_MAX).map(|event| Mark {
            time: event.time_unix_ms..event.time_unix_ms,
            is_incident: false,
            text: timeline::describe(visit, event),
        });
        let mut marks: Vec<Mark> = incidents.chain(changes).collect();
        marks.sort_by_key(|mark| std::cmp::Reverse(mark.time.start));
        marks
    }
}

/// The first minutes of a farm would be a few pixels at the edge of an hour.
fn shorten_if_young(history: &mut v1::HistoryResponse) {
    for steps in YOUNG_STEPS {
        let from_ms = history.from_ms + history.steps.saturating_sub(steps) * history.step_ms;
        if history.series.iter().all(|series| series.since_ms >= from_ms) {
            (history.from_ms, history.steps) = (from_ms, history.steps.min(steps));
            return;
        }
    }
}

fn line_of<'a>(subject: Subject<'_>, series: &'a v1::TrafficSeries) -> &'a String {
    match subject {
        Subject::Module(_) => &series.node,
        Subject::Server(_) => &series.module,
    }
}

fn period(visit: &Visit) -> v1::HistoryPeriod {
    match visit.query.get("period") {
        Some("day") => v1::HistoryPeriod::Day,
        Some("month") => v1::HistoryPeriod::Month,
        _ => v1::HistoryPeriod::Hour,
    }
}

/// The card with the charts; empty if `subject` can have no clients.
pub(super) async fn card(client: &Client, visit: &Visit, subject: Subject<'_>) -> Markup {
    if subject.lines(visit).is_empty() {
        return Markup::default();
    }
    let t = Texts(visit.language);
    let content = visit.charts.get(async {
        if !visit.may(Rpc::history) {
            return html! { p { a href=(url(&["login"], &[("next", visit.here())])) { (t.log_in()) } } };
        }
        match Past::read(client, visit, subject).await {
            Ok(past) => charts(visit, subject, &past),
            Err(problem) => ui::problem(t.0, Some(&problem)),
        }
    });
    frame(visit, &*content.await)
}

fn frame(visit: &Visit, content: &Markup) -> Markup {
    let t = Texts(visit.language);
    let periods = [
        (v1::HistoryPeriod::Hour, "hour", t.hour()),
        (v1::HistoryPeriod::Day, "day", t.day()),
        (v1::HistoryPeriod::Month, "month", t.month()),
    ];
    html! {
        section #traffic .card.pad.stack data-live {
            div.spread {
                h2 { (t.title()) }
                nav.periods aria-label=(t.period()) {
                    @for (one, value, name) in periods {
                        a href={ (visit.uri.path()) "?period=" (value) "#traffic" } aria-current=[(one == period(visit)).then_some("true")] { (name) }
                    }
                }
            }
            (content)
        }
    }
}

fn charts(visit: &Visit, subject: Subject<'_>, past: &Past) -> Markup {
    let (t, marks, mut names) = (Texts(visit.language), past.marks(visit), subject.lines(visit));
    if names.len() > LINES_MAX {
        let bytes = |name: &String| {
            let series = past.history.series.iter().filter(|series| line_of(subject, series) == name);
            series
                .flat_map(|series| &series.samples)
                .map(|sample| sample.received_bytes)
                .fold(0, u64::saturating_add)
        };
        names.sort_by_cached_key(|name| std::cmp::Reverse(bytes(name)));
    }
    let titles = [t.connections(), t.open(), t.received(), t.written(), t.free()];
    let all = Measure::ALL
        .into_iter()
        .zip(titles)
        .map(|(measure, title)| (measure, title, past.lines(t, subject, &names, measure)));
    let measured: Vec<_> =
        all.filter(|(_, _, lines)| lines.iter().flat_map(|line| &line.values).any(Option::is_some)).collect();
    html! {
        @if !past.history.missing.is_empty() { (ui::notice(Tone::Wait, t.missing(t.0.list(&past.history.missing)))) }
        @if let Some((_, _, lines)) = measured.first() {
            ul.legend.small {
                @for (index, line) in lines.iter().enumerate() { (legend_entry(&format!("line line{index}"), &line.name)) }
                (legend_entry("incident", &t.incident()))
                (legend_entry("change", &t.change()))
            }
        } @else if past.history.missing.is_empty() {
            p.soft { (t.nothing()) }
        }
        div.charts {
            @for (measure, title, lines) in &measured {
                @let chart = Chart { language: t.0, title: title.clone(), measure: *measure, axis: past.axis(), lines, marks: &marks };
                (chart.draw())
            }
        }
        (list(t, &marks))
        p { a href=(url(&["incidents"], &[("module", subject.names().0)])) { (t.availability()) } }
    }
}

fn list(t: Texts, marks: &[Mark]) -> Markup {
    html! {
        @if !marks.is_empty() {
            details #marks {
                summary { (t.marks(marks.len())) }
                ol.journal.timeline {
                    @for mark in marks {
                        li data-key=(mark.time.start) {
                            (ui::time(mark.time.start))
                            @if mark.is_incident {
                                span { (ui::icon(Tone::Failed)) " " a href=(url(&["incidents"], &[("at", &mark.time.start.to_string())])) { (mark.text) } }
                            } @else {
                                span { (mark.text) }
                            }
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::fake::{self, HOSTILE};
    use crate::console::{Page, Section};
    use crate::language::Language;

    /// Four steps of a second. Each server has its name, and its connections in each step.
    fn past(servers: &[(&str, [Option<u64>; 4])]) -> Past {
        let series = |(node, steps): &(&str, [Option<u64>; 4])| {
            let sample = |(step, connections): (u64, &Option<u64>)| {
                Some(v1::Traffic {
                    at_ms: step * 1000,
                    measured_ms: 1000,
                    connections: (*connections)?,
                    ..Default::default()
                })
            };
            let samples = (0..).zip(steps).filter_map(sample).collect();
            v1::TrafficSeries { module: "booking".into(), node: (*node).into(), since_ms: 0, samples }
        };
        let series = servers.iter().map(series).collect();
        let history =
            v1::HistoryResponse { from_ms: 0, step_ms: 1000, steps: 4, series, missing: Vec::new() };
        Past { history, incidents: v1::IncidentsResponse::default() }
    }

    fn render(language: Language, past: &Past) -> String {
        let visit = fake::visit(language, v1::UserRole::Monitor);
        let card = frame(&visit, &charts(&visit, Subject::Module("booking"), past));
        fake::render(&visit, &Page::new(Section::Overview, "", html! { h1 {} (card) }))
    }

    #[test]
    fn a_failover_is_a_gap_in_one_line_and_a_rise_in_the_other_with_a_mark_between() {
        let mut past = past(&[
            ("node1", [Some(5), Some(5), Some(10), Some(10)]),
            ("node2", [Some(5), Some(5), None, None]),
        ]);
        let incident =
            Some(v1::Incident { began_ms: 2000, open: true, cause: HOSTILE.into(), ..Default::default() });
        past.incidents.incidents.push(v1::IncidentReport { incident, ..Default::default() });
        past.incidents.changes.push(v1::Event {
            time_unix_ms: 1000,
            text: HOSTILE.into(),
            ..Default::default()
        });
        for language in Language::ALL {
            let html = render(language, &past);
            for part in [
                r#"line0" d="M90 60h0L270 60L450 0L630 0""#,
                r#"line1" d="M90 60h0L270 60""#,
                r#"<rect x="360" width="360""#,
                r#"d="M180 0V120""#,
                language.pick("<td>10/s</td><td>No data</td>", "<td>10/s</td><td>Pas de données</td>"),
            ] {
                assert!(html.contains(part), "{part} in {html}");
            }
            assert_eq!(html.matches("<figure").count(), 3);
        }
    }

    #[test]
    fn a_mirror_has_two_more_charts_and_a_server_that_does_not_answer_is_named() {
        let mut past = past(&[("node1", [Some(1), None, None, None])]);
        let sample = &mut past.history.series[0].samples[0];
        (sample.written_bytes, sample.free_bytes) = (Some(1536), Some(3 << 30));
        past.history.missing.push("node2".into());
        let html = render(Language::French, &past);
        assert!(
            ["1,5 Kio/s", "3 Gio", "L’historique de node2"].iter().all(|part| html.contains(part)),
            "{html}"
        );
    }

    #[test]
    fn only_a_young_history_gets_a_shorter_axis() {
        for (since_ms, expected) in [
            (359_000, (348_000, 12)),
            (300_000, (300_000, 60)),
            (299_000, (240_000, 120)),
            (239_000, (0, 360)),
        ] {
            let mut history = v1::HistoryResponse { steps: 360, ..past(&[("node1", [None; 4])]).history };
            history.series[0].since_ms = since_ms;
            shorten_if_young(&mut history);
            assert_eq!((history.from_ms, history.steps), expected);
        }
    }

    #[test]
    fn the_last_line_is_the_sum_of_those_that_do_not_fit() {
        let names: Vec<String> = (1..=8).map(|id| format!("node{id}")).collect();
        let servers: Vec<_> = names.iter().map(|name| (name.as_str(), [Some(2), None, None, None])).collect();
        let lines = past(&servers).lines(
            Texts(Language::English),
            Subject::Module("booking"),
            &names,
            Measure::Connections,
        );
        assert_eq!((lines.len(), lines[5].name.as_str()), (LINES_MAX, "3 others"));
        assert_eq!(lines[5].values, [Some(6.0), None, None, None]);
    }
}
