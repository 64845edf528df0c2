//! Faults of processes: paused, starved, killed.

use anyhow::Result;
use farm_core::time::Span;
use farm_lab::witness::BootTime;
use farm_lab::{Lab, Place};

use super::{outlast_lease, wait};
use crate::real::history::Impact;
use crate::real::recovery::eventually;
use crate::real::stage::Stage;

/// A starved daemon stops for about as long as its leader waits for a renewal, and then runs briefly.
const STARVED: Span = Span::millis(280);
const FED: Span = Span::millis(20);

pub fn pause(stage: &Stage, node: Place, lasts: Span) -> Result<Impact> {
    stage.farm.freeze(node)?;
    let frozen = BootTime::now();
    let impact = outlast_lease(stage, node, lasts)?;
    // Before the daemon can answer again, because `browse` then looks for the record.
    stage.record_pause(node, frozen);
    stage.farm.thaw(node)?;
    Ok(impact)
}

pub fn starve(lab: &Lab, node: Place, lasts: Span) -> Result<Impact> {
    for _ in 0..lasts.0.div_ceil((STARVED + FED).0) {
        lab.freeze(node)?;
        wait(STARVED);
        lab.thaw(node)?;
        wait(FED);
    }
    Ok(Impact::on(node))
}

pub fn kill(stage: &Stage, node: Place, lasts: Span) -> Result<Impact> {
    stage.farm.kill_farmd(node)?;
    let impact = outlast_lease(stage, node, lasts)?;
    stage.farm.start_farmd(node)?;
    Ok(impact)
}

pub fn reboot(lab: &Lab, node: Place, lasts: Span) -> Result<Impact> {
    lab.power_off(node)?;
    wait(lasts);
    lab.power_on(node)?;
    Ok(Impact::without_filter(node))
}

pub fn kill_application(stage: &Stage, node: Place) -> Result<Impact> {
    // After an earlier fault of the episode, the application may still have to start.
    eventually(|| stage.app.die(&stage.farm, node))?;
    Ok(Impact::default())
}
