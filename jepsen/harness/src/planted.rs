//! Plants each bug in turn, and prints as a Markdown table how long it took to catch it.

use std::path::Path;
use std::time::Instant;

use farm_chaos::campaign::hunt;
use farm_chaos::nemesis::directed;
use farm_core::planted::Bug;

use crate::campaign::Round;
use crate::judge::Verdict;
use crate::real::defect::Defect;

/// Seeds within which the simulation must catch a bug.
const SEEDS: u64 = 40;

/// Fails if a bug is not caught.
pub fn run(folder: &Path) -> Verdict {
    println!("| bug | planted in | violates | caught after |\n|---|---|---|---|");
    let simulated = Bug::ALL.into_iter().map(hunt_simulated);
    let real = Defect::ALL.into_iter().map(|defect| hunt_real(defect, folder));
    simulated.chain(real).fold(Verdict::Passed, Verdict::max)
}

fn hunt_simulated(bug: Bug) -> Verdict {
    let began = Instant::now();
    let Some((seed, violation)) = hunt(bug, 0..SEEDS, |seed| directed::schedule(bug, seed)) else {
        println!("| `{bug:?}` | simulation | | **not caught** |");
        return Verdict::Failed;
    };
    let ms = began.elapsed().as_millis().max(1);
    println!("| `{bug:?}` | simulation | {:?} | {ms} ms, seed {seed} |", violation.property);
    Verdict::Passed
}

fn hunt_real(defect: Defect, folder: &Path) -> Verdict {
    let began = Instant::now();
    let round = Round::play(&defect.plan(), &folder.join(format!("{defect:?}")));
    if !round.judgement.violations.iter().any(|violation| defect.is_shown_by(violation)) {
        println!("| `{defect:?}` | real farm | | **not caught** |\n{}", round.summary());
        return Verdict::of(round.judgement.doubts.is_empty(), true);
    }
    println!("| `{defect:?}` | real farm | {:?} | {} s |", defect.breaks(), began.elapsed().as_secs());
    Verdict::Passed
}
