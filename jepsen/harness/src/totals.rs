//! The result of a run on real farms: its file `result.json`, from which an interrupted run continues.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_chaos::coverage::Situation;
use farm_lab::shell;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::judge::{Judgement, Verdict};
use crate::real::plan::Plan;
use crate::report::Figures;

const FILE: &str = "result.json";

#[derive(Serialize, Deserialize)]
pub struct Totals {
    /// The SHA-256 of the programs that ran.
    programs: Vec<String>,
    pub next_seed: u64,
    pub elapsed: Duration,
    worst_farm: Verdict,
    pub figures: Figures,
    /// How often each required situation was reached.
    pub coverage: BTreeMap<String, u64>,
    farms: Vec<Value>,
}

impl Totals {
    /// A run of `programs` that has no farm yet.
    pub fn new(first_seed: u64, programs: &[PathBuf], required: &[Situation]) -> Result<Self> {
        let sums = shell::run(Command::new("sha256sum").args(programs))?;
        Ok(Self {
            programs: sums.lines().filter_map(|line| line.split(' ').next()).map(String::from).collect(),
            next_seed: first_seed,
            elapsed: Duration::ZERO,
            worst_farm: Verdict::Passed,
            figures: Figures::default(),
            coverage: required.iter().map(|situation| (format!("{situation:?}"), 0)).collect(),
            farms: Vec::new(),
        })
    }

    /// The run that was saved in `folder`, if it had the same programs as this one.
    pub fn resume(&self, folder: &Path) -> Result<Self> {
        let path = folder.join(FILE);
        let read = || -> Result<Self> { Ok(serde_json::from_slice(&fs::read(&path)?)?) };
        let saved = read().with_context(|| format!("cannot resume from {}", path.display()))?;
        ensure!(saved.programs == self.programs, "{} is from another build: start a new run", path.display());
        Ok(saved)
    }

    pub fn add(&mut self, plan: &Plan, judgement: &Judgement, figures: &Figures) {
        self.next_seed = plan.schedule.seed.wrapping_add(1);
        self.worst_farm = self.worst_farm.max(judgement.verdict());
        self.figures += figures;
        for situation in Situation::REAL {
            let count = judgement.coverage.count(situation);
            self.coverage.entry(format!("{situation:?}")).and_modify(|sum| *sum += count);
        }
        self.farms.push(json!({
            "seed": plan.schedule.seed,
            "layout": plan.layout.to_string(),
            "command": plan.command(),
            "verdict": judgement.verdict(),
            "violations": judgement.violations.len(),
            "first_violation": judgement.violations.first().map(ToString::to_string),
            "doubts": judgement.doubts,
            "figures": figures,
        }));
    }

    pub fn verdict(&self) -> Verdict {
        self.worst_farm.max(Verdict::of(false, self.coverage.values().any(|count| *count == 0)))
    }

    pub fn save(&self, folder: &Path) -> Result<()> {
        let (mut result, path) = (serde_json::to_value(self)?, folder.join(FILE));
        result["verdict"] = json!(self.verdict());
        fs::write(path.with_extension("new"), format!("{result:#}\n"))?;
        Ok(fs::rename(path.with_extension("new"), path)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_passes_only_if_it_reached_every_situation() -> Result<()> {
        let mut totals = Totals::new(0, &["/dev/null".into()], &Situation::REAL)?;
        for situation in Situation::REAL {
            assert_eq!(totals.verdict(), Verdict::Unknown);
            let mut judgement = Judgement::default();
            judgement.coverage.met(situation);
            totals.add(&Plan::random(0, None), &judgement, &Figures::default());
        }
        assert_eq!(totals.verdict(), Verdict::Passed);
        Ok(())
    }

    #[test]
    fn a_resumed_run_keeps_its_worst_verdict_and_needs_the_same_build() -> Result<()> {
        let folder = tempfile::tempdir()?;
        let of_build = |content: &str| {
            fs::write(folder.path().join("farmd"), content)?;
            Totals::new(0, &[folder.path().join("farmd")], &[])
        };
        let mut totals = of_build("one")?;
        let doubtful = Judgement { doubts: vec!["the taps lost frames".into()], ..Judgement::default() };
        totals.add(&Plan::random(7, None), &doubtful, &Figures::default());
        totals.save(folder.path())?;
        let mut resumed = of_build("one")?.resume(folder.path())?;
        assert_eq!(resumed.next_seed, 8);
        resumed.add(&Plan::random(8, None), &Judgement::default(), &Figures::default());
        assert_eq!(resumed.verdict(), Verdict::Unknown);
        assert!(of_build("two")?.resume(folder.path()).is_err());
        Ok(())
    }
}
