//! Replaces the daemon with the program on disk, for an upgrade without downtime.
//!
//! The process calls `execve` and keeps its pid, so the service manager sees no exit. The pinned filter, table and
//! lease stay in the kernel, and the new program adopts them as after any restart.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use farm_core::id::FeatureLevel;
use farm_core::{Fact, fact};

/// Timeout of `--check`. The check also loads the filter as a self-test, which takes seconds on a busy machine. The
/// running daemon keeps working meanwhile.
const CHECK_WAIT: Duration = Duration::from_secs(20);

/// How this process was started.
#[derive(Clone, Debug)]
pub struct Program {
    path: PathBuf,
    arguments: Vec<OsString>,
}

impl Program {
    /// The running program. Call this at startup, because the kernel no longer knows the path once a package has
    /// replaced the file. An absolute `argv[0]`, as service managers use, is preferred, so that a symlink to a new
    /// version is resolved again.
    ///
    /// # Errors
    /// The path of the executable cannot be determined.
    pub fn running() -> io::Result<Self> {
        let mut arguments = std::env::args_os();
        let called = arguments.next().map(PathBuf::from).filter(|path| path.is_absolute());
        let path = called.map_or_else(std::env::current_exe, Ok)?;
        Ok(Self { path, arguments: arguments.collect() })
    }

    /// The path of the executable.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Asks the installed program whether it would start in a cluster at feature level `needs`, so that a broken
    /// upgrade does not leave the node without a daemon.
    ///
    /// # Errors
    /// The program's error output, or why it could not be run.
    pub async fn check(&self, needs: FeatureLevel) -> Result<(), Fact> {
        let mut command = tokio::process::Command::new(&self.path);
        command
            .args(&self.arguments)
            .args(["--check", "--needs-level", &needs.to_string()])
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = tokio::time::timeout(CHECK_WAIT, command.output()).await;
        let output = output
            .map_err(|_| {
                fact!(
                    "program_check_timed_out",
                    "{path} --check did not end within {limit}",
                    path = self.path.display(),
                    limit = format!("{CHECK_WAIT:?}")
                )
            })?
            .map_err(|error| {
                fact!("program_not_run", "{path} cannot be run: {error}", path = self.path.display(), error)
            })?;
        if output.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(fact!(
            "program_check_failed",
            "{path} --check failed ({status}): {error}",
            path = self.path.display(),
            status = output.status,
            error = said
        ))
    }

    /// Executes the installed program. All other threads end abruptly, which is safe because everything on disk and in
    /// the kernel is designed to survive a crash.
    ///
    /// # Errors
    /// Returns only when the system refused.
    pub fn exec(&self) -> io::Result<Infallible> {
        Err(std::process::Command::new(&self.path).args(&self.arguments).exec())
    }
}
