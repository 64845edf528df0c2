//! The link of a virtual IP, and whether a server's own programs must use it.

use std::net::IpAddr;

use farm_core::command::{Body, Command};
use farm_core::id::{EntryId, FeatureLevel, NodeId};
use farm_core::model::{
    BucketState, Link, Mode, Module, ModuleKind, ModuleName, Node, Phase, VirtualIp, Vlan,
};
use farm_core::state::ClusterState;

use crate::world::{World, code, node, service};

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Servers with these interfaces, each with one address in a /24.
fn cluster(servers: &[&[(&str, &str)]]) -> ClusterState {
    let mut state = World::new(1, 4).state();
    state.level = FeatureLevel::ADDRESSES;
    state.nodes.clear();
    for (number, links) in (1u8..).zip(servers) {
        let link = |(name, address): &(&str, &str)| Link {
            name: (*name).into(),
            mac: [2, 0, 0, 0, 0, number],
            addresses: vec![(ip(address), 24)],
            vlan: Vlan::NONE,
        };
        let id = NodeId(number.into());
        state.nodes.insert(id, Node { id, links: links.iter().map(link).collect(), ..node(number) });
    }
    state
}

/// A refusal is given by the code of its cause.
fn link_address(state: &ClusterState, vip: &str, interface: Option<&str>) -> Result<Option<IpAddr>, String> {
    state.link_address(ip(vip).into(), interface).map_err(|problem| {
        assert_eq!(problem.code, "vip_uncovered");
        problem.coded.unwrap().code
    })
}

#[test]
fn an_address_of_another_subnet_needs_one_link() {
    let one = cluster(&[&[("eth0", "10.1.0.1")], &[("ens3", "10.1.0.2")]]);
    assert_eq!(link_address(&one, "10.1.0.9", None), Ok(None));
    assert_eq!(link_address(&one, "203.0.113.9", None), Ok(Some(ip("10.1.0.1"))));
    assert_eq!(link_address(&one, "2001:db8::9", None), Ok(None), "no link has IPv6");
    assert_eq!(link_address(&one, "203.0.113.9", Some("eth9")), Err("vip_interface_unknown".into()));

    let two = cluster(&[&[("eth0", "10.1.0.1"), ("eth1", "10.2.0.1")]]);
    assert_eq!(link_address(&two, "203.0.113.9", None), Err("vip_link_ambiguous".into()));
    assert_eq!(link_address(&two, "203.0.113.9", Some("eth1")), Ok(Some(ip("10.2.0.1"))));
    assert_eq!(link_address(&two, "10.1.0.9", Some("eth0")), Ok(None));
    assert_eq!(link_address(&two, "10.1.0.9", Some("eth1")), Err("vip_on_other_link".into()));

    let sites = cluster(&[&[("eth0", "10.1.0.1")], &[("eth0", "10.2.0.1")]]);
    assert_eq!(link_address(&sites, "203.0.113.9", Some("eth0")), Err("vip_link_split".into()));
}

#[test]
fn an_address_of_another_subnet_keeps_its_link_and_needs_its_level() {
    let mut state = cluster(&[&[("eth0", "10.1.0.1"), ("eth1", "10.2.0.1")], &[("eth0", "10.1.0.2")]]);
    let (mut service, module) = (service(80), ModuleName("web".into()));
    service.vip = VirtualIp::from(ip("203.0.113.9"));
    service.settings.link_address = Some(ip("10.2.0.1"));
    let add = Command::any(Body::ServiceAdd { module: module.clone(), service, mode: Mode::Directed });
    assert_eq!(add.level, FeatureLevel::ADDRESSES);
    assert_eq!(state.apply(&add, EntryId::default()).unwrap().result.err().map(code), None);

    let reached = state.nodes.values().map(|node| state.modules[&module].is_reached_by(node));
    assert_eq!(reached.collect::<Vec<_>>(), [true, false]);
    assert_eq!(link_address(&state, "203.0.113.9", None), Ok(Some(ip("10.2.0.1"))));
    assert_eq!(link_address(&state, "203.0.113.9", Some("eth0")), Err("vip_on_other_link".into()));
}

#[test]
fn programs_go_elsewhere_only_while_their_server_accepts_no_new_client() {
    let (me, other) = (Some(NodeId(1)), Some(NodeId(2)));
    let is_elsewhere = |current, previous, phase| {
        let mut module = Module::new(ModuleKind::Farm, 0, 2);
        module.assignment[0] = BucketState { current, previous, phase, ..BucketState::UNOWNED };
        module.is_served_elsewhere(&Node { id: NodeId(1), ..node(1) })
    };
    assert!(is_elsewhere(other, None, Phase::Stable));
    assert!(is_elsewhere(other, me, Phase::Activate));
    assert!(!is_elsewhere(other, me, Phase::Move));
    assert!(!is_elsewhere(me, other, Phase::Prepare));
    assert!(!is_elsewhere(None, None, Phase::Stable), "no server serves it");
}
