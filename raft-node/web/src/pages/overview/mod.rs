//! The overview of the farm.

mod summary;
mod texts;

use axum::Router;
use farm_core::code::ConditionCode;
use farm_proto::{Rpc, v1};
use farm_telemetry::journal::KEPT;
use farm_view::{Level, State};
use maud::{Markup, Render, html};
use texts::Texts;

use super::logs::timeline;
use super::module::{Instance, addresses};
use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, live, url};
use crate::facts;
use crate::ui::{self, Tone};

/// Events on the page.
const EVENTS_SHOWN: usize = 7;
/// Events from which an update chooses them.
const EVENTS_READ: usize = 100;
/// The conditions under which clients of a module get no answer.
const UNSERVED: [ConditionCode; 3] =
    [ConditionCode::NoOwner, ConditionCode::NotServed, ConditionCode::NotHealthy];
/// The conditions under which some clients get no answer.
const PARTLY_SERVED: &[ConditionCode] = &[
    ConditionCode::ServiceNetworkDown,
    ConditionCode::VipDuplicate,
    ConditionCode::AcceptQueueFull,
    ConditionCode::ArpBlocked,
    ConditionCode::ConnectionsFailing,
    ConditionCode::ForwardingBlocked,
    ConditionCode::NoListener,
    ConditionCode::NoRouteBack,
    ConditionCode::PortBlocked,
];

/// What the page shows besides the status. It is empty if the daemon cannot tell.
#[derive(Default)]
struct Background {
    events: Vec<v1::Event>,
    losses: Vec<v1::Loss>,
}

pub(super) fn routes() -> Router {
    Router::new().route("/", live(show))
}

async fn show(client: Client, visit: Visit) -> Answer {
    let background = visit.recent.get(async {
        // Only the last backup needs the whole journal, and it is not updated.
        let events = timeline::events(&client, "", "", if visit.is_update { EVENTS_READ } else { KEPT });
        let (events, check) =
            tokio::join!(events, async { rpc!(client, cluster_check, v1::ClusterCheckRequest {}) });
        Background { events: events.unwrap_or_default(), losses: check.unwrap_or_default().losses }
    });
    Ok(page(&visit, &*background.await).into())
}

fn page(visit: &Visit, background: &Background) -> Page {
    let t = Texts(visit.language);
    let content = html! {
        (summary::summary(visit))
        dl.card.facts {
            div #clients data-live { dt { (t.clients()) } (clients(visit)) }
            div #survival data-live { dt { (t.next_failure()) } (survival(t, &background.losses)) }
            div { dt { (t.last_backup()) } (last_backup(t, &background.events)) }
        }
        section #modules .card data-live { h2 { (t.modules()) } (modules(visit)) }
        div.two {
            (events(visit, &background.events))
            div #tasks .sections data-live { (incident(visit)) (tasks(visit)) (recommendations(visit)) }
        }
    };
    Page::new(Section::Overview, t.title(), content)
}

fn verdict(tone: Tone, text: impl Render) -> Markup {
    html! { dd { (ui::icon(tone)) span { (text) } } }
}

fn clients(visit: &Visit) -> Markup {
    let (t, conditions) = (Texts(visit.language), &visit.status.conditions);
    let is_unserved = |name: &&String| {
        conditions.iter().any(|c| c.resource == **name && ConditionCode::is_among(&c.code, &UNSERVED))
    };
    let unserved: Vec<_> = visit.modules().map(|(module, _)| &module.name).filter(is_unserved).collect();
    let has = |codes: &[ConditionCode]| {
        conditions.iter().any(|condition| ConditionCode::is_among(&condition.code, codes))
    };
    let is_stranded =
        |node: &v1::NodeStatus| node.buckets > 0 && State::of(node, visit.status.epoch).level() == Level::Red;
    if visit.status.modules.is_empty() {
        verdict(Tone::Stop, t.no_module_yet())
    } else if has(&[ConditionCode::NoLeader, ConditionCode::NoLease]) {
        verdict(Tone::Failed, t.no_quorum())
    } else if !unserved.is_empty() {
        verdict(Tone::Failed, t.not_served(t.0.list(unserved)))
    } else if has(PARTLY_SERVED) || visit.status.nodes.iter().any(is_stranded) {
        verdict(Tone::Failed, t.partly_served())
    } else {
        verdict(Tone::Up, t.all_served())
    }
}

fn survival(t: Texts, losses: &[v1::Loss]) -> Markup {
    let fatal = losses.iter().filter(|loss| !loss.node.is_empty() && !loss.reasons.is_empty());
    match fatal.map(|loss| &loss.node).collect::<Vec<_>>() {
        _ if losses.is_empty() => verdict(Tone::Stop, t.unknown()),
        needed if needed.is_empty() => verdict(Tone::Up, t.survives()),
        needed => verdict(Tone::Wait, html! { a href="/servers" { (t.needs(t.0.list(needed))) } }),
    }
}

