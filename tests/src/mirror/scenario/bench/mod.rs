//! PostgreSQL on a mirror: how long Farm and the application take in a failover and in a swap, and what a commit costs.
//! A missed goal is a result, not a failure, as in `make bench`.

mod commits;
mod phases;

use anyhow::{Context, Result};
use farm_lab::bench::Summary;

use crate::mirror::{Application, Engine, Mirror, Module, Roles, Servers};

const RUNS: usize = 3;

pub(super) fn takeovers(servers: &Servers, engine: Engine) -> Result<()> {
    let module = Module::define(servers, Application::Postgresql, engine)?;
    phases::time_scripts(&module)?;
    let mirror = Mirror::start(module)?;
    println!("    medians of {RUNS} runs");
    phases::report(&mirror)?;
    let (module, _) = without_judge(mirror)?;
    module.remove()
}

pub(super) fn commits(servers: &Servers, engine: Engine) -> Result<()> {
    let mirror = Mirror::start(Module::define(servers, Application::Postgresql, engine)?)?;
    let (module, roles) = without_judge(mirror)?;
    commits::report(&module, roles, engine)?;
    module.remove()
}

/// Waits until the secondary is up to date, and ends the judge's clients.
fn without_judge(mirror: Mirror<'_>) -> Result<(Module<'_>, Roles<'_>)> {
    let roles = mirror.await_recovery()?;
    Ok((mirror.module, roles))
}

fn median(samples: impl IntoIterator<Item = f64>) -> Result<f64> {
    Ok(Summary::of(&Vec::from_iter(samples)).context("no runs")?.p50)
}

fn verdict(is_met: bool) -> &'static str {
    if is_met { "met" } else { "MISSED" }
}
