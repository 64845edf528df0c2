//! Routed addresses: their commands, their table, and who announces and holds them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use farm_common::flow::Address;
use farm_core::command::{Body, Command};
use farm_core::id::{EntryId, FeatureLevel, NodeId};
use farm_core::model::{
    BucketState, Link, Mode, ModuleName, Node, Protocol, Service, VirtualIp, Vlan, Weight,
};
use farm_core::planner::{Claim, plan};
use farm_core::reach::Reach;
use farm_core::routed::{Attract, HOP_LINK, LINGER, Replies, Routing, is_cut_off};
use farm_core::state::ClusterState;
use farm_core::table::render;

use crate::world::{World, code, node, service};

fn vip(last: u8) -> VirtualIp {
    IpAddr::from([203, 0, 113, last]).into()
}

fn web() -> ModuleName {
    ModuleName("web".into())
}

/// Three servers, each in a subnet of its own.
fn sites() -> ClusterState {
    let mut state = World::new(1, 4).state();
    state.level = FeatureLevel::ROUTED;
    state.nodes.clear();
    state.modules.clear();
    for number in 1..=3 {
        let addresses = vec![(IpAddr::from([10, number, 0, 1]), 24)];
        let link = Link { name: "eth0".into(), mac: [2, 0, 0, 0, 0, number], addresses, vlan: Vlan::NONE };
        let id = NodeId(number.into());
        state.nodes.insert(id, Node { id, links: vec![link], ..node(number) });
    }
    state
}

fn add(
    state: &mut ClusterState,
    vip: VirtualIp,
    mode: Mode,
    routing: Option<Routing>,
) -> Option<&'static str> {
    let mut service = Service { vip, ..service(80) };
    service.settings.routing = routing;
    let command = Command::any(Body::ServiceAdd { module: web(), service, mode });
    assert_eq!(command.level >= FeatureLevel::ROUTED, mode == Mode::Routed);
    state.apply(&command, EntryId::default()).unwrap().result.err().map(code)
}

#[test]
fn a_routed_address_needs_no_subnet_but_a_free_link() {
    let mut state = sites();
    assert_eq!(add(&mut state, vip(9), Mode::Directed, None), Some("vip_uncovered"));
    assert_eq!(add(&mut state, vip(9), Mode::Routed, None), None);
    assert_eq!(add(&mut state, vip(9), Mode::Directed, None), Some("mode_conflict"), "the mode was left out");
    let full = state.nodes.get_mut(&NodeId(3)).unwrap();
    full.links = vec![full.links[0].clone(); 4];
    let reached = state.nodes.values().map(|node| state.modules[&web()].is_reached_by(node));
    assert_eq!(reached.collect::<Vec<_>>(), [true, true, false]);

    let table = render(&state, NodeId(1)).unwrap();
    let cell =
        |link| table.vip(link, &Address::from(vip(9).ip)).map(|cell| (cell.enters_hop(), cell.is_on_hop()));
    assert_eq!([0, 1, HOP_LINK].map(cell), [Some((true, false)), None, Some((false, true))]);
    let macs = [1, 2, 3].map(|index| table.nodes[usize::from(HOP_LINK)][index].mac);
    assert_eq!(macs, [state.hop_mac(NodeId(1)), state.hop_mac(NodeId(2)), [0; 6]]);
    assert_ne!(macs[0], macs[1]);
    state.hash_key.0[0] ^= 1;
    assert_ne!(state.hop_mac(NodeId(1)), macs[0], "it is a secret");
}

#[test]
fn settings_that_cannot_work_are_refused() {
    let (mut state, any) = (sites(), Routing::default());
    let in_vlan = VirtualIp { vlan: Vlan::one(30).unwrap(), ..vip(9) };
    for (vip, mode, routing) in [
        (in_vlan, Mode::Routed, any),
        (vip(9), Mode::Directed, any),
        (vip(9), Mode::Routed, Routing { attract: Attract::Script, ..any }),
        (vip(9), Mode::Routed, Routing { replies: Replies::Holder, ..any }),
    ] {
        assert_eq!(
            add(&mut state, vip, mode, Some(routing)),
            Some("routing_invalid"),
            "{vip} {mode:?} {routing:?}"
        );
    }
}

#[test]
fn the_table_has_room_for_every_address_that_is_accepted() {
    let mut state = sites();
    let own = state.nodes.get_mut(&NodeId(1)).unwrap();
    let first = own.links[0].clone();
    own.links.extend([1, 2].map(|n| Link {
        name: format!("eth{n}"),
        mac: [2, 0, 0, 0, n, 1],
        ..first.clone()
    }));
    assert!((1..=16).all(|last| add(&mut state, vip(last), Mode::Routed, None).is_none()));
    assert_eq!(add(&mut state, vip(17), Mode::Routed, None), Some("too_many_vips"));
    render(&state, NodeId(1)).unwrap();
}

