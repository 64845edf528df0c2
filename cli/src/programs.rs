//! Farm's other programs, which some commands run.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Output};

use crate::error::Problem;
use crate::exit::Exit;

/// The directory to search first for Farm's programs.
const BIN_DIR: &str = "FARM_BIN_DIR";

/// A program, and how to install it.
#[derive(Clone, Copy, Debug)]
pub struct Program {
    /// Its file name.
    pub name: &'static str,
    /// The command that installs it.
    pub cure: &'static str,
}

impl Program {
    /// Replaces this process by the program; returns only if that fails.
    ///
    /// # Errors
    /// The program is not installed, or cannot be run.
    pub fn become_with<A: AsRef<OsStr>>(
        self,
        arguments: impl IntoIterator<Item = A>,
    ) -> Result<Exit, Problem> {
        let mut command = self.command()?;
        let error = command.args(arguments).exec();
        Err(self.not_started(&error))
    }

    /// Runs the program to its end.
    ///
    /// # Errors
    /// As [`Program::become_with`].
    pub fn output<A: AsRef<OsStr>>(self, arguments: impl IntoIterator<Item = A>) -> Result<Output, Problem> {
        self.command()?.args(arguments).output().map_err(|error| self.not_started(&error))
    }

    /// Whether it can be found.
    #[must_use]
    pub fn is_installed(self) -> bool {
        self.find(&directories()).is_some()
    }

    fn command(self) -> Result<Command, Problem> {
        self.find(&directories()).map(Command::new).ok_or_else(|| self.missing())
    }

    fn not_started(self, error: &io::Error) -> Problem {
        let fact = format!("cannot run {}: {error}", self.name);
        Problem::new(Exit::Local, "program_not_started", fact, self.cure)
    }

    fn find(self, directories: &[PathBuf]) -> Option<PathBuf> {
        directories.iter().map(|d| d.join(self.name)).find(|p| p.is_file())
    }

    fn missing(self) -> Problem {
        let fact = format!(
            "{} is not installed: it is neither next to farmctl nor in {BIN_DIR} nor in PATH",
            self.name
        );
        Problem::new(Exit::Local, "program_not_installed", fact, self.cure)
    }
}

/// The directories to search, in this order: `FARM_BIN_DIR`, that of this program, `PATH`.
fn directories() -> Vec<PathBuf> {
    let named = env::var_os(BIN_DIR).map(PathBuf::from);
    let own = env::current_exe().ok().and_then(|p| p.parent().map(PathBuf::from));
    let path = env::var_os("PATH").unwrap_or_default();
    named.into_iter().chain(own).chain(env::split_paths(&path)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_directory_that_has_it_wins() {
        let (empty, full, later) = (tempfile::tempdir(), tempfile::tempdir(), tempfile::tempdir());
        let dirs = [empty, full, later].map(|d| d.unwrap());
        let program = Program { name: "farm-lab", cure: "" };
        for dir in &dirs[1..] {
            std::fs::write(dir.path().join(program.name), "").unwrap();
        }
        let paths: Vec<PathBuf> = dirs.iter().map(|d| d.path().into()).collect();
        assert_eq!(program.find(&paths), Some(paths[1].join(program.name)));
        assert_eq!(program.find(&paths[..1]), None);
    }
}
