//! The hold time: when the connections of a failed server are given up.

use farm_core::id::NodeId;
use farm_core::model::{Phase, Readiness};
use farm_core::time::Span;

use crate::world::{Server, World};

const VICTIM: NodeId = NodeId(3);

/// Three servers share a module. The connections of the victim never end.
fn serving(hold: Option<u64>) -> World {
    let mut world = World::new(3, 12);
    world.module_apply_with(hold.map(Span::millis));
    (1..=3).for_each(|node| world.readiness(NodeId(node), Readiness::Open));
    world.run(2_000);
    assert_eq!(world.accepting().get(&VICTIM), Some(&4), "{}", world.tail());
    victim(&mut world).busy = true;
    world
}

fn victim(world: &mut World) -> &mut Server {
    world.servers.get_mut(&VICTIM).unwrap()
}

/// Whether packets of its connections still go to the victim, although it has lost its buckets.
fn is_held(world: &World) -> bool {
    let state = world.state();
    let mut buckets = state.modules.values().flat_map(|module| &module.assignment);
    buckets.any(|bucket| bucket.previous == Some(VICTIM) && bucket.phase == Phase::Activate)
}

#[test]
fn the_hold_counts_from_the_failure() {
    for (hold, ms) in [(None, 3_000), (Some(1_000), 1_000), (Some(8_000), 8_000)] {
        let mut world = serving(hold);
        victim(&mut world).cut = true;
        world.run(ms - 10);
        assert!(is_held(&world), "{hold:?}\n{}", world.tail());
        world.run(70);
        assert!(!is_held(&world), "{hold:?}\n{}", world.tail());
    }
}

#[test]
fn a_hold_of_zero_ends_with_the_takeover() {
    let mut world = serving(Some(0));
    victim(&mut world).cut = true;
    world.run(250);
    assert_eq!(world.accepting().values().sum::<usize>(), 12);
    assert!(!is_held(&world), "{}", world.tail());
}

#[test]
fn a_drain_survives_a_hold_of_zero() {
    let mut world = serving(Some(0));
    world.weight(VICTIM, 0);
    world.run(5_000);
    assert!(is_held(&world), "{}", world.tail());
    victim(&mut world).cut = true;
    world.run(250);
    assert!(!is_held(&world), "a failure ends it\n{}", world.tail());
}

#[test]
fn a_server_that_returns_within_the_hold_keeps_its_connections() {
    let mut world = serving(None);
    victim(&mut world).runs = false;
    world.run(2_950);
    victim(&mut world).runs = true;
    for _ in 0..50 {
        world.run(100);
        assert!(is_held(&world), "{}", world.tail());
    }
}

#[test]
fn a_server_without_a_lease_has_failed_although_it_responds() {
    let mut world = serving(Some(1_000));
    victim(&mut world).ungranted = true;
    world.run(900);
    assert!(is_held(&world), "{}", world.tail());
    world.run(500);
    assert!(!is_held(&world), "{}", world.tail());
}
