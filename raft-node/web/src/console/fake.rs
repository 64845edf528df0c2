//! A farm without daemons, for the tests of pages.

use std::collections::BTreeSet;
use std::sync::Arc;

use farm_auth::access::Level;
use farm_proto::{Rpc, v1};

use super::{Page, Visit, layout};
use crate::language::Language;

/// Text that becomes an element or an attribute wherever it is not escaped.
pub(crate) const HOSTILE: &str = "\"><hostile onclick=\"x\">";

const LEVELS: &[(Rpc, Level)] = &[
    (Rpc::module_applog, Level::Monitor),
    (Rpc::history, Level::Monitor),
    (Rpc::incidents, Level::Monitor),
    (Rpc::password_change, Level::Monitor),
    (Rpc::collect, Level::Control),
    (Rpc::drill, Level::Control),
    (Rpc::firewall_check, Level::Control),
    (Rpc::maintenance_on, Level::Control),
    (Rpc::maintenance_off, Level::Control),
    (Rpc::module_control, Level::Control),
    (Rpc::module_weight, Level::Control),
    (Rpc::node_restart, Level::Control),
    (Rpc::backup, Level::Admin),
    (Rpc::invite, Level::Admin),
    (Rpc::leave, Level::Admin),
    (Rpc::module_apply, Level::Admin),
    (Rpc::module_export, Level::Admin),
    (Rpc::tie_break_set, Level::Admin),
    (Rpc::node_set, Level::Admin),
    (Rpc::firewall_open, Level::Admin),
    (Rpc::cluster_finalize, Level::Admin),
    (Rpc::user_list, Level::Admin),
];

/// A visit to node1 of a farm in which `booking` is UP on node1 and node2. The farm, the user and the rooms have hostile names.
pub(crate) fn visit(language: Language, role: v1::UserRole) -> Visit {
    let status = v1::StatusResponse {
        name: HOSTILE.into(),
        member: true,
        answered_by: 1,
        leader: 1,
        voters: vec![1, 2],
        nodes: vec![node(1), node(2)],
        modules: vec![module()],
        ..Default::default()
    };
    let identity = v1::Identity {
        kind: v1::CallerKind::User.into(),
        name: HOSTILE.into(),
        role: role.into(),
        ..Default::default()
    };
    Visit { language, identity, status: status.into(), levels: LEVELS, ..Visit::default() }
}

/// The status of a visit, to change it.
pub(crate) fn status(visit: &mut Visit) -> &mut v1::StatusResponse {
    Arc::make_mut(&mut visit.status)
}

/// A fact as the daemon sends it.
pub(crate) fn coded(fact: &farm_core::Fact) -> v1::Fact {
    let values = fact.values.iter().cloned().map(|value| v1::FactValue {
        name: value.name,
        text: value.text,
        code: value.code,
    });
    v1::Fact { code: fact.code.clone(), values: values.collect() }
}

pub(crate) fn node(id: u64) -> v1::NodeStatus {
    let node = v1::Node {
        id,
        name: format!("node{id}"),
        role: v1::NodeRole::Server.into(),
        addresses: vec![v1::Address { network: "default".into(), ip: format!("192.0.2.1{id}") }],
        room: HOSTILE.into(),
        ..Default::default()
    };
    v1::NodeStatus { node: Some(node), heard: true, voter: true, ..Default::default() }
}

fn module() -> v1::ModuleStatus {
    let service = v1::Service {
        vip: "192.0.2.100".into(),
        port: 443,
        protocol: v1::Protocol::Tcp.into(),
        ..Default::default()
    };
    let definition = Some(v1::ModuleDefinition { application: true, ..Default::default() });
    let life = |node| v1::ModuleLife {
        node,
        place: v1::Place::Up.into(),
        status: v1::LifeStatus::Ready.into(),
        wanted: true,
        cause: HOSTILE.into(),
        resources: vec![v1::Resource {
            name: HOSTILE.into(),
            state: v1::ResourceState::Up.into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    v1::ModuleStatus {
        module: Some(v1::Module {
            name: "booking".into(),
            services: vec![service],
            definition,
            ..Default::default()
        }),
        shares: [1, 2].map(|node| v1::Share { node, buckets: farm_view::BUCKETS / 2, weight: 100 }).into(),
        lives: [1, 2].map(life).into(),
        ..Default::default()
    }
}

/// The whole document, with ordinary spaces. Panics if it breaks a rule that holds for all pages.
#[track_caller]
pub(crate) fn render(visit: &Visit, page: &Page) -> String {
    let html = layout::document(visit, page).into_string().replace('\u{a0}', " ");
    assert_eq!(html.matches("<h1").count(), 1, "{html}");
    let mut ids = BTreeSet::new();
    for tag in html.split('<').filter_map(|rest| Some(rest.split_once('>')?.0)) {
        let names: String = tag.split('"').step_by(2).collect();
        let is_inline = names.contains(" on")
            || names.contains("style")
            || (names.starts_with("script") && !names.contains(" src="));
        assert!(!is_inline && !names.starts_with("hostile"), "<{tag}>");
        let id = tag.split(" id=\"").nth(1).and_then(|rest| rest.split('"').next());
        assert!(id.is_none_or(|id| ids.insert(id)), "the id is not unique: <{tag}>");
        assert!(
            id.is_some() || !(names.contains("data-live") || names.contains("data-checked")),
            "no id: <{tag}>"
        );
    }
    html
}
