//! `farmctl`, the command line of Farm: arguments → call → rendering, one file per command group in [`cmd`].
//!
//! Results go to the standard output, as text or, with `--json`, as the objects of [`view`]. An error is one
//! [`error::Problem`] on the standard error. The exit codes are those of [`exit::Exit`].
#![forbid(unsafe_code)]

pub mod args;
pub mod client;
pub mod cmd;
pub mod error;
pub mod exit;
pub mod fresh;
pub mod global;
mod groups;
pub mod input;
pub mod output;
pub mod probe;
pub mod programs;
mod remote;
pub mod render;
pub mod usage;
pub mod values;

pub use farm_view as view;

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;

use crate::args::Cli;
use crate::error::{Error, told};
use crate::exit::Exit;
use crate::output::Output;

/// The program.
pub fn main() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().collect();
    let cli = match args::parse(args.clone()) {
        Ok(cli) => cli,
        Err(error) => return not_parsed(&error, &args).into(),
    };
    let json = cli.global.json;
    let mut stdout = io::stdout();
    let mut out = Output::standard(&mut stdout, json);
    finish(run(cli, &mut out), json).into()
}

/// Carries out a parsed command line.
///
/// # Errors
/// Why it failed; the error has not been printed yet.
pub fn run(cli: Cli, out: &mut Output<'_>) -> Result<Exit, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(args::run(cli, out))
}

/// Prints help and versions, which clap returns as errors too, or the error in one sentence.
fn not_parsed(error: &clap::Error, args: &[OsString]) -> Exit {
    if error.use_stderr() {
        let json = args.iter().any(|a| a == "--json");
        return finish(Err(usage::problem(error, args::command(), args).into()), json);
    }
    match error.print() {
        Ok(()) => Exit::Done,
        Err(failed) => finish(Err(failed.into()), false),
    }
}

/// Prints the error, if there is one, and returns the exit code.
fn finish(result: Result<Exit, Error>, json: bool) -> Exit {
    match result {
        Ok(exit) => exit,
        Err(Error::PipeClosed) => Exit::Done,
        Err(Error::Problem(problem)) => {
            // Without a standard error, only the exit code is left.
            let _ = io::stderr().write_all(told(&problem, json).as_bytes());
            problem.exit
        }
    }
}
