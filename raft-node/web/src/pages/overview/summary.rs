//! The top of the overview: what is wrong, why, and the next step.

use std::cmp::Reverse;

use farm_core::code::ConditionCode;
use farm_proto::Rpc;
use farm_view::Open;
use maud::{Markup, html};

use super::texts::Texts;
use crate::console::{Visit, url};
use crate::facts;
use crate::pages::module::control_url;
use crate::pages::servers::tie_break;
use crate::ui::{self, Tone};

/// The conditions that a start of the application may end.
const STOPPED: [ConditionCode; 5] = [
    ConditionCode::ApplicationStopped,
    ConditionCode::ApplicationNotStarted,
    ConditionCode::NotRedundant,
    ConditionCode::NotServed,
    ConditionCode::NoOwner,
];

pub(super) fn summary(visit: &Visit) -> Markup {
    let t = Texts(visit.language);
    let mut open = Open::all(&visit.status);
    // A failed server comes before the conditions that follow from it.
    open.sort_by_key(|open| (open.chosen, Reverse(open.level), visit.node(&open.resource).is_err()));
    let (tone, headline, content) = match open.first() {
        Some(first) => {
            (first.level.into(), facts::headline(t.0, &visit.status, first), explain(visit, first, true))
        }
        None if visit.status.member => {
            (Tone::Up, t.all_well(), html! { p.soft { (t.servers_work(visit.servers().count())) } })
        }
        None => (Tone::Stop, t.no_member(), html! { p { (ui::with_code(&t.set_up())) } }),
    };
    html! {
        section #summary class={ "card summary " (tone.class()) } data-live {
            div.pad.stack { h1 aria-live="polite" { (ui::icon(tone)) span { (headline) } } (content) }
            @if open.len() > 1 {
                details {
                    summary.foot { (t.more(open.len() - 1)) }
                    ul.rows {
                        @for open in &open[1..] {
                            li.stack data-key={ (open.word) " " (open.resource) } {
                                h2.marked { (ui::icon(open.level.into())) (facts::headline(t.0, &visit.status, open)) }
                                (explain(visit, open, false))
                            }
                        }
                    }
                }
            }
        }
    }
}

fn explain(visit: &Visit, open: &Open, is_first: bool) -> Markup {
    let (t, name) = (Texts(visit.language), open.resource.as_str());
    // A condition of a module names its server only in the suggested command.
    let node = open
        .next
        .split(' ')
        .skip_while(|word| *word != "--node")
        .nth(1)
        .filter(|node| visit.node(node).is_ok());
    let module = visit.module(name).ok().map(|(_, status)| status);
    let mut lives = module
        .iter()
        .flat_map(|status| &status.lives)
        .filter(|life| node.is_none_or(|node| node == visit.node_name(life.node)));
    let can_start = visit.may(Rpc::module_control)
        && ConditionCode::is_among(&open.word, &STOPPED)
        && lives.any(|life| life.failed || !life.wanted);
    let details = match (module, node) {
        (Some(_), Some(_)) => Some(control_url(name, node)),
        (Some(_), None) => Some(url(&["modules", name], &[])),
        (None, _) => visit.node(name).is_ok().then(|| url(&["servers", name], &[])),
    };
    let mut fact = facts::condition(t.0, &visit.status, open);
    if can_start {
        fact.remedy = None;
    }
    html! {
        div {
            (ui::advice(visit, &fact))
            // Whole minutes, so that the page is not sent again every second.
            @match open.since_ms {
                0 => {}
                1..60_000 => p.small.soft { (t.just_now()) }
                ms => p.small.soft { (t.since(t.0.duration(ms - ms % 60_000))) }
            }
        }
        form.buttons method="post" action=[can_start.then(|| control_url(name, node))] {
            @if can_start {
                button.button.first[is_first] name="do" value="start" { (node.map_or_else(|| t.start(name), |node| t.start_on(name, node))) }
            } @else if tie_break::is_warning(open) {
                a.button.first[is_first] href="/tie-break" { (t.show_tie_break()) }
            } @else if let Some(details) = details {
                a.button.first[is_first] href=(details) { (t.show(name)) }
            }
            a.button href=(url(&["logs"], &[("module", module.map_or("", |_| name)), ("node", node.unwrap_or_default())])) { (t.show_log()) }
        }
    }
}
