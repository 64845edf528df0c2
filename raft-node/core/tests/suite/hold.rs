//! The hold time: when the connections of a failed server are given up.

use farm_core::apply::LEVEL;
use farm_core::command::{Body, Command};
use farm_core::controller::{Controller, Effect, Input, Observed};
use farm_core::id::{EntryId, FeatureLevel, Incarnation, Leadership, NodeId};
use farm_core::lease::{Heard, Timing};
use farm_core::limits;
use farm_core::model::{Phase, Profile, Readiness};
use farm_core::restart::RESTART_LEASE;
use farm_core::state::ClusterState;
use farm_core::time::{BootTime, Span};

use crate::world::{Server, World, code};

const LEADER: NodeId = NodeId(1);
const VICTIM: NodeId = NodeId(3);

/// Three servers share a module. The connections of the victim never end.
fn serving(hold: Option<u64>) -> World {
    let mut world = World::new(3, 12);
    world.propose(Body::FinalizeLevel(LEVEL));
    world.module_apply_with(hold.map(Span::millis));
    (1..=3).for_each(|node| world.readiness(NodeId(node), Readiness::Open));
    world.run(2_000);
    assert_eq!(world.accepting().get(&VICTIM), Some(&4), "{}", world.tail());
    victim(&mut world).busy = true;
    world
}

/// The same, and the victim has lost its buckets by a planned change.
fn draining(hold: Option<u64>) -> World {
    let mut world = serving(hold);
    world.weight(VICTIM, 0);
    world.run(5_000);
    assert!(is_held(&world), "{}", world.tail());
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

/// After how many ms a new leader proposes Settle. It heard the victim last `unheard` ms before it began. `hears` says in
/// which ms it hears the third node, and `runs` in which it takes a step.
fn settles_after(
    state: &ClusterState,
    unheard: u64,
    hears: impl Fn(u64) -> bool,
    runs: impl Fn(u64) -> bool,
) -> Option<u64> {
    let start = BootTime(0) + Span::seconds(100);
    let (applied, lease) = (state.epoch, Timing::of(state.profile).lease);
    let heard = |at: BootTime| Heard { at, applied, incarnation: Incarnation([1; 16]), leased: true, lease };
    let voters = state.nodes.keys().copied().collect();
    let mut observed = Observed { voters, ..Observed::default() };
    observed.heard.extend(state.nodes.keys().map(|id| (*id, heard(start - Span::millis(unheard)))));
    let leadership = Leadership { term: 2, leader: LEADER };
    let mut controller = Controller::new(LEADER, leadership, start).having_listened_since(BootTime(0));
    (0..8_000_u64).filter(|ms| runs(*ms)).find(|ms| {
        let now = start + Span::millis(*ms);
        observed.heard.insert(LEADER, heard(now));
        observed.heard.extend(hears(*ms).then(|| (NodeId(2), heard(now))));
        let effects = controller.step(now, state, &observed, Input::Tick);
        effects.iter().any(|effect| matches!(effect, Effect::Propose(c) if matches!(c.body, Body::Settle(_))))
    })
}

#[test]
fn a_command_sets_the_hold() {
    let mut state = draining(None).state();
    let module = state.modules.keys().next().unwrap().clone();
    let mut set = |hold: Span| {
        let command = Command::any(Body::HoldSet { module: module.clone(), hold });
        assert_eq!(command.level, FeatureLevel(5));
        state.apply(&command, EntryId { index: 100_000, ..EntryId::default() }).unwrap().result.map_err(code)
    };
    assert!(set(Span::seconds(5)).is_ok());
    assert_eq!(set(limits::DRAIN + Span::seconds(1)).err(), Some("hold_too_long"));
    assert_eq!(settles_after(&state, 1_025, |_| true, |_| true), Some(4_000));
}

#[test]
fn a_new_leader_continues_the_hold() {
    assert_eq!(settles_after(&draining(None).state(), 1_025, |_| true, |_| true), Some(2_000));
}

#[test]
fn short_pauses_of_the_leader_do_not_prolong_the_hold_with_the_profile_instant() {
    let state = ClusterState { profile: Profile::Instant, ..draining(None).state() };
    assert_eq!(settles_after(&state, 1_005, |_| true, |ms| !(100..120).contains(&(ms % 500))), Some(2_000));
}

#[test]
fn a_faster_profile_is_no_failure_of_the_nodes_that_have_not_applied_it_yet() {
    let mut world = serving(Some(0));
    world.journal.clear();
    for profile in [Profile::Instant, Profile::Fast] {
        // The nodes of this world keep the renewals of the profile `fast`.
        world.propose(Body::ProfileSet(profile));
        world.run(60);
    }
    assert_eq!(world.journal.len(), 2, "{}", world.tail());
}

#[test]
fn an_earlier_profile_with_longer_leases_does_not_prolong_the_hold() {
    let state =
        ClusterState { lease_bound: Timing::of(Profile::Virtual).lease, ..draining(Some(500)).state() };
    assert_eq!(settles_after(&state, 125, |_| true, |_| true), Some(400));
}

#[test]
fn a_drain_outlasts_the_last_lease_of_a_slower_profile() {
    let mut world = draining(Some(0));
    for profile in [Profile::Virtual, Profile::Fast] {
        world.propose(Body::ProfileSet(profile));
        world.run(60);
    }
    victim(&mut world).cut = true;
    world.run(Timing::of(Profile::Virtual).lease.as_millis());
    assert!(is_held(&world), "{}", world.tail());
    world.run(2_000);
    assert!(!is_held(&world), "{}", world.tail());
}

#[test]
fn a_hold_that_ended_without_a_quorum_begins_again() {
    let state = draining(None).state();
    assert_eq!(settles_after(&state, 10_000, |_| true, |_| true), Some(3_000));
    assert_eq!(settles_after(&state, 1_025, |ms| ms > 4_000, |_| true), Some(7_000));
}

#[test]
fn a_drain_survives_a_short_isolation_of_the_leader() {
    let mut world = draining(Some(0));
    world.servers.get_mut(&LEADER).unwrap().cut = true;
    world.run(150);
    world.servers.get_mut(&LEADER).unwrap().cut = false;
    world.run(1_000);
    assert!(is_held(&world), "{}", world.tail());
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
fn the_hold_of_a_late_restart_counts_from_the_end_of_its_lease() {
    let mut world = serving(None);
    world.begin_restart(VICTIM);
    world.run(500);
    victim(&mut world).runs = false;
    world.run(RESTART_LEASE.as_millis() + 2_900);
    assert!(is_held(&world), "{}", world.tail());
    world.run(200);
    assert!(!is_held(&world), "{}", world.tail());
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
    let mut world = draining(Some(0));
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
