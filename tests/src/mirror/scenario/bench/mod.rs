//! PostgreSQL on a mirror: how long Farm and the application take in a failover and in a swap, and what a commit costs.
//! A missed goal is a result, not a failure, as in `make bench`.

mod commits;
mod phases;

use anyhow::{Context, Result};
use farm_lab::bench::Summary;

use crate::mirror::{Application, Engine, Mirror, Module, Servers};

const RUNS: usize = 3;

pub(super) fn run(servers: &Servers, engine: Engine) -> Result<()> {
    let module = Module::define(servers, Application::Postgresql, engine)?;
    phases::time_scripts(&module)?;
    let mirror = Mirror::start(module)?;
    println!("    medians of {RUNS} runs");
    phases::report(&mirror)?;
    let (roles, Mirror { module, judge }) = (mirror.await_recovery()?, mirror);
    drop(judge);
    commits::report(&module, roles, engine)?;
    module.remove()
}

fn median(samples: impl IntoIterator<Item = f64>) -> Result<f64> {
    Ok(Summary::of(&Vec::from_iter(samples)).context("no runs")?.p50)
}

fn verdict(is_met: bool) -> &'static str {
    if is_met { "met" } else { "MISSED" }
}
