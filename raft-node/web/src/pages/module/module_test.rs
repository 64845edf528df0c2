//! The pages of a module, from a fake farm.

use v1::UserRole;

use super::*;
use crate::console::fake::{self, HOSTILE};
use crate::language::Language::{self, English, French};
use crate::problem::Problem;

fn visit(language: Language, role: UserRole, form: &[(&str, &str)]) -> Visit {
    let path = [("module", "booking"), ("node", "node1")].into_iter().collect();
    Visit { path, form: form.iter().copied().collect(), ..fake::visit(language, role) }
}

/// node1 stops, and node2 has `left` buckets afterwards.
fn stop(left: u32) -> v1::Consequences {
    let share =
        |node: &str, after| v1::ShareChange { node: node.into(), before: 2048, after, connections: None };
    let module = v1::ModuleConsequences {
        module: "booking".into(),
        shares: vec![share("node1", 0), share("node2", left)],
        connections: Some(214),
        drain_ms: 300_000,
        served_before: true,
        served_after: left > 0,
        ..Default::default()
    };
    v1::Consequences { modules: vec![module] }
}

fn control_page(language: Language, role: UserRole, stop: Result<v1::Consequences>) -> String {
    let visit = visit(language, role, &[]);
    let background =
        control::Background { stop, restart: Ok(v1::Consequences::default()), output: vec![HOSTILE.into()] };
    fake::render(&visit, &control::page(&visit, &background, None).unwrap())
}

#[test]
fn the_consequences_of_a_stop_come_before_its_button() {
    for (language, parts) in [
        (
            English,
            [
                "50 % of the clients of booking go to node2",
                "For 5 min",
                "214 open",
                "Only node2",
                "Stop on node1",
            ],
        ),
        (
            French,
            [
                "50 % des clients de booking vont vers node2",
                "Pendant 5 min",
                "214 connexions",
                "Seul node2",
                "Arrêter sur node1",
            ],
        ),
    ] {
        let html = control_page(language, UserRole::Control, Ok(stop(4096)));
        assert!(
            parts.map(|part| html.find(part).expect(part)).is_sorted() && !html.contains(CONFIRMED),
            "{html}"
        );
    }
}

#[test]
fn an_outage_or_an_unknown_effect_needs_a_confirmation() {
    for preview in [Ok(stop(0)), Err(Problem::new("no_leader", HOSTILE, HOSTILE))] {
        assert!(control_page(English, UserRole::Control, preview).contains("name=\"confirmed\""));
    }
}

#[test]
fn a_monitor_is_offered_no_action() {
    assert!(!control_page(English, UserRole::Monitor, Ok(stop(0))).contains("name=\"do\""));
    let visit = visit(English, UserRole::Monitor, &[]);
    let html =
        fake::render(&visit, &page(&visit, &Background::default(), &weights::Outcome::default()).unwrap());
    assert!(
        html.contains("Runs on 2 of 2")
            && !["weight-", "/edit", "/everywhere"].iter().any(|part| html.contains(part)),
        "{html}"
    );
}

#[test]
fn only_changed_weights_are_saved() {
    let saved = |first, second| {
        let form =
            [("weight-node1", first), ("base-node1", "70"), ("weight-node2", second), ("base-node2", "0")];
        let visit = visit(English, UserRole::Control, &form);
        let changes = weights::changes(&visit)?;
        Some(English.list(changes.iter().map(|change| &change.node)))
    };
    assert_eq!(saved("0", " 5 ").unwrap(), "node1 and node2");
    assert_eq!(saved("70", "5").unwrap(), "node2");
    for wrong in ["", "-1", "1,5", "65536"] {
        assert_eq!(saved("1", wrong), None, "{wrong}");
    }
}

#[test]
fn a_wrong_weight_stays_in_its_field_with_the_error() {
    let visit = visit(French, UserRole::Control, &[("weight-node1", HOSTILE)]);
    let html =
        fake::render(&visit, &page(&visit, &Background::default(), &weights::Outcome::default()).unwrap());
    assert!(
        html.contains("name=\"weight-node1\" value=\"&quot;&gt;")
            && html.matches("nombre entier").count() == 1,
        "{html}"
    );
}

#[test]
fn real_traffic_is_beside_the_share_and_a_stopped_module_shows_neither() {
    let mut visit = visit(English, UserRole::Monitor, &[]);
    let render = |visit: &Visit| {
        fake::render(visit, &page(visit, &Background::default(), &weights::Outcome::default()).unwrap())
    };
    let recent = |(node, connections): (u64, u64)| {
        let traffic =
            v1::Traffic { measured_ms: 2000, connections, open_connections: 214, ..Default::default() };
        v1::RecentTraffic { module: "booking".into(), node, traffic: Some(traffic) }
    };
    fake::status(&mut visit).modules[0].traffic = [(1, 90), (2, 10)].map(recent).into();
    let html = render(&visit);
    assert!(["50 %", "width=\"90%\"", "45/s", ">214<"].iter().all(|part| html.contains(part)), "{html}");

    let lives = &mut fake::status(&mut visit).modules[0].lives;
    lives.pop();
    lives[0].place = v1::Place::Stop.into();
    let html = render(&visit);
    assert!(!html.contains("50 %") && !html.contains("45/s"), "{html}");
}

#[test]
fn retries_do_not_bury_the_reason_of_a_failure() {
    let attempt = ["farm: start_both begins", "no such file", "farm: start_both exited with 1"];
    let lines =
        |texts: &[&str]| texts.iter().map(|text| format!("2026-01-01T00:00:00.000Z {text}")).collect();
    assert_eq!(super::telling(lines(&attempt.repeat(9))), lines(&attempt[1..2]));
    assert_eq!(super::telling(lines(&attempt[2..].repeat(9))), lines(&attempt[2..]));
}
