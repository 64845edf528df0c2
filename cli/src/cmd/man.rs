//! `farmctl man`: the manual pages, for packages.

use std::path::PathBuf;

use clap::{Args, Command};

use crate::error::Error;
use crate::exit::Exit;

/// Write the manual pages of farmctl, one for each command.
#[derive(Debug, Args)]
pub struct Man {
    /// Directory to write them to
    directory: PathBuf,
}

pub(crate) fn run(command: &Man, farmctl: Command) -> Result<Exit, Error> {
    clap_mangen::generate_to(farmctl, &command.directory)?;
    Ok(Exit::Done)
}
