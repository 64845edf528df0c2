//! Faults of one daemon's wall clock, with libfaketime. The clocks of the machine are never set.
//!
//! The boot clock, on which leases depend, belongs to the shared kernel. Only the simulation can change its rate.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Result, ensure};
use farm_chaos::nemesis::RealFault;
use farm_core::time::Span;
use farm_lab::record::Directory;
use farm_lab::{Lab, Place};

use super::{duration, wait};
use crate::real::history::Impact;
use crate::real::plan::Plan;

const LIBRARY: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";
/// The setting of a correct clock. Without a rate, libfaketime would keep the previous one.
const CORRECT: &str = "+0 x1";
/// How long libfaketime uses a setting before it reads the file again.
const CACHED: Span = Span::seconds(1);

/// Makes the daemon of `node` start with libfaketime, if `plan` needs that.
pub fn prepare(lab: &Lab, node: Place, plan: &Plan) -> Result<()> {
    if !plan.has(|fault| matches!(fault, RealFault::JumpClock(..) | RealFault::RaceClock(..))) {
        return Ok(());
    }
    ensure!(Path::new(LIBRARY).exists(), "{LIBRARY} is missing. Fix: scripts/setup.sh chaos");
    write(lab, node, CORRECT)?;
    let environment = [
        format!("LD_PRELOAD={LIBRARY}"),
        format!("FAKETIME_TIMESTAMP_FILE={}", file(lab, node)?.display()),
        format!("FAKETIME_CACHE_DURATION={}", CACHED.as_millis() / 1_000),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".into(),
        "NO_FAKE_STAT=1".into(),
    ];
    Ok(fs::write(lab.directory(node)?.join("environment"), environment.join("\n"))?)
}

/// Removes the shared memory that libfaketime leaves behind for each killed daemon. A later process with the same id could
/// not start.
pub fn clean_up(lab: &Lab) {
    let record = Directory::of(&lab.spec().name).read().ok().flatten();
    for pid in record.iter().flat_map(|record| &record.processes).map(|started| started.process.pid) {
        // Most of these files do not exist.
        let _ = fs::remove_file(format!("/dev/shm/faketime_shm_{pid}"));
        let _ = fs::remove_file(format!("/dev/shm/sem.faketime_sem_{pid}"));
    }
}

/// Gives the clock of `node` a setting in the syntax of libfaketime, and then corrects it.
pub fn set(lab: &Lab, node: Place, setting: &str, lasts: Span) -> Result<Impact> {
    write(lab, node, setting)?;
    wait(CACHED + lasts);
    write(lab, node, CORRECT)?;
    Ok(Impact::default())
}

/// Whether the clock of `node` may have jumped since `time`.
pub fn was_set_since(lab: &Lab, node: Place, time: SystemTime) -> Result<bool> {
    let written = fs::metadata(file(lab, node)?).and_then(|file| file.modified());
    // libfaketime counts the age of its setting in whole seconds.
    Ok(written.is_ok_and(|written| written + 2 * duration(CACHED) >= time))
}

/// Replaces the file atomically, because the daemon may read it at any time.
fn write(lab: &Lab, node: Place, setting: &str) -> Result<()> {
    let file = file(lab, node)?;
    fs::write(file.with_extension("new"), setting)?;
    Ok(fs::rename(file.with_extension("new"), file)?)
}

fn file(lab: &Lab, node: Place) -> Result<PathBuf> {
    Ok(lab.directory(node)?.join("clock"))
}
