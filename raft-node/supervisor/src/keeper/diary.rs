//! Lines that Farm itself writes into the application log of a module, with the label `farm:`, so that the log has the
//! reason of a failure; and the current step, for the status.

use farm_core::life::{State, Step};
use farm_core::time::UnixTime;
use farm_core::{Fact, fact};
use farm_telemetry::journal::now_ms;
use humantime::format_duration;

use super::{ActiveKeeper, drain};
use crate::memory::Memory;
use crate::scripts::{LABEL, limit};

/// A step that takes longer than this, in ms, is logged once, because an operator may be looking for the reason by then.
const SLOW: u64 = 5_000;

impl ActiveKeeper {
    /// Writes a line. It is rate-limited, so that a flapping check does not push the application's own output out of the
    /// log.
    pub(super) fn log(&mut self, text: &str) {
        if self.log_limiter.allows(UnixTime(now_ms())) {
            self.runner().log_line(LABEL, text, &self.running.definition);
        }
    }

    /// Describes the current step; empty if there is none.
    pub(super) fn doing(&self) -> Fact {
        let Some(step) = self.life.step() else {
            if self.life.stands_by() && self.life.state() == State::STARTING {
                return fact!("step_choice", "waiting until the active server is chosen");
            }
            return self.view().map(|view| view.doing.clone()).unwrap_or_default();
        };
        if self.waits_for_thaw(step) {
            return fact!("step_frozen", "waiting for its volume, which is frozen");
        }
        if self.waits_for_packages(step) {
            return fact!("step_packages", "waiting for the upgrade of its packages");
        }
        match step {
            Step::Run(run) => {
                let (key, limit) = limit(&run, &self.running.definition);
                let limit = format_duration(limit);
                fact!(
                    "step_script",
                    "{script} is running, and is killed after {limit} ({key})",
                    script = run.script.name(),
                    limit,
                    key
                )
            }
            Step::Check => match self.supervision.awaited() {
                Some(what) => fact!("step_check", "waiting for {what}", what),
                None => fact!("step_checks_pass", "its checks pass"),
            },
            Step::Close { drain: true } => {
                let limit = format_duration(drain(&self.newest.definition));
                fact!("step_drain", "waiting for open connections to end, {limit} at most", limit)
            }
            Step::Close { drain: false } => fact!("step_close", "other nodes take its clients over"),
            Step::Kill | Step::KillRole => fact!("step_kill", "its processes are being killed"),
            Step::Pause => fact!("step_pause", "it will be started again in a second"),
            Step::Open => fact!("step_open", "it is about to accept clients"),
            // `Life` performs these steps internally.
            Step::Gate | Step::Enter(_) => Fact::default(),
        }
    }

    /// Logs the current step if it is slow. Returns when to check again, if it is not slow yet.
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

    /// Logs a new automatic restart, or that the module was stopped after a failure.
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
