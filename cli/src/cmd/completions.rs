//! `farmctl completions`

use clap::{Args, Command};
use clap_complete::Shell;

use crate::error::Error;
use crate::exit::Exit;
use crate::output::Output;

/// Arguments of `farmctl completions`.
#[derive(Debug, Args)]
pub struct Completions {
    /// The shell
    shell: Shell,
}

pub(crate) fn run(command: Completions, mut farmctl: Command, out: &mut Output<'_>) -> Result<Exit, Error> {
    let mut script = Vec::new();
    clap_complete::generate(command.shell, &mut farmctl, "farmctl", &mut script);
    out.text(&String::from_utf8_lossy(&script))?;
    Ok(Exit::Done)
}
