//! `farmctl lab …` and `farmctl demo …`, which run farm-lab.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Command, value_parser};

use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::programs::Program;

/// It is not part of the package, but built from the sources.
const FARM_LAB: Program = Program { name: "farm-lab", cure: "cargo build -p farm-lab" };

/// The two commands. They are hidden where farm-lab is missing, and then only say how to get it.
pub(crate) fn commands() -> [Command; 2] {
    let is_missing = !FARM_LAB.is_installed();
    let words = Arg::new("ARGS")
        .num_args(1..)
        .trailing_var_arg(true)
        .allow_hyphen_values(true)
        .value_parser(value_parser!(OsString));
    [("lab", "Run farms in network namespaces"), ("demo", "Show what a farm does when parts of it fail")].map(
        |(name, about)| {
            let about = format!("{about}, with the exit codes of farm-lab; see `farmctl {name} --help`");
            Command::new(name).about(about).arg(words.clone()).disable_help_flag(true).hide(is_missing)
        },
    )
}

/// The arguments of farm-lab.
#[derive(Debug)]
pub struct Passed(Vec<OsString>);

impl Passed {
    /// `farmctl lab ARGS` is `farm-lab ARGS`, and `farmctl demo ARGS` is `farm-lab demo ARGS`. `None` for other commands.
    pub(crate) fn of(farmctl: &ArgMatches) -> Option<Self> {
        let (name, matches) = farmctl.subcommand().filter(|(name, _)| ["lab", "demo"].contains(name))?;
        let words = matches.get_many::<OsString>("ARGS").into_iter().flatten().cloned();
        Some(Self((name == "demo").then(|| name.into()).into_iter().chain(words).collect()))
    }
}

/// Runs farm-lab in place of this process; returns only if that fails.
pub(crate) fn run(passed: Passed, global: &Global) -> Result<Exit, Error> {
    if global.json {
        // Only the caller knows to which of farm-lab's own arguments it belongs.
        let fact = "--json must come after lab or demo, because it is an option of farm-lab";
        return Err(Problem::new(Exit::Usage, "usage", fact, "farmctl demo --json").into());
    }
    Ok(FARM_LAB.become_with(passed.0)?)
}
