//! A mirror loses no acknowledged write and always recovers, and each rule that is taken away breaks that.
//!
//! `cargo test -p farm-chaos model_mirror -- --include-ignored --nocapture` prints the tables of docs/model.md. `FARM_MODEL_FAULTS` sets another
//! number of faults.

use farm_chaos::model::mirror::Engine::{Drbd, Md};
use farm_chaos::model::mirror::Fault::{
    Cut, DaemonCrash, DiskFailure, Force, ForgetFailure, Lag, NewDisk, NoQuorum, PowerLoss, Recover,
    RestartLimit, Restore, Stop, Suspicion, Swap, Timeout,
};
use farm_chaos::model::mirror::{Config, Engine, Fault, search};
use farm_core::planted::Bug;

const ALL: &[Fault] = &[
    Cut,
    PowerLoss,
    DaemonCrash,
    Lag,
    NoQuorum,
    Timeout,
    Suspicion,
    Swap,
    Stop,
    RestartLimit,
    DiskFailure,
    NewDisk,
    Recover,
    Restore,
    Force,
];

#[track_caller]
fn holds(first_start: bool, faults: &'static [Fault], budget: u8) {
    let budget = std::env::var("FARM_MODEL_FAULTS").map_or(budget, |text| text.parse().expect("a number"));
    for engine in [Drbd, Md] {
        let found = search(&Config { engine, first_start, faults, budget, bug: None });
        println!("| {engine:?} | {budget} | {} |", found.states);
        if let Some((broken, story)) = found.broken {
            panic!("{engine:?}: {broken:?}\n{}", story.join("\n"));
        }
    }
}

#[test]
fn any_fault_from_the_first_start_on() {
    holds(true, ALL, 1);
}

#[test]
fn two_crashes_or_late_entries() {
    holds(false, &[Cut, PowerLoss, DaemonCrash, Timeout, Suspicion, Swap], 2);
}

#[test]
#[ignore = "slow"]
fn any_two_faults() {
    holds(false, ALL, 2);
}

#[test]
fn crashes_and_late_entries() {
    holds(false, &[Cut, PowerLoss, DaemonCrash, Timeout, Suspicion, Swap], 3);
}

#[test]
fn stale_records() {
    holds(false, &[Cut, Lag, Timeout, Suspicion], 3);
}

#[test]
#[ignore = "slow"]
fn a_forgotten_disk_failure() {
    holds(false, &[DiskFailure, ForgetFailure, Recover], 3);
    holds(false, &[DiskFailure, ForgetFailure, Lag, Timeout], 3);
}

#[test]
fn lost_logs() {
    holds(false, &[PowerLoss, Restore, Force], 3);
}

/// Each bug, with an engine and faults that show it.
const PLANTED: [(Bug, Engine, &[Fault], u8); 24] = [
    (Bug::GoOnUnasked, Drbd, &[Cut], 1),
    (Bug::VoidIsYes, Drbd, &[Lag, Suspicion], 2),
    (Bug::ResumeBeforeDetach, Drbd, &[Suspicion], 1),
    (Bug::AnybodyTakesOver, Drbd, &[Suspicion], 1),
    (Bug::LookInsteadOfAsk, Drbd, &[Cut, Timeout], 3),
    (Bug::NoGeneration, Drbd, &[Cut, Timeout], 3),
    (Bug::ReadAfterAsking, Drbd, &[Cut, Timeout], 3),
    (Bug::KeepPermission, Drbd, &[Cut], 2),
    (Bug::AnybodyCopies, Drbd, &[PowerLoss, Timeout], 2),
    (Bug::FreshTooEarly, Drbd, &[Cut], 1),
    (Bug::PlainDisconnect, Drbd, &[Stop], 1),
    (Bug::NamesMembers, Drbd, &[DaemonCrash], 2),
    (Bug::NamesServers, Drbd, &[NewDisk], 1),
    (Bug::NoDoubt, Drbd, &[Recover], 1),
    (Bug::FrozenInDoubt, Drbd, &[Recover], 1),
    (Bug::KeepOverJoin, Drbd, &[DaemonCrash, Cut], 3),
    (Bug::NoActivityLog, Drbd, &[PowerLoss], 1),
    (Bug::OneBitmap, Md, &[PowerLoss], 1),
    (Bug::PromoteBeforeRefusing, Md, &[Suspicion], 1),
    (Bug::PromoteConnected, Md, &[Suspicion], 1),
    (Bug::AloneUnable, Md, &[DiskFailure], 1),
    (Bug::NoMark, Md, &[Recover, PowerLoss], 2),
    (Bug::TrustRepaired, Drbd, &[DiskFailure, ForgetFailure], 2),
    (Bug::CachedOnSecondary, Drbd, &[PowerLoss], 2),
];

#[test]
fn every_rule_is_needed() {
    assert_eq!(PLANTED.map(|(bug, ..)| bug), Bug::MIRROR);
    let is_missed = |&(bug, engine, faults, budget): &(Bug, Engine, &'static [Fault], u8)| {
        let config = Config { engine, first_start: false, faults, budget, bug: None };
        let sound = search(&config).broken.is_none();
        let broken = search(&Config { bug: Some(bug), ..config }).broken;
        if let Some((broken, story)) = &broken {
            println!("| `{bug:?}` | {engine:?} | {} | {broken:?} |", story.len());
        }
        !sound || broken.is_none()
    };
    let missed: Vec<_> = PLANTED.into_iter().filter(is_missed).collect();
    assert!(missed.is_empty(), "the search must pass without these bugs, and fail with them: {missed:?}");
}