#[test]
fn a_drained_server_withdraws_unless_it_is_the_last_one() {
    let mut state = sites();
    add(&mut state, vip(9), Mode::Routed, None);
    let mut announcing = |drained: &[u64], routing: Routing| {
        let module = state.modules.get_mut(&web()).unwrap();
        module.weights = drained.iter().map(|id| (NodeId(*id), Weight(0))).collect();
        module.services.values_mut().for_each(|settings| settings.routing = Some(routing));
        module.assignment.fill(BucketState {
            current: Some(NodeId(1)),
            previous: Some(NodeId(2)),
            ..BucketState::UNOWNED
        });
        let nodes = state.nodes.values().filter(|node| state.announces(node, &state.modules[&web()], vip(9)));
        nodes.map(|node| node.id.0).collect::<Vec<_>>()
    };
    let any = Routing::default();
    assert_eq!(announcing(&[], any), [1, 2, 3]);
    assert_eq!(announcing(&[2], any), [1, 3]);
    assert_eq!(announcing(&[1, 2, 3], any), [1, 2]);
    assert_eq!(announcing(&[], Routing { replies: Replies::Holder, ..any }), [1]);
    assert!(announcing(&[], Routing { attract: Attract::Script, ..any }).is_empty());
}

#[test]
fn the_holder_keeps_the_first_bucket_while_it_has_a_share() {
    let claims = [Claim::Kept(NodeId(2)); 64];
    for own in [1, 10, 100, 1000] {
        let weights =
            BTreeMap::from([(NodeId(1), Weight(10)), (NodeId(2), Weight(own)), (NodeId(3), Weight(10))]);
        let moves = plan(&weights, &claims);
        assert!(!moves.is_empty() && !moves.contains_key(&0), "weight {own}");
    }
}

#[test]
fn a_server_that_reaches_no_peer_withdraws_unless_all_are_alike_and_it_has_clients() {
    let reaching = |reached: &[u64], lost: &[u64]| Reach {
        reached: reached.iter().copied().map(NodeId).collect(),
        lost: lost.iter().copied().map(NodeId).collect(),
        ..Reach::default()
    };
    let alone = reaching(&[], &[2, 3]);
    assert!(is_cut_off(&alone, &[reaching(&[3], &[1]), reaching(&[2], &[1])], true));
    assert!(!is_cut_off(&alone, &[reaching(&[], &[1, 3]), reaching(&[], &[1, 2])], true));
    assert!(is_cut_off(&alone, &[], false));
    assert!(!is_cut_off(&reaching(&[2], &[3]), &[], false));
    assert!(!is_cut_off(&reaching(&[], &[]), &[], false), "it has no peer to probe");
}

#[test]
fn a_leaving_server_stays_until_routers_have_followed_unless_it_is_dead() {
    for (mode, runs, waits) in
        [(Mode::Routed, true, true), (Mode::Directed, true, false), (Mode::Routed, false, false)]
    {
        let (mut world, leaving) = (World::new(3, 4), NodeId(3));
        world.propose(Body::FinalizeLevel(FeatureLevel::ROUTED));
        world.propose(Body::ServiceAdd { module: web(), service: service(80), mode });
        // It has no clients to drain, so only the routers can delay the removal.
        world.weight(leaving, 0);
        world.run(1_000);
        assert!(world.state().modules.contains_key(&web()), "{}", world.tail());
        world.servers.get_mut(&leaving).unwrap().runs = runs;
        world.propose(Body::NodeLeave(leaving));
        world.run(LINGER.as_millis() - 100);
        assert_eq!(world.state().nodes.contains_key(&leaving), waits, "{mode:?} {runs}: {}", world.tail());
        world.run(2_000);
        assert!(!world.state().nodes.contains_key(&leaving), "{mode:?} {runs}: {}", world.tail());
    }
}

#[test]
fn a_service_and_the_hop_cannot_share_a_udp_port() {
    let with = |before: &ClusterState, service: Service, mode: Mode| {
        let mut state = before.clone();
        state.suppose(&Command::any(Body::ServiceAdd { module: web(), service, mode })).unwrap();
        state
    };
    let refusal = |before: &ClusterState, service: Service, mode: Mode| {
        with(before, service, mode).ensure_hop_port_free(before, 7602).err().map(code)
    };
    let mut empty = World::new(1, 4).state();
    empty.level = FeatureLevel::ROUTED;
    empty.modules.clear();
    let udp = Service { protocol: Protocol::Udp, ..service(7602) };
    let routed = Service { vip: vip(9), ..service(80) };
    assert_eq!(refusal(&empty, udp, Mode::Directed), None, "there is no hop");
    let served = with(&empty, udp, Mode::Directed);
    assert_eq!(refusal(&served, routed, Mode::Routed), Some("hop_port_taken"));
    let tunnelled = with(&empty, routed, Mode::Routed);
    assert_eq!(refusal(&tunnelled, udp, Mode::Directed), Some("hop_port_taken"));
    for other in [service(7602), Service { port: "7600-7610".parse().unwrap(), ..udp }] {
        assert_eq!(refusal(&tunnelled, other, Mode::Directed), None);
    }
    let both = with(&served, routed, Mode::Routed);
    assert_eq!(refusal(&both, service(81), Mode::Directed), None, "the conflict is not new");
}
