//! `farmctl recover`, which runs farmd on the data directory.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::programs::Program;

pub(super) const FARMD: Program = Program { name: "farmd", cure: "farmctl help program_not_installed" };

/// Arguments of `farmctl recover`.
#[derive(Debug, Args)]
pub struct Recover {
    /// Configuration of the daemon
    #[arg(long, default_value = "/etc/farm/farmd.toml", value_name = "FILE")]
    config: PathBuf,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Runs farmd in place of this process; returns only if that fails.
pub(crate) fn run(recover: &Recover, global: &Global) -> Result<Exit, Error> {
    if global.json {
        let fact = "farmctl recover does not support --json: it asks for confirmation";
        return Err(Problem::new(Exit::Usage, "usage", fact, "farmctl recover --yes").into());
    }
    let words = ["recover".into(), "--config".into(), recover.config.clone().into_os_string()];
    Ok(FARMD.become_with(words.into_iter().chain(recover.yes.then(|| OsString::from("--yes"))))?)
}
