//! Lines that Farm itself writes into the application log of a module, with the label `farm:`, so that the log has the
//! reason of a failure; and the current step, for the status.

use farm_core::life::Step;
use farm_core::time::UnixTime;
use farm_telemetry::journal::now_ms;
use humantime::format_duration;

use super::{Kept, drain};
use crate::memory::Memory;
use crate::scripts::{LABEL, limit};

/// A step that takes longer, in ms, is written down once, because an operator may look for the reason by then.
const SLOW: u64 = 5_000;

impl Kept {
    /// Writes a line, of a bounded number each minute: what flaps must not push out what the application writes.
    pub(super) fn log(&mut self, text: &str) {
        if self.logged.allows(UnixTime(now_ms())) {
            self.stage().log_line(LABEL, text, &self.running.definition);
        }
    }

    /// What is being done, or waited for; empty where it is at rest.
    pub(super) fn doing(&self) -> String {
        let Some(step) = self.life.step() else { return String::new() };
        match step {
            Step::Run(run) => {
                let (key, limit) = limit(&run, &self.running.definition);
                let limit = format_duration(limit);
                format!("{} is running, and is killed after {limit} ({key})", run.script.name())
            }
            Step::Check => match self.supervision.awaited() {
                Some(what) => format!("waiting for {what}"),
                None => "its checks pass".into(),
            },
            Step::Close { drain: true } => {
                let limit = format_duration(drain(&self.newest.definition));
                format!("waiting for open connections to end, {limit} at most")
            }
            Step::Close { drain: false } => "other nodes take its clients over".into(),
            Step::Kill => "its processes are being killed".into(),
            Step::Pause => "it will be started again in a second".into(),
            Step::Open => "it is about to accept clients".into(),
            // The life does these by itself.
            Step::Gate | Step::Enter(_) => String::new(),
        }
    }

    /// Writes down a step that takes long; until when there is time for that.
    pub(super) fn log_slow(&mut self) -> Option<UnixTime> {
        let due = UnixTime(self.step_begun?.0 + SLOW);
        if self.life.step().is_some() && now_ms() < due.0 {
            return Some(due);
        }
        self.step_begun = None;
        if self.life.step().is_some() {
            let goal = if self.life.is_wanted() { "up" } else { "stopped" };
            self.log(&format!("not {goal} after {} s: {}", SLOW / 1000, self.doing()));
        }
        None
    }

    /// Writes down that it is given up, or how often it was helped.
    pub(super) fn log_failures(&mut self, now: &Memory) {
        if let Some(why) = now.failed.as_ref().filter(|_| self.remembered.failed.is_none()) {
            let (module, node) = (&self.keeper.name, &self.keeper.context.settings.name);
            let start = format!("farmctl module start {module} --node {node}");
            self.log(&format!("stopped on this node: {why}. To start it again: {start}"));
            return;
        }
        let max = self.newest.definition.maxloop;
        if now.loops > self.remembered.loops && now.loops <= max {
            self.log(&format!("automatic restart {} of {max}", now.loops));
        }
    }
}
