//! Kills farmd in the middle of a change of roles: after the first step that its kernel shows, then after the second, and so on.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use farm_lab::machine::eventually;

use crate::mirror::{Application, Engine, Fault, Mirror, Module, Roles, Servers};

/// Each server at least changes its engine, its mounts and its application. The upper end only stops an endless loop.
const STEPS: std::ops::Range<u32> = 3..60;

pub(super) fn interrupt_swaps(servers: &Servers, engine: Engine) -> Result<()> {
    // An interrupted swap may end on either server.
    interrupt(servers, engine, |mirror, roles| {
        let before = mirror.await_service(&[roles.primary])?.instance;
        mirror.module.command(roles.primary, "swap")?;
        eventually("the application has started again", || {
            let now =
                mirror.judge.await_write(&[roles.primary.place, roles.secondary.place], Instant::now())?;
            ensure!(now.instance != before, "{before} still runs");
            Ok(())
        })
    })
}

pub(super) fn interrupt_failovers(servers: &Servers, engine: Engine) -> Result<()> {
    interrupt(servers, engine, |mirror, roles| Fault::IsolatePrimary.cause_and_repair(mirror, roles))
}

fn interrupt(servers: &Servers, engine: Engine, change: impl Fn(&Mirror, Roles) -> Result<()>) -> Result<()> {
    let mirror = Mirror::start(Module::define(servers, Application::Ledger, engine)?)?;
    for side in ["primary", "secondary"] {
        let mut kills = 0;
        while kills < STEPS.end {
            let roles = mirror.await_recovery()?;
            let pending = if side == "primary" { roles.primary } else { roles.secondary }
                .kill_daemon_after(kills + 1)?;
            let recovered = change(&mirror, roles).and_then(|()| mirror.await_recovery());
            let state = pending.cancel()?;
            recovered.with_context(|| format!("the {side}'s daemon was killed at {state:?}"))?;
            let Some(state) = state else { break };
            kills += 1;
            println!("    {side}, step {kills}: {state}");
        }
        ensure!(STEPS.contains(&kills), "the {side} took {kills} steps");
    }
    mirror.module.remove()
}
