//! The page of one farm: faults, epochs, the owners of buckets and the gaps that clients felt, over one time axis.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use farm_lab::Place;
use farm_lab::witness::{BootTime, Outcome};
use maud::{DOCTYPE, Markup, PreEscaped, html};

use crate::campaign::Round;
use crate::real::history::{History, Period};
use crate::real::plan::Plan;

const STYLE: &str = include_str!("page.css");
/// Clients that are drawn. Each stands for its bucket.
const CLIENTS: usize = 120;
/// The width of one bar of unanswered attempts.
const BAR: Duration = Duration::from_millis(100);
/// Seconds between the labels of the time axis.
const LABEL_STEP: usize = 10;
/// Violations that are listed. `violations.txt` has all.
const VIOLATIONS_MAX: usize = 10;

pub(super) fn render(plan: &Plan, history: &History, round: &Round) -> Markup {
    let (verdict, chart) = (round.judgement.verdict(), Chart(history));
    let title = format!("Seed {}: {verdict}", plan.schedule.seed);
    html! {
        (DOCTYPE)
        html lang="en" {
            head { meta charset="utf-8"; title { (title) } style { (PreEscaped(STYLE)) } }
            body {
                h1 class=(verdict) { (title) }
                p { (plan.layout) ": " (round.figures) "." }
                p { "Repeat: " code { (plan.command()) } }
                @for violation in round.judgement.violations.iter().take(VIOLATIONS_MAX) { p.failed { (violation) } }
                @for doubt in &round.judgement.doubts { p.unknown { (doubt) } }
                h2 { "Faults by node; the last row has those without a victim" } (chart.faults())
                h2 { "Epochs that moved buckets" } (chart.epochs())
                h2 { "Owners of " (CLIENTS) " buckets, as the packet observer saw them" } (chart.owners())
                h2 { "Share of connection attempts without an answer" } (chart.gaps())
                (chart.axis())
                p.legend {
                    @for node in &history.nodes { span class=(node) { (node) } }
                    span.unanswered { "no answer" }
                }
                h2 { "Schedule" } pre { (plan) }
                h2 { "Situations reached" } pre { (round.judgement.coverage) }
            }
        }
    }
}

/// Draws parts of a history. The unit of x is one second.
struct Chart<'a>(&'a History);

impl Chart<'_> {
    fn faults(&self) -> Markup {
        let nodes = &self.0.nodes;
        let bars = html! {
            @for injected in self.0.faults() {
                g.fault {
                    title { (injected.fault) }
                    @for (row, node) in nodes.iter().enumerate() {
                        @if injected.impact.victims.contains(node) { (self.bar(injected.period, row, 1, &node.to_string())) }
                    }
                    @if injected.impact.victims.is_empty() { (self.bar(injected.period, nodes.len(), 1, "other")) }
                }
            }
        };
        self.canvas("faults", nodes.len() + 1, &bars)
    }

    fn epochs(&self) -> Markup {
        let epochs = self.0.epochs.iter().filter(|at| self.0.period.contains(**at));
        let ticks = html! { @for at in epochs { (self.bar(Period { from: *at, until: *at + BAR / 2 }, 0, 1, "other")) } };
        self.canvas("epochs", 1, &ticks)
    }

    fn owners(&self) -> Markup {
        let mut clients: BTreeMap<SocketAddr, Vec<(BootTime, Option<Place>)>> = BTreeMap::new();
        for attempt in &self.0.attempts {
            clients
                .entry(attempt.syn.source)
                .or_default()
                .push((attempt.syn.at, attempt.answer.map(|(node, _)| node)));
        }
        let mut rows: Vec<_> = clients.into_values().take(CLIENTS).collect();
        // Clients with the same owners form one band.
        rows.sort_by_cached_key(|row| row.iter().filter_map(|(_, owner)| *owner).collect::<Vec<_>>());
        self.canvas(
            "owners",
            CLIENTS,
            &html! { @for (row, owners) in rows.iter().enumerate() { (self.row(row, owners)) } },
        )
    }

    /// One bar for each run of attempts with the same owner.
    fn row(&self, row: usize, owners: &[(BootTime, Option<Place>)]) -> Markup {
        let runs: Vec<_> = owners.chunk_by(|a, b| a.1 == b.1).map(|run| run[0]).collect();
        let ends = runs.iter().skip(1).map(|(at, _)| *at).chain([self.0.period.until]);
        html! {
            @for ((from, owner), until) in runs.iter().zip(ends) {
                (self.bar(Period { from: *from, until }, row, 1, &owner.map_or("unanswered".into(), |node| node.to_string())))
            }
        }
    }

    fn gaps(&self) -> Markup {
        let slot = |attempt: &Outcome| attempt.syn.at.since(self.0.period.from).as_nanos() / BAR.as_nanos();
        let bars = self.0.attempts.chunk_by(|a, b| slot(a) == slot(b)).filter_map(|attempts| {
            let percent =
                (100 * attempts.iter().filter(|a| a.answer.is_none()).count()).div_ceil(attempts.len());
            let period = Period { from: attempts[0].syn.at, until: attempts[0].syn.at + BAR };
            (percent > 0).then(|| self.bar(period, 100 - percent, percent, "unanswered"))
        });
        self.canvas("gaps", 100, &html! { @for bar in bars { (bar) } })
    }

    fn axis(&self) -> Markup {
        let seconds = self.0.period.length().as_secs_f64();
        html! {
            div.axis {
                @for second in (0..seconds as usize).step_by(LABEL_STEP) {
                    span style=(format!("left: {:.2}%", 100.0 * second as f64 / seconds)) { (second) " s" }
                }
            }
        }
    }

    fn bar(&self, period: Period, y: usize, height: usize, class: &str) -> Markup {
        let (x, width) = (self.0.seconds(period.from), period.length().as_secs_f64());
        html! { rect x=(format!("{x:.2}")) y=(y) width=(format!("{width:.2}")) height=(height) class=(class) {} }
    }

    fn canvas(&self, id: &str, height: usize, content: &Markup) -> Markup {
        let view = format!("0 0 {:.2} {height}", self.0.period.length().as_secs_f64());
        html! { svg id=(id) viewBox=(view) preserveAspectRatio="none" { (content) } }
    }
}
