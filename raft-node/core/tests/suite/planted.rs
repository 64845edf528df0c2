//! Each planted bug breaks a promise in a short scenario that holds without it.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use farm_core::id::NodeId;
use farm_core::lease::Timing;
use farm_core::model::Profile;
use farm_core::planted::{Bug, plant};
use farm_core::tiebreak::decide::{Act, Decider, Kind, Phase, Rules};
use farm_core::time::{BootTime, Span};

use crate::world::World;

/// Plays `scenario` without and with `bug`: only the second may end with two acceptors.
fn breaks(bug: Bug, scenario: impl Fn(&mut World)) {
    let play = |planted: Option<Bug>| {
        let mut world = World::new(3, 12);
        world.service_add();
        world.run(2_000);
        plant(planted);
        let outcome = catch_unwind(AssertUnwindSafe(|| scenario(&mut world)));
        plant(None);
        outcome
    };
    assert!(play(None).is_ok(), "the scenario breaks without {bug:?}");
    let said = play(Some(bug)).expect_err("the bug goes unnoticed");
    let said = said.downcast_ref::<String>().expect("an assertion with a message");
    assert!(said.contains("is accepted by"), "{said}");
}

fn cut(world: &mut World, node: u64, cut: bool) {
    world.servers.get_mut(&NodeId(node)).unwrap().cut = cut;
}

#[test]
fn activate_without_waiting() {
    breaks(Bug::ActivateWithoutWaiting, |world| {
        cut(world, 3, true);
        world.run(500);
    });
}

/// Silent until it is fenced, then back on the lease network while the log does not reach it yet.
fn returns_before_the_log(world: &mut World) {
    world.servers.get_mut(&NodeId(3)).unwrap().deaf = true;
    cut(world, 3, true);
    world.run(85);
    cut(world, 3, false);
    world.run(500);
}

#[test]
fn check_apart_from_stamp() {
    breaks(Bug::CheckApartFromStamp, returns_before_the_log);
}

#[test]
fn no_grant_reset() {
    breaks(Bug::NoGrantReset, |world| {
        world.run_to_grant(NodeId(3));
        cut(world, 3, true);
        world.restart(NodeId(2));
        world.run(3);
        assert!(world.elect(NodeId(2)));
        world.restart(NodeId(1));
        world.run(500);
    });
}

/// A node is isolated at the start of a planned restart. Then all electors that granted its longer lease forget it.
fn granters_lose_their_memory(world: &mut World) {
    world.run(100);
    cut(world, 3, true);
    world.restart(NodeId(2));
    world.run(3);
    assert!(world.elect(NodeId(2)));
    world.restart(NodeId(1));
    world.run(300);
    world.end_restart(NodeId(3));
    world.run(2_000);
}

#[test]
fn restart_forgotten() {
    breaks(Bug::RestartForgotten, |world| {
        world.begin_restart(NodeId(3));
        granters_lose_their_memory(world);
    });
}

#[test]
fn refused_restart() {
    breaks(Bug::RefusedRestart, |world| {
        world.begin_restart(NodeId(3));
        world.run(100);
        world.begin_restart(NodeId(3));
        granters_lose_their_memory(world);
    });
}

#[test]
fn wait_equals_lease_and_a_late_stamp() {
    // Clocks run at the same rate here, so that W = L alone is not noticed; this pins where the margin is used.
    plant(Some(Bug::WaitEqualsLease));
    let lease = farm_core::time::Span::millis(100);
    let wait = farm_core::lease::timing::wait(lease);
    plant(None);
    assert_eq!(wait, lease);
    assert!(farm_core::lease::timing::wait(lease) > lease);
}

/// Whether a node wins whose peer takes the lock 150 ms after it, which is soon enough for the peer to win too. What the
/// router has answered by then comes late, one answer in each gap.
fn wins_by_late_answers() -> bool {
    let ms = |ms: u64| BootTime(0) + Span::millis(ms);
    let rules = Rules::of(&Timing::of(Profile::Standard));
    let begin = rules.quiet.as_millis();
    let mut decider = Decider::new(rules, Kind::Exclusive, 1, false);
    decider.answered(ms(0));
    let (mut under_way, mut due) = (VecDeque::new(), begin);
    for now in begin.. {
        if now >= due
            && let Some(sent) = under_way.pop_front()
        {
            decider.pong(0, ms(sent), ms(now));
            due = now + rules.gap.as_millis() - 1;
        }
        let acts = decider.tick(ms(now), true);
        if acts.contains(&Act::Record) {
            return true;
        }
        if matches!(decider.phase(), Phase::Spent { .. }) {
            return false;
        }
        under_way.extend((!acts.is_empty() && now < begin + 150).then_some(now));
    }
    unreachable!("a contest ends")
}

#[test]
fn possession_by_receipt() {
    assert!(!wins_by_late_answers());
    plant(Some(Bug::PossessionByReceipt));
    let wins = wins_by_late_answers();
    plant(None);
    assert!(wins, "the bug goes unnoticed");
}
