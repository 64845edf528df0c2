//! Runs the storage tools of the system.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use farm_core::fact;

use crate::error::{At, Result, failed};

/// Finds a program, also if `PATH` lacks the directories for administrators.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let standard = ["/usr/sbin", "/usr/bin", "/sbin", "/bin"].map(PathBuf::from);
    let directories = env::split_paths(&path).filter(|directory| directory.is_absolute()).chain(standard);
    directories.map(|directory| directory.join(program)).find(|file| file.is_file())
}

/// A command that asks no questions and prints English.
pub(crate) fn command(program: &str) -> Command {
    let mut command = Command::new(find(program).unwrap_or_else(|| program.into()));
    command.env("LC_ALL", "C").current_dir("/").stdin(Stdio::null());
    command
}

/// Runs a command and returns its output. There is no timeout, because the kernel would complete the request of a killed
/// tool at an unknown time. The error has only the first argument, because the others may be secret.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let output = command.output().at(command.get_program())?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let program = Path::new(command.get_program()).file_name().unwrap_or_default();
    let tool = format!("{} {}", program.display(), command.get_args().next().unwrap_or_default().display());
    let message = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    let error = if message.is_empty() { output.status.to_string() } else { message };
    Err(failed(fact!("storage_tool_failed", "`{tool}` failed: {error}", tool, error)))
}
