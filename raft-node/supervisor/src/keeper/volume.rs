//! Keeps the volume of a mirror mounted without its application: because an operator wants to reach the data, or because the
//! application fails for a cause that both servers share. A failover would then only take the data away from the operator.

use std::time::SystemTime;

use farm_core::life::{By, Cause, Duty, Input, Request, Script};
use farm_core::mirror::{Failures, Ledger, MountFollower, Remarks, Side, Sight};
use farm_core::model::Readiness;
use farm_core::time::UnixTime;
use farm_core::{Fact, fact};
use farm_host::applog;
use farm_telemetry::journal::now_ms;

use super::{ActiveKeeper, event_text};
use crate::memory::Memory;
use crate::mirror::seat;

/// How many lines of the log are searched for the application's last one. Farm and the stop scripts write after it.
const LINES_SEARCHED: usize = 200;

/// Why the primary keeps its volume. It is all `false` for other kinds of modules.
#[derive(Default)]
pub(super) struct Holding {
    /// An operator has asked for the data without the application.
    pub mounted_only: bool,
    /// The volume is full, or has been since the application last got a new start.
    pub was_full: bool,
    /// An operator's last request was a stop.
    pub dismissed: bool,
    /// Whether the application has failed here, which the peer learns from the remarks.
    pub failures: Failures,
    mount: MountFollower,
    /// When the `start_prim` of the current run began.
    started: Option<SystemTime>,
    /// The last line that the application wrote before it failed.
    last_output: Option<String>,
}

impl Holding {
    /// A reboot may have removed the cause of a failure, so only a restart of the daemon keeps the mark.
    pub fn resumed(memory: &Memory, is_wanted: bool) -> Self {
        Self {
            mounted_only: memory.mounted_only && is_wanted,
            failures: Failures::resumed(memory.marked_failed && !memory.rebooted()),
            ..Self::default()
        }
    }

    /// Notes when a run begins, so that the output of an earlier one is not taken for the cause of a failure.
    pub fn on_script(&mut self, script: Script) {
        if matches!(script, Script::Prestart | Script::StartPrim | Script::StartSecond) {
            self.started = (script == Script::StartPrim).then(SystemTime::now);
        }
    }
}

/// The last of `lines` that `start_prim` or one of its children wrote at `since` or later.
fn last_output<'l>(lines: &'l [String], since: &str) -> Option<&'l str> {
    lines.iter().rev().find_map(|line| {
        let (time, rest) = line.split_once(' ')?;
        let text = rest.strip_prefix(Script::StartPrim.name())?.strip_prefix(": ")?.trim();
        (time >= since && !text.is_empty()).then_some(text)
    })
}

impl ActiveKeeper {
    /// Starts the module without its application, or ends that state with a stop.
    pub(super) fn mount(&mut self, mounted: bool) {
        self.ask_by_hand(if mounted { Request::Start } else { Request::Stop }, By::Hand);
        self.holding.mounted_only = mounted && self.mirror.is_some();
    }

    /// Carries out an operator's request.
    pub(super) fn ask_by_hand(&mut self, request: Request, by: By) {
        (self.shut, self.asked) = (false, true);
        self.holding.dismissed = request == Request::Stop;
        // A restart reaches only the primary, and the secondary would still not start the application.
        self.holding.mounted_only &= !matches!(request, Request::Start | Request::Stop);
        self.holding.failures.forget();
        // The request is newer than what the peer has reported so far.
        if let Some((ledger, side)) = self.ledger() {
            self.holding.mount.follow(ledger.remarks(side.peer()));
        }
        self.handle(Input::Ask(request, by));
    }

    /// Lets a secondary follow a mount of the primary.
    pub(super) fn follow_mount(&mut self) {
        if self.view().is_some_and(|view| view.duty == Some(Duty::Second))
            && let Some((ledger, side)) = self.ledger()
            && let Some(mounted) = self.holding.mount.follow(ledger.remarks(side.peer()))
        {
            self.holding.mounted_only = mounted;
        }
    }

    /// Notes a failure of the application, or that it works again. Returns when to check again.
    pub(super) fn follow_failures(&mut self) -> Option<UnixTime> {
        let sight = self.sight()?;
        let due = self.holding.failures.observe(sight, UnixTime(now_ms()));
        if !self.holding.failures.is_marked() {
            self.holding.last_output = None;
        }
        due
    }

