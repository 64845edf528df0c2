//! Two running daemons never run the application of a standby module together, and each rule that is taken away breaks that.
//!
//! `cargo test -p farm-chaos model_standby -- --include-ignored --nocapture` prints the tables of docs/model.md.

use farm_chaos::model::standby::{Config, search};
use farm_core::planted::Bug;

fn holds(budget: u8, ticks: u64) {
    let found = search(&Config { budget, ticks, bug: None });
    println!("| {budget} | {ticks} | {} |", found.states);
    assert_eq!(found.broken, None);
    assert!(found.takeovers > 0, "void: the second server never runs the application");
}

#[test]
fn two_faults_or_decisions() {
    holds(2, 5);
}

#[test]
fn three_faults_or_decisions_at_one_moment() {
    holds(3, 0);
}

#[test]
#[ignore = "slow"]
fn three_faults_or_decisions() {
    holds(3, 5);
}

#[test]
fn every_rule_is_needed() {
    // The first one is a bug of the planner, which the tests of farm-core plant.
    for bug in &Bug::STANDBY[1..] {
        // A claim meets a held lock only if the choice goes there, back and there again.
        let (budget, ticks) = if *bug == Bug::ClaimOfHeldLock { (3, 0) } else { (2, 5) };
        let broken = search(&Config { budget, ticks, bug: Some(*bug) }).broken;
        println!("| `{bug:?}` | {} |", broken.unwrap_or_else(|| panic!("{bug:?} goes unnoticed")).len());
    }
}
