//! Judges the [`History`] of a real farm. The judges are pure functions of what clients and the packet observer saw.

mod changes;
mod connections;
mod datagrams;
mod packets;
mod standby;

use std::fmt;
use std::process::ExitCode;

use farm_chaos::coverage::{Coverage, Situation};
use farm_chaos::invariant::{Property, Violation};
use farm_chaos::nemesis::{Fault, Procedure, RealFault};
use farm_chaos::world::sim::clock::RealTime;
use farm_lab::witness::BootTime;
use serde::{Deserialize, Serialize};

use crate::real::history::History;

/// The result of a run, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Passed,
    /// No violation was seen, but the run proves too little.
    Unknown,
    Failed,
}

impl Verdict {
    pub fn of(violated: bool, doubtful: bool) -> Self {
        match (violated, doubtful) {
            (true, _) => Self::Failed,
            (false, true) => Self::Unknown,
            (false, false) => Self::Passed,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl From<Verdict> for ExitCode {
    fn from(verdict: Verdict) -> Self {
        Self::from(match verdict {
            Verdict::Passed => 0,
            Verdict::Failed => 1,
            Verdict::Unknown => 2,
        })
    }
}

/// What the judges found.
#[derive(Debug, Default)]
pub struct Judgement {
    /// In order of time, which counts from the beginning of the history.
    pub violations: Vec<Violation>,
    /// Why the history proves too little.
    pub doubts: Vec<String>,
    pub coverage: Coverage,
}

impl Judgement {
    pub fn verdict(&self) -> Verdict {
        Verdict::of(!self.violations.is_empty(), !self.doubts.is_empty())
    }

    fn violated(&mut self, history: &History, property: Property, at: BootTime, fact: String) {
        let at = RealTime(at.since(history.period.from).as_nanos() as u64);
        self.violations.push(Violation { property, at, fact });
    }

    fn cover(&mut self, situation: Situation, times: usize) {
        (0..times).for_each(|_| self.coverage.met(situation));
    }
}

pub fn judge(history: &History) -> Judgement {
    let mut judgement = Judgement::default();
    packets::judge(history, &mut judgement);
    connections::judge(history, &mut judgement);
    datagrams::judge(history, &mut judgement);
    changes::judge(history, &mut judgement);
    standby::judge(history, &mut judgement);
    for why in history.stuck.iter().chain(&history.panics) {
        judgement.violated(history, Property::Live, history.period.until, why.clone());
    }
    judgement.doubts.extend(history.interrupted.clone());
    let reboots = history.faults().filter(|injected| matches!(injected.fault, Fault::Reboot(..)));
    judgement.cover(Situation::Rebooted, reboots.count());
    let switches =
        |fault: &Fault| matches!(fault, Fault::Real(_, RealFault::Operate(Procedure::SwitchVersion)));
    judgement.cover(Situation::SwitchedVersion, history.faults().filter(|f| switches(&f.fault)).count());
    judgement.violations.sort_by_key(|violation| violation.at);
    judgement
}
