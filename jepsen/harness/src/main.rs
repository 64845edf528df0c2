//! `farm-chaos`: injects faults into simulated and real farms, and judges them. `docs/chaos.md` describes it.
#![forbid(unsafe_code)]

mod campaign;
mod judge;
mod leaks;
mod planted;
mod real;
mod report;
mod shrink;
mod sim;
#[cfg(test)]
mod tests;
mod totals;
mod truth;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use clap::{Args, Parser, Subcommand};

use judge::Verdict;
use real::plan::Plan;

/// Injects faults into simulated and real farms, and judges them.
///
/// The exit code is 0 if the run passed, 1 if a promise was broken, and 2 if the result is unknown.
#[derive(Parser)]
#[command(name = "farm-chaos")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Each run on real farms creates a folder with its reports here
    #[arg(long, global = true, default_value = "target/chaos")]
    out: PathBuf,
    /// The farmd of the latest release: two farms in seven then have two versions
    #[arg(long, global = true, value_name = "PROGRAM")]
    released: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Command {
    /// Run seeds in the simulation
    Sim {
        /// The first seed
        #[arg(long, default_value_t = 0)]
        seed: u64,
        /// The number of seeds
        #[arg(long, default_value_t = 500)]
        seeds: u64,
    },
    /// Run real farms, one seed after another; needs root
    Run {
        /// The first seed [default: from the time]
        #[arg(long)]
        seed: Option<u64>,
        /// Start no further farm after this time
        #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u32).range(1..))]
        minutes: u32,
        /// Continue the run in this folder; its time counts towards --minutes
        #[arg(long, value_name = "FOLDER", conflicts_with = "seed")]
        resume: Option<PathBuf>,
    },
    /// Run the real farm of one seed again
    Repeat(Selection),
    /// Look for the fewest faults with which the real farm of a seed fails
    Shrink(Selection),
    /// Check in generated episodes that the status and the record of an incident are true; needs root
    Truth {
        /// The first seed [default: from the time]
        #[arg(long)]
        seed: Option<u64>,
        /// The number of seeds, each with one episode; 1 repeats the episode of --seed
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
        episodes: u64,
        /// The number of farms that run side by side
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
        farms: u32,
    },
    /// Plant each bug in turn, and measure how long it takes to catch it
    Planted,
    /// Restart a daemon many times, and look for leaks
    Leaks {
        /// The number of restarts
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(leaks::RESTARTS_MIN..))]
        restarts: u32,
    },
}

#[derive(Args)]
struct Selection {
    seed: u64,
    /// Inject only the faults with these numbers in schedule.txt
    #[arg(long, value_delimiter = ',', num_args = 0..)]
    only: Option<Vec<usize>>,
}

impl Selection {
    fn plan(self, released: Option<&Path>) -> Plan {
        let plan = Plan::random(self.seed, released);
        self.only.map_or(plan.clone(), |positions| plan.only(&positions))
    }
}

fn main() -> ExitCode {
    let verdict = run(Arguments::parse()).unwrap_or_else(|error| {
        eprintln!("farm-chaos: {error:#}");
        Verdict::Unknown
    });
    println!("{verdict}");
    verdict.into()
}

fn run(Arguments { command, out, released }: Arguments) -> Result<Verdict> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let folder = out.join(now.to_string());
    let released = released.as_deref();
    match command {
        Command::Sim { seed, seeds } => Ok(sim::run(seed, seeds)),
        Command::Run { seed, minutes, resume } => {
            let fresh = campaign::begin(seed.unwrap_or(now), released)?;
            let totals = if let Some(saved) = &resume { fresh.resume(saved)? } else { fresh };
            campaign::run(totals, released, Duration::from_secs(60) * minutes, &resume.unwrap_or(folder))
        }
        Command::Repeat(selection) => Ok(campaign::repeat(&selection.plan(released), &folder)),
        Command::Shrink(selection) => Ok(campaign::shorten(&selection.plan(released), &folder)),
        Command::Truth { seed, episodes, farms } => {
            ensure!(released.is_none(), "truth runs one version: set FARM_BIN_DIR instead of --released");
            let first = seed.unwrap_or(now);
            truth::run(&(first..first.saturating_add(episodes)), farms, &folder)
        }
        Command::Planted => Ok(planted::run(&folder)),
        Command::Leaks { restarts } => leaks::run(restarts),
    }
}