    /// `None` unless the module is a mirror with a primary.
    fn sight(&self) -> Option<Sight> {
        let (cluster, name) = (&self.keeper.context.cluster, &self.keeper.name);
        let state = &cluster.snapshot().state;
        let module = state.modules.get(name)?;
        let primary = state.node_named(module.mirror.as_ref()?.primary()?)?;
        let is_primary = primary == cluster.me();
        let serves =
            if is_primary { self.life.is_open() } else { module.readiness(primary) == Readiness::Open };
        // A start that a restart of the daemon has interrupted says nothing about the application.
        let fails = self.life.is_stopping() && self.has_failed() && self.why.code != "not_up_at_start";
        Some(if is_primary && fails {
            Sight::Fails { at_limit: self.life.has_given_up() }
        } else if serves {
            Sight::Serves
        } else {
            Sight::Other
        })
    }

    pub(super) fn remarks(&self) -> Remarks {
        Remarks { failed: self.holding.failures.is_marked(), mounted_only: self.holding.mounted_only }
    }

    /// Whether this server is the primary, and the application is down after it has failed on both servers.
    pub(super) fn fails_on_both(&self) -> bool {
        !self.life.is_open()
            && self.ledger().is_some_and(|(ledger, side)| ledger.fails_on_both(side, &self.holding.failures))
    }

    /// Reads the application's last line. It is called after the kill, because the log is written by another process.
    pub(super) fn read_last_output(&mut self) {
        let Some(started) = self.holding.started.filter(|_| self.holding.failures.is_marked()) else {
            return;
        };
        // Without a log, the cause is shown alone.
        let (lines, _) = applog::tail(&self.keeper.home.log(), LINES_SEARCHED).unwrap_or_default();
        if let Some(line) = last_output(&lines, &humantime::format_rfc3339_millis(started).to_string()) {
            self.holding.last_output = Some(event_text(line));
        }
    }

    /// Adds that line to the cause of a failure on both servers.
    pub(super) fn with_last_output(&self, cause: Fact) -> Fact {
        let Some(line) = self.holding.last_output.as_deref().filter(|_| self.fails_on_both()) else {
            return cause;
        };
        Fact::sequence([cause, fact!("life_last_output", "its last output was: {line}", line)])
    }

    fn ledger(&self) -> Option<(Ledger, Side)> {
        let cluster = &self.keeper.context.cluster;
        let snapshot = cluster.snapshot();
        seat(&snapshot.state, cluster.me(), &self.keeper.name).map(|(mirror, side)| (mirror.ledger, side))
    }

    /// Starts an application that has reached its restart limit as soon as its volume has space again.
    pub(super) fn follow_space(&mut self) {
        if self.is_full() || !self.holding.was_full {
            self.holding.was_full = self.is_full();
            return;
        }
        if self.life.has_given_up() && !self.is_stopped() {
            return;
        }
        self.handle(Input::Alone);
        self.life.reset_loops();
        self.holding.was_full = false;
    }

    /// Whether the application has failed for a cause that the peer shares, so that this server must not hand over.
    pub(super) fn keeps_role(&self) -> bool {
        // A stop that a script or a rule has asked for is not retried.
        let retries = self.life.is_wanted() || self.life.has_given_up();
        self.has_failed() && (self.holding.was_full || (retries && self.fails_on_both()))
    }

    /// Names a full volume first, because the application's own message rarely does.
    pub(super) fn with_full_volume(&self, why: Fact) -> Fact {
        if !self.is_full() || why.is_empty() || why.code == "volume_is_full" {
            return why;
        }
        fact!("volume_is_full", "its volume is full ({why})", why)
    }

    /// Whether a failure, and not an operator, is the reason for the last stop or restart.
    pub(super) fn has_failed(&self) -> bool {
        let has_cause = match self.life.cause() {
            Some(Cause::Asked(_, by)) => by == By::Automatism,
            Some(Cause::TooOften | Cause::Alone | Cause::Failed(_)) => true,
            Some(Cause::Left | Cause::Reassigned) | None => false,
        };
        (has_cause || self.life.has_given_up()) && !self.holding.dismissed && !self.gone
    }

    fn is_full(&self) -> bool {
        self.view().is_some_and(|view| view.replica.full)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_output_is_that_of_the_application_in_this_run() {
        let lines = [
            "2026-01-01T10:00:00.000Z start_prim: ready",
            "2026-01-01T11:00:00.100Z start_prim: db.conf: syntax error",
            "2026-01-01T11:00:00.100Z start_prim: ",
            "2026-01-01T11:00:00.200Z farm: start_prim exited with 1",
            "2026-01-01T11:00:00.300Z stop_prim: not running",
        ]
        .map(String::from);
        assert_eq!(last_output(&lines, "2026-01-01T11:00:00.000Z"), Some("db.conf: syntax error"));
        assert_eq!(last_output(&lines, "2026-01-01T11:00:00.101Z"), None);
    }
}
