//! Faults of one daemon's wall clock.
//!
//! The boot clock, on which leases depend, belongs to the shared kernel. Only the simulation can change its rate.

use anyhow::Result;
use farm_chaos::nemesis::RealFault;
use farm_core::time::Span;
use farm_lab::clock::{CACHED, CORRECT};
use farm_lab::{Lab, Place};

use super::wait;
use crate::real::history::Impact;
use crate::real::plan::Plan;

/// Makes the daemon of `node` start with libfaketime, if `plan` needs that.
pub fn prepare(lab: &Lab, node: Place, plan: &Plan) -> Result<()> {
    if !plan.has(|fault| matches!(fault, RealFault::JumpClock(..) | RealFault::RaceClock(..))) {
        return Ok(());
    }
    lab.fake_clock(node, CORRECT)
}

/// Gives the clock of `node` a setting in the syntax of libfaketime, and then corrects it.
pub fn set(lab: &Lab, node: Place, setting: &str, lasts: Span) -> Result<Impact> {
    lab.set_clock(node, setting)?;
    std::thread::sleep(CACHED);
    wait(lasts);
    lab.set_clock(node, CORRECT)?;
    Ok(Impact::default())
}