fn last_backup(t: Texts, events: &[v1::Event]) -> Markup {
    let is_download = |fact: &v1::Fact| {
        fact.code == "audit_done" && fact.values.iter().any(|value| value.code == "object_backup")
    };
    match events.iter().rfind(|event| event.coded_text.as_ref().is_some_and(is_download)) {
        Some(event) => verdict(Tone::Up, ui::time(farm_view::median_time_ms(event))),
        None => verdict(Tone::Stop, t.no_backup()),
    }
}

fn modules(visit: &Visit) -> Markup {
    let t = Texts(visit.language);
    html! {
        @if visit.status.modules.is_empty() {
            div.foot.stack {
                p { (t.no_modules()) }
                @if visit.may(Rpc::module_apply) {
                    div.buttons { a.button.first href="/new-module" { (t.add_module()) } a.button href="/welcome" { (t.welcome()) } }
                }
            }
        } @else {
            div.scrolls { table.list.grid {
                thead { tr { td {} @for (node, status) in visit.servers() { (server(visit, node, status)) } } }
                tbody {
                    @for (module, status) in visit.modules() {
                        tr data-key=(module.name) {
                            th scope="row" {
                                a href=(url(&["modules", &module.name], &[])) { (module.name) }
                                p.small.soft.num { (addresses(module)) }
                            }
                            (cells(visit, &Instance::all(visit, module, status)))
                        }
                    }
                }
            } }
            ul.foot.legend.small.soft aria-hidden="true" {
                li { svg.bar { rect width="100%" height="100%" rx="4" {} } (t.assigned()) }
                li { svg.bar.real { rect width="100%" height="100%" rx="4" {} } (t.real()) }
            }
        }
    }
}

/// A cell for each server. A mirror runs on only two of them.
fn cells(visit: &Visit, instances: &[Instance]) -> Markup {
    html! {
        @for (node, _) in visit.servers() {
            @match instances.iter().find(|one| one.node.id == node.id) {
                Some(one) => td data-label=(node.name) { (one.link()) (one.share()) (one.reason()) }
                None => td {}
            }
        }
    }
}

fn server(visit: &Visit, node: &v1::Node, status: &v1::NodeStatus) -> Markup {
    html! {
        th scope="col" {
            a href=(url(&["servers", &node.name], &[])) { (node.name) }
            p.num {
                @if let Some(address) = node.addresses.first() { (address.ip) }
                @if !node.room.is_empty() { " · " (node.room) }
            }
            @if status.heard && !matches!(State::of(status, visit.status.epoch), State::Ready | State::Behind) { (ui::node_badge(visit, status)) }
        }
    }
}

fn events(visit: &Visit, events: &[v1::Event]) -> Markup {
    let t = Texts(visit.language);
    let notable = events.iter().rev().filter(|event| timeline::is_notable(event));
    html! {
        section #events .card data-live {
            h2 { (t.events()) }
            ol.rows.journal {
                @for event in notable.take(EVENTS_SHOWN) {
                    li data-key=(event.id) { (ui::time(farm_view::median_time_ms(event))) span.lines { (timeline::describe(visit, event)) } }
                }
            }
            p.foot { a href="/logs" { (t.all_events()) } }
        }
    }
}

fn incident(visit: &Visit) -> Markup {
    let t = Texts(visit.language);
    html! {
        @if let Some(incident) = &visit.status.incident {
            section.card {
                div.spread { h2 { (t.incident()) } (super::incidents::badge(visit, incident)) }
                ol.rows.journal {
                    li { (ui::time(incident.began_ms)) span.lines { (facts::say(t.0, &incident.cause, incident.coded_cause.as_ref())) } }
                    li { span.offset { (t.clients()) } span.lines { (facts::say(t.0, &incident.clients, incident.coded_clients.as_ref())) } }
                }
                p.foot { a href="/incidents" { (t.all_incidents()) } }
            }
        }
    }
}

fn tasks(visit: &Visit) -> Markup {
    let t = Texts(visit.language);
    let mut tasks = vec![
        (Rpc::module_apply, "/new-module", t.add_module(), t.add_module_about()),
        (Rpc::maintenance_on, "/servers", t.maintenance(), t.maintenance_about()),
        (Rpc::drill, "/drills", t.drill(), t.drill_about()),
        (Rpc::doctor, "/doctor", t.doctor(), t.doctor_about()),
        (Rpc::notify_set, "/notifications", t.notifications(), t.notifications_about()),
        (Rpc::backup, "/backup", t.backup(), t.backup_about()),
        (Rpc::collect, "/support", t.support(), t.support_about()),
    ];
    tasks.retain(|(call, ..)| visit.may(*call));
    html! {
        @if !tasks.is_empty() {
            section.card {
                h2 { (t.tasks()) }
                ul.rows { @for (_, path, name, about) in tasks { li { a href=(path) { b { (name) } } p.small.soft { (about) } } } }
            }
        }
    }
}

