//! The pages about servers, in states that are hard to produce with daemons.

use farm_proto::v1::UserRole;

use super::*;
use crate::console::fake::{self, HOSTILE};
use crate::language::Language;

fn visit(language: Language, role: UserRole) -> Visit {
    Visit { path: [("node", "node2")].into_iter().collect(), ..fake::visit(language, role) }
}

fn server_page(visit: &Visit, modules: Vec<v1::ModuleConsequences>) -> Page {
    let events = vec![v1::Event { resource: "node2".into(), text: HOSTILE.into(), ..Default::default() }];
    server::page(
        visit,
        &server::Background {
            maintenance: Ok(v1::Consequences { modules }),
            events,
            traffic: Default::default(),
        },
        None,
    )
    .unwrap()
}

#[test]
fn texts_stay_text_and_a_monitor_gets_no_buttons() {
    let losses = [v1::Loss { room: HOSTILE.into(), reasons: vec![HOSTILE.into()], ..Default::default() }];
    let nodes = vec![v1::NodeFirewall {
        node: HOSTILE.into(),
        manager: "ufw".into(),
        commands: vec![HOSTILE.into()],
        ..Default::default()
    }];
    let found = v1::FirewallCheckResponse { nodes, ..Default::default() };
    let initial = v1::TieBreakRequest { address: HOSTILE.into(), ..Default::default() };
    for (language, role) in Language::ALL
        .into_iter()
        .flat_map(|language| [(language, UserRole::Admin), (language, UserRole::Monitor)])
    {
        let visit = visit(language, role);
        let tie_break = tie_break::page(&visit, &initial, &Markup::default(), &Markup::default());
        for page in [
            page(&visit, &losses, &Markup::default()),
            server_page(&visit, Vec::new()),
            firewall::page(&visit, &found),
            tie_break,
        ] {
            let html = fake::render(&visit, &page);
            assert_eq!(
                html.split_once("<main").unwrap().1.contains("<button"),
                role == UserRole::Admin,
                "{html}"
            );
        }
    }
}

#[test]
fn a_server_whose_clients_cannot_move_is_not_called_free() {
    let mut visit = visit(Language::English, UserRole::Control);
    let shares = vec![v1::ShareChange { node: "node2".into(), before: 4096, after: 4096, connections: None }];
    let modules = vec![v1::ModuleConsequences { module: "booking".into(), shares, ..Default::default() }];
    let html = fake::render(&visit, &server_page(&visit, modules));
    assert!(html.contains("they depend on node2") && !html.contains("is affected"), "{html}");

    for (buckets, buckets_draining, sockets_draining, text) in [
        (4096, 0, Some(0), "Do not switch it off"),
        (0, 7, None, "Do not switch it off"),
        (0, 7, Some(214), "214 connections"),
        (0, 0, None, "You can work on it"),
    ] {
        let maintenance = Some(v1::Maintenance { reason: HOSTILE.into(), ..Default::default() });
        fake::status(&mut visit).nodes[1] =
            v1::NodeStatus { buckets, buckets_draining, sockets_draining, maintenance, ..fake::node(2) };
        assert!(fake::render(&visit, &server_page(&visit, Vec::new())).contains(text), "{text}");
    }
}

#[test]
fn a_new_reason_keeps_the_end_of_a_maintenance() {
    let mut visit = visit(Language::English, UserRole::Control);
    fake::status(&mut visit).nodes[1].maintenance =
        Some(v1::Maintenance { until_ms: Some(77), ..Default::default() });
    for (minutes, until_ms) in [("unchanged", Some(77)), ("", None)] {
        visit.form = [("minutes", minutes), ("reason", "fans")].into_iter().collect();
        assert_eq!(maintenance::request(&visit).unwrap().until_ms, until_ms);
    }
}

#[test]
fn an_upgrade_can_be_finished_only_when_all_nodes_have_it() {
    for (levels, text) in [
        ([3, 3], "All nodes run"),
        ([4, 3], "different versions"),
        ([4, 0], "node2 is unknown"),
        ([4, 4], "Finish the upgrade"),
    ] {
        let mut visit = visit(Language::English, UserRole::Admin);
        let status = fake::status(&mut visit);
        status.feature_level = 3;
        status.nodes.iter_mut().zip(levels).for_each(|(node, level)| node.feature_level = level);
        let html = upgrade::card(&visit).into_string();
        assert!(html.contains(text) && html.contains("<button") == (levels == [4, 4]), "{html}");
    }
}

#[test]
fn a_tie_break_gets_only_the_fields_of_its_kind() {
    let mut visit = visit(Language::English, UserRole::Admin);
    fake::status(&mut visit).tie_break = Some(v1::TieBreak { start_alone_ms: 300_000, ..Default::default() });
    for (kind, expected) in
        [("exclusive", (3, "192.0.2.99", 300_000)), ("plain", (3, "", 0)), ("none", (0, "", 0))]
    {
        let fields = [
            ("kind", kind),
            ("routers", " 192.0.2.1,192.0.2.2 ; 192.0.2.3,"),
            ("address", "192.0.2.99 "),
            ("start-alone", "on"),
        ];
        visit.form = fields.into_iter().collect();
        let request = tie_break::request(&visit).unwrap();
        assert_eq!((request.routers.len(), request.address.as_str(), request.start_alone_ms), expected);
    }
}

#[test]
fn a_removal_warns_if_it_leaves_two_nodes_without_a_tie_break() {
    let mut visit = visit(Language::English, UserRole::Admin);
    for count in 2..=4 {
        fake::status(&mut visit).nodes = (1..=count).map(fake::node).collect();
        let page = removal::page(&visit, &(Ok(Default::default()), Ok(Default::default()))).unwrap();
        assert_eq!(fake::render(&visit, &page).contains("Two nodes will be left"), count == 3);
    }
}
