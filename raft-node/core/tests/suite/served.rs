//! Whether a module is served, and the suggested fix if it is not.

use std::collections::BTreeMap;

use farm_core::condition::{Absence, Applications, Condition, conditions, held_back, unserved};
use farm_core::id::NodeId;
use farm_core::model::{Definition, Maintenance, Readiness, Weight};
use farm_core::state::ClusterState;
use farm_core::time::{BootTime, UnixTime};

use crate::settled::{settled, web};

/// A farm of three whose module has an application, up on the first `up` of them.
fn with_application(up: usize) -> ClusterState {
    let mut state = settled(3, 0, &[], 6);
    let on = state.nodes.keys().take(up).map(|id| (*id, Readiness::Open)).collect();
    let module = state.modules.get_mut(&web()).expect("it was added");
    module.definition = Some(Definition { revisions: Vec::new(), born: 1, application: Some(on) });
    state
}

fn found(state: &ClusterState, absent: &[NodeId]) -> Vec<Condition> {
    let absent: BTreeMap<NodeId, Absence> =
        absent.iter().map(|id| (*id, Absence::Silent(BootTime(1)))).collect();
    conditions(state, &absent).into_iter().filter(|c| c.resource == web().0).collect()
}

fn code_and_next(found: &[Condition]) -> Vec<(&str, &str)> {
    found.iter().map(|c| (c.code.as_str(), c.next.as_str())).collect()
}

#[test]
fn an_application_that_is_up_nowhere_is_told_also_while_its_buckets_have_owners() {
    assert_eq!(found(&with_application(1), &[]), []);
    let nowhere = found(&with_application(0), &[]);
    assert_eq!(code_and_next(&nowhere), [("not_served", "farmctl module start web")]);
    let mut new = with_application(0);
    for bucket in &mut new.modules.get_mut(&web()).unwrap().assignment {
        bucket.current = None;
    }
    assert_eq!(code_and_next(&found(&new, &[])), [("no_owner", "farmctl module start web")]);
}

#[test]
fn one_that_is_up_only_where_nobody_answers_is_served_by_nobody() {
    let state = with_application(1);
    let first = *state.nodes.keys().next().unwrap();
    assert_eq!(code_and_next(&found(&state, &[first])), [("not_served", "farmctl module start web")]);
    let without = settled(3, 0, &[], 6);
    assert_eq!(found(&without, &[first]), [], "without an application the node is what is missed");
}

#[test]
fn where_weights_keep_it_from_being_served_the_command_names_a_node() {
    let mut state = settled(2, 0, &[], 6);
    let nodes: Vec<NodeId> = state.nodes.keys().copied().collect();
    let module = state.modules.get_mut(&web()).unwrap();
    module.weights = nodes.iter().map(|id| (*id, Weight(0))).collect();
    module.assignment.iter_mut().for_each(|bucket| bucket.current = None);
    assert_eq!(code_and_next(&found(&state, &[])), [("no_owner", "farmctl module weight web node1 100")]);
}

/// A farm in which node1 owns all buckets, and each server has the obstacles that its word names.
fn obstructed(servers: [&str; 3]) -> (ClusterState, BTreeMap<NodeId, Absence>, Applications) {
    let (mut state, mut absent, mut wanted) = (with_application(3), BTreeMap::new(), Vec::new());
    let nodes: Vec<NodeId> = state.nodes.keys().copied().collect();
    let module = state.modules.get_mut(&web()).unwrap();
    module.assignment.iter_mut().for_each(|bucket| bucket.current = Some(nodes[0]));
    let maintenance = Maintenance { since: UnixTime(1), until: None, reason: String::new(), no_drain: false };
    for (id, words) in nodes.into_iter().zip(servers) {
        for word in words.split_whitespace() {
            let application = module.definition.as_mut().unwrap().application.as_mut().unwrap();
            match word {
                "stopped" => drop(application.remove(&id)),
                "failed" => wanted.extend(application.remove(&id).map(|_| id)),
                "weightless" => drop(module.weights.insert(id, Weight(0))),
                "maintained" => drop(state.maintenance.insert(id, maintenance.clone())),
                "silent" => drop(absent.insert(id, Absence::Silent(BootTime(1)))),
                "idle" => drop(absent.insert(id, Absence::Idle)),
                "elsewhere" => state.nodes.get_mut(&id).unwrap().links.clear(),
                _ => panic!("unknown obstacle {word}"),
            }
        }
    }
    (state, absent, Applications { wanted, reason: Some(("it failed".into(), "applog".into())) })
}

fn next_step(servers: [&str; 3]) -> Option<String> {
    let (state, absent, applications) = obstructed(servers);
    let found = unserved(&state, (&web(), &state.modules[&web()]), &absent, &applications)?;
    Some(found.next.replace("farmctl ", ""))
}

#[test]
fn the_next_step_removes_the_cheapest_obstacle() {
    for (servers, expected) in [
        (["stopped", "weightless", "weightless"], "module start web --node node1"),
        (["failed", "weightless", "maintained"], "node maintenance off node3"),
        (["failed", "weightless", "maintained weightless"], "module weight web node2 100"),
        (["silent", "maintained", "maintained"], "node maintenance off node2"),
        (["silent", "stopped maintained", "weightless"], "module weight web node3 100"),
        (["silent", "silent maintained", "failed"], "applog"),
        (["failed", "failed", "stopped"], "module start web --node node3"),
        (["stopped", "stopped", "stopped maintained"], "module start web"),
        (["idle", "weightless idle", "weightless"], "module weight web node3 100"),
        (["silent", "elsewhere", "silent"], "doctor --node node2"),
    ] {
        assert_eq!(next_step(servers).as_deref(), Some(expected), "{servers:?}");
    }
}

#[test]
fn if_the_last_server_fails_its_clients_the_next_step_brings_back_another() {
    for (servers, expected) in [
        (["", "weightless", "maintained"], Some("farmctl node maintenance off node3")),
        (["weightless"; 3], Some("farmctl module weight web node2 100")),
        (["", "silent", "stopped"], Some("farmctl module start web")),
        (["", "failed", "stopped"], Some("farmctl module start web --node node3")),
        (["", "", "maintained"], None),
        (["", "silent", "failed maintained"], None),
    ] {
        let (state, absent, applications) = obstructed(servers);
        let first = *state.nodes.keys().next().unwrap();
        let found = held_back(&state, (&web(), &state.modules[&web()]), &absent, &applications, first);
        assert_eq!(found.map(|(_, next)| next).as_deref(), expected, "{servers:?}");
    }
}

#[test]
fn a_module_is_served_while_its_owner_accepts_or_another_server_can_take_over() {
    for servers in [["weightless"; 3], ["", "failed", "silent"], ["silent", "", "maintained"]] {
        assert_eq!(next_step(servers), None, "{servers:?}");
    }
}
