//! Wrong wall clocks for single daemons, with libfaketime. The clocks of the machine are never set.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};

use crate::record::Record;
use crate::{Lab, Place};

const LIBRARY: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";
/// The setting of a correct clock. Without a rate, libfaketime would keep the previous one.
pub const CORRECT: &str = "+0 x1";
/// How long libfaketime uses a setting before it reads the file again.
pub const CACHED: Duration = Duration::from_secs(1);

impl Lab {
    /// Makes the daemon of `node` start with libfaketime, and with a `setting` in its syntax.
    ///
    /// # Errors
    /// libfaketime is not installed.
    pub fn fake_clock(&self, node: Place, setting: &str) -> Result<()> {
        ensure!(Path::new(LIBRARY).exists(), "{LIBRARY} is missing. Fix: scripts/setup.sh test");
        self.set_clock(node, setting)?;
        let environment = [
            format!("LD_PRELOAD={LIBRARY}"),
            format!("FAKETIME_TIMESTAMP_FILE={}", self.clock_file(node)?.display()),
            format!("FAKETIME_CACHE_DURATION={}", CACHED.as_secs()),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".into(),
            "NO_FAKE_STAT=1".into(),
        ];
        Ok(fs::write(self.directory(node)?.join("environment"), environment.join("\n"))?)
    }

    /// Changes the setting of [`Lab::fake_clock`].
    ///
    /// # Errors
    /// The file with the setting cannot be written.
    pub fn set_clock(&self, node: Place, setting: &str) -> Result<()> {
        // The file is replaced atomically, because the daemon may read it at any time.
        let file = self.clock_file(node)?;
        fs::write(file.with_extension("new"), setting)?;
        Ok(fs::rename(file.with_extension("new"), file)?)
    }

    /// Whether the clock of `node` may have jumped since `time`.
    ///
    /// # Errors
    /// The lab has no such node.
    pub fn was_clock_set_since(&self, node: Place, time: SystemTime) -> Result<bool> {
        let written = fs::metadata(self.clock_file(node)?).and_then(|file| file.modified());
        // libfaketime counts the age of its setting in whole seconds.
        Ok(written.is_ok_and(|written| written + 2 * CACHED >= time))
    }

    fn clock_file(&self, node: Place) -> Result<PathBuf> {
        Ok(self.directory(node)?.join("clock"))
    }
}

/// Removes the shared memory that libfaketime leaves behind for a killed daemon. A later process with the same id could
/// not start.
pub(crate) fn clean_up(record: &Record) {
    for pid in record.processes.iter().map(|started| started.process.pid) {
        // Most of these files do not exist.
        let _ = fs::remove_file(format!("/dev/shm/faketime_shm_{pid}"));
        let _ = fs::remove_file(format!("/dev/shm/sem.faketime_sem_{pid}"));
    }
}
