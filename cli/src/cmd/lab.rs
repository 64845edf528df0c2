//! `farmctl lab …` and `farmctl demo …`, which run farm-lab.

use std::ffi::OsString;

use clap::Args;

use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::programs::Program;

/// It is not part of the package, but built from the sources.
const FARM_LAB: Program = Program { name: "farm-lab", cure: "cargo build -p farm-lab" };

/// The arguments of farm-lab, unchanged.
#[derive(Debug, Args)]
pub struct Passed {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGS")]
    args: Vec<OsString>,
}

/// One of the two commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Group {
    /// `farmctl lab ARGS` is `farm-lab ARGS`.
    Lab,
    /// `farmctl demo ARGS` is `farm-lab demo ARGS`.
    Demo,
}

impl Group {
    const fn first_word(self) -> Option<&'static str> {
        match self {
            Self::Lab => None,
            Self::Demo => Some("demo"),
        }
    }
}

/// Runs farm-lab in place of this process; returns only if that fails.
pub(crate) fn run(group: Group, passed: Passed, global: &Global) -> Result<Exit, Error> {
    if global.json {
        // Only the caller knows to which of farm-lab's own arguments it belongs.
        let fact = "--json must come after lab or demo, because it is an option of farm-lab";
        return Err(Problem::new(Exit::Usage, "usage", fact, "farmctl demo --json").into());
    }
    let words = group.first_word().map(OsString::from).into_iter().chain(passed.args);
    Ok(FARM_LAB.become_with(words)?)
}
