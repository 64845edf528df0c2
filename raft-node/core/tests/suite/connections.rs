//! The lists of open connections, and whose clients a server resets.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use farm_core::connections::{Census, Connection, Connections, Copies, Stranded, Update, limit};
use farm_core::id::{Epoch, NodeId};
use farm_core::model::{
    BUCKETS, BucketState, Criterion, Mode, Module, ModuleKind, ModuleName, Phase, Protocol,
};
use farm_core::state::ClusterState;
use farm_core::table::bucket_of;
use proptest::prelude::*;

use crate::world::node;

const VIPS: [&str; 2] = ["10.0.0.100", "fd00::100"];
const CLIENTS: [&str; 2] = ["192.0.2.7", "2001:db8::7"];
const ME: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
const DEAD: NodeId = NodeId(3);

/// Even ports are of IPv4, odd ones of IPv6.
fn connection(port: u16) -> Connection {
    let at = |of: [&str; 2], number| SocketAddr::new(of[usize::from(port % 2)].parse().unwrap(), number);
    Connection { service: at(VIPS, 80), client: at(CLIENTS, port) }
}

fn list(ports: impl IntoIterator<Item = u16>) -> Connections {
    ports.into_iter().map(connection).collect()
}

fn whole(version: u64, opened: Connections) -> Update {
    Update { base: None, version, opened, closed: Connections::default() }
}

/// A state in which `of` gives the previous and the current owner of each bucket.
fn state(epoch: u64, phase: Phase, of: impl Fn(usize) -> (Option<NodeId>, NodeId)) -> ClusterState {
    let mut module = Module::new(ModuleKind::Farm, 0, BUCKETS);
    for vip in VIPS.map(|vip| vip.parse::<IpAddr>().unwrap()) {
        module.vips.insert(vip.into(), Mode::Directed);
        module.services.insert((vip.into(), Protocol::Tcp, 80_u16.into()), Criterion::SourcePort.into());
    }
    for (number, bucket) in module.assignment.iter_mut().enumerate() {
        let (previous, current) = of(number);
        *bucket = BucketState {
            current: Some(current),
            previous,
            phase,
            changed: Epoch(epoch),
            pending: Vec::new(),
        };
    }
    ClusterState {
        epoch: Epoch(epoch),
        nodes: (1..=3_u8).map(|number| (NodeId(number.into()), node(number))).collect(),
        modules: [(ModuleName("web".into()), module)].into(),
        ..ClusterState::default()
    }
}

fn taken(copies: &mut Copies, state: &ClusterState) -> Connections {
    let (holders, taken) = (copies.follow(state, ME), copies.take(DEAD));
    assert_eq!(holders, Vec::from_iter((!taken.is_empty()).then_some(DEAD)));
    taken
}

#[test]
fn the_new_owner_resets_its_share_once_the_buckets_have_settled() {
    let mut copies = Copies::default();
    copies.update(DEAD, whole(1, list(1..200)));
    let heir = |bucket: usize| if bucket.is_multiple_of(2) { ME } else { OTHER };
    assert!(taken(&mut copies, &state(1, Phase::Stable, |_| (None, DEAD))).is_empty());
    for (epoch, phase) in [(2, Phase::Move), (3, Phase::Activate)] {
        assert!(taken(&mut copies, &state(epoch, phase, |bucket| (Some(DEAD), heir(bucket)))).is_empty());
    }
    let settled = state(4, Phase::Stable, |bucket| (None, heir(bucket)));
    let is_mine = |c: &Connection| heir(bucket_of(&settled, c.client, Criterion::SourcePort).index()) == ME;
    let mine: Connections = list(1..200).iter().filter(is_mine).collect();
    assert!((50..150).contains(&mine.len()));
    assert_eq!(taken(&mut copies, &settled), mine);
    assert!(taken(&mut copies, &state(5, Phase::Stable, |_| (None, ME))).is_empty(), "all were reset before");
}

#[test]
fn the_connections_that_a_reboot_has_lost_are_reset() {
    let mut copies = Copies::default();
    copies.update(DEAD, whole(1, list(1..9)));
    assert!(taken(&mut copies, &state(3, Phase::Activate, |_| (Some(DEAD), ME))).is_empty());
    copies.update(DEAD, whole(2, Connections::default()));
    copies.update(DEAD, whole(3, Connections::default()));
    assert_eq!(taken(&mut copies, &state(4, Phase::Stable, |_| (None, ME))), list(1..9));
}

