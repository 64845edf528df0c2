//! Runs one real farm after another, each with its own seed, and sums up the results.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use farm_chaos::coverage::{Coverage, Situation};
use serde_json::json;

use crate::judge::{Judgement, Verdict, judge};
use crate::real;
use crate::real::plan::Plan;
use crate::real::stage::Stage;
use crate::report::{self, Figures};
use crate::shrink::shrink;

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

/// Plays the plans in turn, and starts no further one after `limit`.
pub fn run(plans: impl Iterator<Item = Plan>, limit: Duration, folder: &Path) -> Result<Verdict> {
    let (began, mut totals) = (Instant::now(), Totals::default());
    for plan in plans.take_while(|_| began.elapsed() < limit) {
        let seed = plan.schedule.seed;
        let round = Round::play(&plan, &folder.join(format!("seed-{seed}")));
        println!("seed {seed} {}", round.summary());
        if round.judgement.verdict() != Verdict::Passed {
            println!("  Repeat: {}", plan.command());
        }
        totals.add(&plan, &round);
        // After every farm, so that an interrupted run leaves its result.
        fs::write(folder.join("result.json"), format!("{:#}\n", totals.json()))?;
    }
    println!("{}\n{}", totals.figures, totals.coverage);
    totals.missing().iter().for_each(|situation| println!("never reached: {situation:?}"));
    println!("Reports: {}/seed-*/index.html", folder.display());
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

#[derive(Default)]
struct Totals {
    figures: Figures,
    coverage: Coverage,
    verdicts: Vec<Verdict>,
    /// Whether the farms had two versions, and therefore no clients of the API.
    mixed: bool,
    rounds: Vec<serde_json::Value>,
}

impl Totals {
    fn add(&mut self, plan: &Plan, Round { judgement, figures }: &Round) {
        self.mixed = plan.released.is_some();
        self.figures += figures;
        self.coverage += &judgement.coverage;
        self.verdicts.push(judgement.verdict());
        self.rounds.push(json!({
            "seed": plan.schedule.seed,
            "command": plan.command(),
            "verdict": judgement.verdict(),
            "violations": judgement.violations.len(),
            "first_violation": judgement.violations.first().map(ToString::to_string),
            "doubts": judgement.doubts,
            "figures": figures,
        }));
    }

    fn missing(&self) -> Vec<Situation> {
        let of_api = [Situation::ChangedDuringFault, Situation::ChangeConflicted, Situation::OutcomeUnknown];
        let mut missing = self.coverage.missing(&Situation::REAL);
        missing.retain(|situation| !(self.mixed && of_api.contains(situation)));
        missing
    }

    fn verdict(&self) -> Verdict {
        self.verdicts.iter().copied().fold(Verdict::of(false, !self.missing().is_empty()), Verdict::max)
    }

    fn json(&self) -> serde_json::Value {
        let counts = Situation::REAL.map(|s| (format!("{s:?}"), json!(self.coverage.count(s))));
        let coverage = serde_json::Map::from_iter(counts);
        json!({ "verdict": self.verdict(), "figures": self.figures, "coverage": coverage, "farms": self.rounds })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_passes_only_if_it_reached_every_situation() {
        let mut totals = Totals { verdicts: vec![Verdict::Passed], ..Totals::default() };
        for situation in Situation::REAL {
            assert_eq!(totals.verdict(), Verdict::Unknown);
            totals.coverage.met(situation);
        }
        assert_eq!(totals.verdict(), Verdict::Passed);
        totals.verdicts.extend([Verdict::Failed, Verdict::Unknown]);
        assert_eq!(totals.verdict(), Verdict::Failed);
    }
}
