//! Runs seeds in the simulation.

use std::rc::Rc;
use std::time::Instant;

use farm_chaos::campaign::{campaign, explain};
use farm_chaos::coverage::Situation;
use farm_chaos::schedule::Schedule;
use farm_chaos::world::sim;

use crate::judge::Verdict;
use crate::shrink::shrink;

/// Runs `count` seeds from `first`, and explains the first one that fails with its shortest schedule.
pub fn run(first: u64, count: u64) -> Verdict {
    let began = Instant::now();
    let summary = campaign(first..first + count, Schedule::random);
    let (lived, took) = (summary.lived.as_millis() / 1_000, began.elapsed().as_secs());
    println!(
        "{count} seeds, {} faults, {lived} s simulated in {took} s\n{}",
        summary.faults, summary.coverage
    );
    if let Some((seed, _)) = summary.failed.first() {
        println!("{}", explain(&Rc::new(shortest(&Schedule::random(*seed)))));
    }
    for (seed, violation) in &summary.failed {
        println!("seed {seed}: {violation}\nRepeat: farm-chaos sim --seed {seed} --seeds 1");
    }
    let missing = summary.coverage.missing(&Situation::SIMULATED);
    missing.iter().for_each(|situation| println!("never reached: {situation:?}"));
    Verdict::of(!summary.failed.is_empty(), !missing.is_empty())
}

/// The fewest faults of `schedule` that violate the same property.
fn shortest(schedule: &Schedule) -> Schedule {
    let violated =
        |schedule| sim::run(&Rc::new(schedule), false).violation.map(|violation| violation.property);
    let property = violated(schedule.clone());
    let all = (0..schedule.faults.len()).collect();
    schedule.only(&shrink(all, |positions| violated(schedule.only(positions)) == property))
}