#[test]
fn a_connection_that_ended_just_before_its_drain_is_not_reset() {
    let mut copies = Copies::default();
    copies.update(OTHER, whole(1, list(1..4)));
    assert_eq!(copies.follow(&state(4, Phase::Stable, |_| (None, ME)), ME), [OTHER]);
    copies.update(OTHER, Update { base: Some(1), version: 2, opened: list([]), closed: list(1..3) });
    assert_eq!(copies.take(OTHER), list([3]));
}

#[test]
fn an_update_of_another_version_changes_nothing() {
    let mut copies = Copies::default();
    let update = Update { base: Some(7), version: 8, opened: list([2]), closed: list([1]) };
    assert!(!copies.update(DEAD, update.clone()), "this server has restarted");
    copies.update(DEAD, whole(6, list([1])));
    assert!(!copies.update(DEAD, update));
    assert_eq!(taken(&mut copies, &state(4, Phase::Stable, |_| (None, ME))), list([1]));
}

#[test]
fn a_server_releases_only_the_connections_that_it_had_when_it_lost_their_bucket() {
    let mut stranded = Stranded::default();
    let mut follow = |epoch: u64, phase: Phase, owners: (Option<NodeId>, NodeId), open: Connections| {
        stranded.follow(&state(epoch, phase, |_| owners), ME, &open)
    };
    assert_eq!(follow(1, Phase::Activate, (Some(ME), OTHER), list(1..5)), list([]));
    assert_eq!(
        follow(2, Phase::Stable, (None, ME), list(1..5)),
        list([]),
        "it returned within the hold time"
    );
    assert_eq!(follow(3, Phase::Stable, (None, OTHER), list(1..5)), list([]));
    assert_eq!(follow(4, Phase::Stable, (None, DEAD), list(1..5)), list([]));
    assert_eq!(follow(5, Phase::Move, (Some(DEAD), ME), list(1..9)), list([]));
    assert_eq!(follow(6, Phase::Stable, (None, ME), list(2..9)), list(2..5));
    assert_eq!(follow(7, Phase::Stable, (None, ME), list(2..9)), list([]));
}

#[test]
fn a_full_list_keeps_its_oldest_connections() {
    let before = list(50..60);
    let mut census = Census::new(&before, 10);
    (1..57).map(connection).for_each(|connection| census.count(connection));
    assert_eq!((census.total(), census.finish()), (56, list((1..4).chain(50..57))));
    let mut flooded = Census::new(&before, 12);
    flooded.count(connection(1));
    flooded.keep_all();
    assert_eq!(flooded.finish(), list((50..60).chain([1])));
    assert_eq!([1, 3, 5, 9, 63].map(limit), [131_072, 131_072, 131_072, 65_536, 8_456]);
}

#[test]
fn an_incomplete_connection_is_refused() {
    assert_eq!(Connections::from_bytes([(VIPS[0].parse().unwrap(), &[0; 21][..])]), None);
}

proptest! {
    #[test]
    fn a_copy_follows_the_list(steps in prop::collection::vec(prop::collection::btree_set(1..40_u16, 0..30), 1..6)) {
        let (mut copies, mut sent, mut last) = (Copies::default(), Connections::default(), BTreeSet::new());
        let through_bytes = |list: Connections| Connections::from_bytes(list.to_bytes()).unwrap();
        for (base, ports) in (0..).zip(steps) {
            let mut census = Census::new(&sent, 100);
            ports.iter().rev().for_each(|port| census.count(connection(*port)));
            let next = census.finish();
            let (opened, closed) = (through_bytes(next.without(&sent)), through_bytes(sent.without(&next)));
            prop_assert_eq!(opened.len(), ports.difference(&last).count());
            let update = Update { base: Some(base), version: base + 1, opened, closed };
            prop_assert!(copies.update(DEAD, update));
            (sent, last) = (next, ports);
        }
        let copied: BTreeSet<Connection> = taken(&mut copies, &state(4, Phase::Stable, |_| (None, ME))).iter().collect();
        prop_assert_eq!(copied, last.into_iter().map(connection).collect::<BTreeSet<_>>());
    }
}
