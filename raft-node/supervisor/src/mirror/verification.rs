//! Schedules the comparisons of both volumes, and remembers the last result.

use std::path::PathBuf;
use std::time::Duration;

use farm_core::mirror::{Connection, EngineRole};
use farm_host::file;
use farm_mirror::Observed;
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use serde::{Deserialize, Serialize};

/// The contents of `verification.json`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    /// When this server last began a verification, or else first managed the module, as Unix time.
    since_ms: u64,
    /// When the last one finished.
    finished_ms: Option<u64>,
    different_bytes: u64,
    /// A verification continues without the daemon, so the next one must act on its result.
    running: bool,
    /// The link has not been renewed since differences were found.
    needs_repair: bool,
}

/// The verifications of one mirror on this server.
pub(super) struct Verifier {
    path: PathBuf,
    saved: Saved,
}

impl Verifier {
    pub fn load(path: PathBuf) -> Self {
        let saved = std::fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let mut verifier = Self { path, saved: saved.unwrap_or_default() };
        if verifier.saved.since_ms == 0 {
            verifier.attempted(false);
        }
        verifier
    }

    pub fn last(&self) -> Option<v1::Verification> {
        let different_bytes = self.saved.different_bytes;
        self.saved.finished_ms.map(|at_ms| v1::Verification { at_ms, different_bytes })
    }

    pub fn is_due(&self, interval: Option<Duration>) -> bool {
        let elapsed = Duration::from_millis(now_ms().saturating_sub(self.saved.since_ms));
        interval.is_some_and(|interval| elapsed >= interval)
    }

    /// Whether the link must be renewed, because only a new connection repairs differences.
    pub fn needs_repair(&self) -> bool {
        self.saved.needs_repair
    }

    /// Begins the next interval.
    pub fn attempted(&mut self, running: bool) {
        (self.saved.since_ms, self.saved.running) = (now_ms(), running);
        self.save();
    }

    /// Follows the engine of a primary. Returns the bytes that differ, if a verification has just finished.
    pub fn observe(&mut self, observed: &Observed) -> Option<u64> {
        if observed.engine.role == EngineRole::Down {
            return None;
        }
        let is_degraded = observed.engine.connection == Connection::Syncing && observed.resync.is_none();
        if !is_degraded && std::mem::take(&mut self.saved.needs_repair) {
            self.save();
        }
        let running = observed.engine.mounted && observed.verification.is_some();
        if std::mem::replace(&mut self.saved.running, running) == running {
            return None;
        }
        // A part of the volume is enough to find a difference, but not to prove that there is none.
        let differs = is_degraded && observed.out_of_sync > 0;
        let has_result = observed.verification.is_none() && (differs || observed.verified_equal);
        let result = has_result.then_some(observed.out_of_sync);
        if let Some(bytes) = result {
            (self.saved.finished_ms, self.saved.different_bytes) = (Some(now_ms()), bytes);
            self.saved.needs_repair = bytes > 0;
        }
        self.save();
        result
    }

    fn save(&self) {
        let saved = serde_json::to_vec(&self.saved)
            .map_err(Into::into)
            .and_then(|bytes| file::replace(&self.path, &bytes));
        if let Err(error) = saved {
            tracing::warn!(%error, path = %self.path.display(), "the time of the last verification cannot be saved");
        }
    }
}

#[cfg(test)]
mod tests {
    use farm_core::mirror::EngineState;

    use super::*;

    fn ended(connection: Connection, out_of_sync: u64) -> Observed {
        let engine =
            EngineState { role: EngineRole::Primary, mounted: true, connection, ..EngineState::default() };
        Observed { engine, out_of_sync, ..Observed::default() }
    }

    #[test]
    fn a_file_of_the_first_version_opens() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("verification.json");
        std::fs::write(&path, r#"{"since_ms":5,"finished_ms":7,"different_bytes":4096}"#).unwrap();
        assert_eq!(Verifier::load(path).last(), Some(v1::Verification { at_ms: 7, different_bytes: 4096 }));
    }

    #[test]
    fn a_repair_is_due_until_the_link_has_ended_also_for_the_next_daemon() {
        let directory = tempfile::tempdir().unwrap();
        let daemon = || Verifier::load(directory.path().join("verification.json"));
        daemon().attempted(true);
        for (connection, is_due) in [
            (Connection::Syncing, true),
            (Connection::Syncing, true),
            (Connection::Off, false),
            (Connection::Syncing, false),
        ] {
            daemon().observe(&ended(connection, 4096));
            assert_eq!(daemon().needs_repair(), is_due);
        }
    }

    #[test]
    fn a_verification_that_was_cut_short_does_not_count_as_equal() {
        let directory = tempfile::tempdir().unwrap();
        let mut verifier = Verifier::load(directory.path().join("verification.json"));
        let running =
            Observed { verification: Some(farm_mirror::Progress::default()), ..ended(Connection::InSync, 0) };
        let complete = Observed { verified_equal: true, ..ended(Connection::InSync, 0) };
        // A disk has failed; the link was lost and is back; nothing has interfered.
        for (end, result) in
            [(ended(Connection::Syncing, 0), None), (ended(Connection::InSync, 0), None), (complete, Some(0))]
        {
            verifier.attempted(true);
            assert_eq!(verifier.observe(&running), None);
            assert_eq!(verifier.observe(&end), result);
            assert_eq!(verifier.last().is_some(), result.is_some());
        }
    }

    #[test]
    fn the_next_daemon_hears_of_differences_once_and_of_nothing_else() {
        let directory = tempfile::tempdir().unwrap();
        let daemon = || Verifier::load(directory.path().join("verification.json"));
        daemon().attempted(true);
        assert_eq!(daemon().observe(&Observed::default()), None);
        assert_eq!(daemon().observe(&ended(Connection::Syncing, 4096)), Some(4096));
        assert_eq!(daemon().observe(&ended(Connection::Syncing, 4096)), None);

        for maybe_interrupted in [ended(Connection::Off, 4096), ended(Connection::InSync, 0)] {
            daemon().attempted(true);
            assert_eq!(daemon().observe(&maybe_interrupted), None);
            assert_eq!(daemon().observe(&ended(Connection::Syncing, 4096)), None);
        }
    }
}
