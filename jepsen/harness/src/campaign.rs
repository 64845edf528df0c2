//! Runs one real farm after another, each with its own seed.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use farm_chaos::coverage::Situation;
use farm_lab::binaries;

use crate::judge::{Judgement, Verdict, judge};
use crate::real;
use crate::real::plan::Plan;
use crate::real::stage::Stage;
use crate::report::{self, Figures};
use crate::shrink::shrink;
use crate::totals::Totals;

/// The result of one farm.
pub struct Round {
    pub judgement: Judgement,
    pub figures: Figures,
}

impl Round {
    /// Runs and judges `plan`, and writes its report into `folder`. A failure of the harness becomes a doubt.
    pub fn play(plan: &Plan, folder: &Path) -> Self {
        Self::try_play(plan, folder).unwrap_or_else(|error| Self {
            judgement: Judgement { doubts: vec![format!("{error:#}")], ..Judgement::default() },
            figures: Figures::default(),
        })
    }

    fn try_play(plan: &Plan, folder: &Path) -> Result<Self> {
        fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
        fs::write(folder.join("schedule.txt"), plan.to_string())?;
        let stage = Stage::build(plan).context("building the lab")?;
        let history = real::run(&stage, plan);
        report::save_logs(&stage.farm, folder)?;
        drop(stage);
        let history = history?;
        let round = Self { judgement: judge(&history), figures: Figures::of(&history) };
        report::write(plan, &history, &round, folder)?;
        Ok(round)
    }

    /// The verdict with its first reason.
    pub fn summary(&self) -> String {
        let Judgement { violations, doubts, .. } = &self.judgement;
        let reason = violations.first().map(ToString::to_string).or_else(|| doubts.first().cloned());
        let reason = reason.map(|reason| format!("\n  {reason}")).unwrap_or_default();
        format!("{}: {}{reason}", self.judgement.verdict(), self.figures)
    }
}

/// The totals before the first farm.
pub fn begin(first_seed: u64, released: Option<&Path>) -> Result<Totals> {
    let mut programs = vec![std::env::current_exe()?, binaries::find("farmd")?, binaries::find("farmctl")?];
    programs.extend(released.map(PathBuf::from));
    let mut required = Situation::REAL.to_vec();
    required.retain(|situation| released.is_some() || *situation != Situation::SwitchedVersion);
    Totals::new(first_seed, &programs, &required)
}

/// Plays the next seeds in turn, and starts no further one when all farms together have taken `limit`.
pub fn run(mut totals: Totals, released: Option<&Path>, limit: Duration, folder: &Path) -> Result<Verdict> {
    println!("Reports: {}/seed-*/index.html", folder.display());
    while totals.elapsed < limit {
        let (seed, began) = (totals.next_seed, Instant::now());
        let plan = Plan::random(seed, released);
        let round = Round::play(&plan, &folder.join(format!("seed-{seed}")));
        println!("seed {seed} ({}) {}", plan.layout, round.summary());
        if round.judgement.verdict() != Verdict::Passed {
            println!("  Repeat: {}", plan.command());
        }
        totals.add(&plan, &round.judgement, &round.figures);
        totals.elapsed += began.elapsed();
        totals.save(folder)?;
    }
    println!("{}", totals.figures);
    for (situation, count) in &totals.coverage {
        println!("{count:>12}  {situation}{}", if *count == 0 { ": never reached" } else { "" });
    }
    Ok(totals.verdict())
}

/// Plays one plan. A single farm is not expected to reach every situation.
pub fn repeat(plan: &Plan, folder: &Path) -> Verdict {
    let round = Round::play(plan, folder);
    println!("{plan}{}\nReport: {}/index.html", round.summary(), folder.display());
    round.judgement.verdict()
}

/// Looks for the fewest faults of `plan` that still fail. The report of each attempt is kept in `folder`.
pub fn shorten(plan: &Plan, folder: &Path) -> Verdict {
    let mut attempts = 0;
    let mut violated = |positions: &[usize]| {
        attempts += 1;
        let round = Round::play(&plan.only(positions), &folder.join(format!("attempt-{attempts}")));
        println!("attempt {attempts} with {positions:?} {}", round.summary());
        round.judgement.violations.first().map(|violation| violation.property)
    };
    let Some(property) = violated(&plan.positions()) else { return Verdict::Unknown };
    let shortest = plan.only(&shrink(plan.positions(), |positions| violated(positions) == Some(property)));
    println!("{shortest}Repeat: {}", shortest.command());
    Verdict::Failed
}