fn recommendations(visit: &Visit) -> Markup {
    let (t, all) = (Texts(visit.language), &visit.status.recommendations);
    html! {
        @if !all.is_empty() {
            section.card {
                h2 { (t.recommendations()) }
                ul.rows { @for one in all { li { (ui::advice(visit, &facts::recommendation(t.0, one))) } } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use v1::UserRole;

    use super::*;
    use crate::console::fake::{self, HOSTILE};
    use crate::language::Language;

    fn render(visit: &Visit) -> String {
        let events = vec![v1::Event { text: HOSTILE.into(), time_unix_ms: u64::MAX, ..Default::default() }];
        fake::render(visit, &page(visit, &Background { events, ..Background::default() }))
    }

    #[test]
    fn a_wrong_clock_does_not_shift_an_event() {
        let (kind, visit) = ("node_added".into(), fake::visit(Language::English, UserRole::Admin));
        let event =
            v1::Event { kind, time_unix_ms: 3_601_000, clock_ahead_ms: 3_600_000, ..Default::default() };
        let html = events(&visit, &[event]).into_string();
        assert!(html.contains("1970-01-01 00:00:01 UTC"), "{html}");
    }

    #[test]
    fn a_healthy_farm_says_so_in_both_languages() {
        for language in Language::ALL {
            let html = render(&fake::visit(language, UserRole::Admin));
            assert!(
                html.contains(language.pick("All is well", "Tout va bien")) && html.contains("50 %"),
                "{html}"
            );
        }
    }

    #[test]
    fn the_worst_condition_comes_first_with_a_button_for_roles_that_may_use_it() {
        for (role, may) in [(UserRole::Control, true), (UserRole::Monitor, false)] {
            let mut visit = fake::visit(Language::English, role);
            let condition = |code: &str, passing| v1::Condition {
                code: code.into(),
                resource: "booking".into(),
                cause: HOSTILE.into(),
                next: "farmctl module applog booking --node node2".into(),
                passing,
                ..Default::default()
            };
            fake::status(&mut visit).conditions =
                vec![condition("check_off", true), condition("application_stopped", false)];
            fake::status(&mut visit).modules[0].lives[1].failed = true;
            let html = render(&visit);
            let (first, _) = html.split_once("One more condition").unwrap();
            assert!(first.contains("summary failed"), "{html}");
            assert_eq!(
                [first.contains("Start booking on node2"), html.contains("Get help")],
                [may; 2],
                "{html}"
            );
        }
    }

    #[test]
    fn the_latest_incident_is_shown_with_what_clients_noticed() {
        let mut visit = fake::visit(Language::English, UserRole::Monitor);
        assert!(!render(&visit).contains("Latest incident"));
        let clients = "new connections to node2 waited up to 0.140 s".into();
        fake::status(&mut visit).incident =
            Some(v1::Incident { cause: HOSTILE.into(), clients, ..Default::default() });
        let html = render(&visit);
        assert!(html.contains("Latest incident") && html.contains("waited up to 0.140 s"), "{html}");
        assert!(html.contains("Resolved"), "{html}");
    }

    #[test]
    fn the_latest_events_leave_out_the_audit() {
        let visit = fake::visit(Language::English, UserRole::Monitor);
        let all = [("api_token_created", "ci was created"), ("audit", "anne created ci")]
            .map(|(kind, text)| v1::Event { kind: kind.into(), text: text.into(), ..Default::default() });
        let html = events(&visit, &all).into_string();
        assert!(html.contains("ci was created") && !html.contains("anne"), "{html}");
    }

    #[test]
    fn the_header_has_the_colour_of_the_farm() {
        let mut visit = fake::visit(Language::English, UserRole::Monitor);
        for (colour, class) in
            [(v1::Colour::Green, "up"), (v1::Colour::Yellow, "waits"), (v1::Colour::Red, "failed")]
        {
            fake::status(&mut visit).colour = colour.into();
            let html = render(&visit);
            assert!(html.split_once("</header>").unwrap().0.contains(&format!("state {class}")), "{html}");
        }
    }

    #[test]
    fn clients_of_a_dead_server_do_not_count_as_served() {
        let mut visit = fake::visit(Language::English, UserRole::Admin);
        fake::status(&mut visit).nodes[1] = v1::NodeStatus { heard: false, buckets: 2048, ..fake::node(2) };
        let html = render(&visit);
        assert!(!html.contains("All are served") && html.contains("1 of 2 voting nodes answers"), "{html}");
    }
}
