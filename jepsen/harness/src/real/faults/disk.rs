//! Faults of the disk with a node's data directory: slow, failing, full.

use std::fs::{self, File};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use farm_core::time::Span;
use farm_lab::process::Process;
use farm_lab::shell::LIMIT;
use farm_lab::{Lab, Place};
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};

use super::{Broken, wait};
use crate::real::duration;
use crate::real::history::Impact;
use crate::real::recovery::eventually;

/// The thread that writes the log.
const WRITER: &str = "store-writer";
/// What that thread logs if its last sync fails, on which no entry depends.
const FAILED_AT_CLOSE: &str = "could not be synced at close";
/// The file that fills the disk.
const FILLER: &str = "filler";
/// More than the disk of a node has.
const TOO_MUCH: i64 = 1 << 30;

pub fn slow(lab: &Lab, node: Place, by: Span, lasts: Span) -> Result<Impact> {
    tamper_with_syncs(daemon(lab, node)?, &format!("delay_enter={}ms", by.as_millis()), lasts)?;
    Ok(Impact::on(node))
}

/// A daemon must end after a failed sync, unless it was closing its log to rejoin. It is then started again, as systemd would do.
pub fn fail(lab: &Lab, node: Place, lasts: Span) -> Result<Impact> {
    let daemon = daemon(lab, node)?;
    let at_close = || anyhow::Ok(fs::read_to_string(lab.log(node)?)?.matches(FAILED_AT_CLOSE).count());
    let earlier = at_close()?;
    let failed = tamper_with_syncs(daemon, "error=EIO", lasts)?.matches("(INJECTED)").count();
    if earlier + failed > at_close()? {
        daemon.await_end(LIMIT).context("the daemon survived a failed sync").context(Broken)?;
        lab.start_farmd(node)?;
    }
    Ok(Impact::on(node))
}

pub fn fill(lab: &Lab, node: Place, lasts: Span) -> Result<Impact> {
    fill_up(lab, node)?;
    wait(lasts);
    free(lab, node)?;
    // A daemon ends if the disk fills up while it opens its store. systemd would start it again.
    if lab.farmd(node)?.is_none() {
        lab.start_farmd(node)?;
    }
    Ok(Impact::on(node))
}

/// Fills the disk of `node` until [`free`] is called.
pub fn fill_up(lab: &Lab, node: Place) -> Result<()> {
    // ext4 keeps the blocks that it has allocated when it runs out of space.
    let filled = fallocate(File::create(lab.data(node)?.join(FILLER))?, FallocateFlags::empty(), 0, TOO_MUCH);
    ensure!(filled == Err(Errno::ENOSPC), "the disk of {node} is not full: {filled:?}");
    Ok(())
}

pub fn free(lab: &Lab, node: Place) -> Result<()> {
    Ok(fs::remove_file(lab.data(node)?.join(FILLER))?)
}

fn daemon(lab: &Lab, node: Place) -> Result<Process> {
    lab.farmd(node)?.with_context(|| format!("farmd does not run on {node}"))
}

/// Lets strace tamper with the syncs of the log, and returns its trace.
fn tamper_with_syncs(daemon: Process, tampering: &str, lasts: Span) -> Result<String> {
    // A daemon that has just started may not have opened its store yet.
    let thread = eventually(|| writer(daemon))?;
    let mut strace = Command::new("timeout");
    strace.arg(duration(lasts).as_secs_f64().to_string()).args(["strace", "--attach", &thread]);
    strace.arg("--trace=fsync,fdatasync").arg(format!("--inject=fsync,fdatasync:{tampering}"));
    let output = strace.output()?;
    let trace = String::from_utf8_lossy(&output.stderr).into_owned();
    if trace.contains("No such process") && writer(daemon).ok() != Some(thread) {
        // The daemon has just closed its log to rejoin.
        return Ok(trace);
    }
    /// The exit code of `timeout` when the time is up.
    const TIMED_OUT: i32 = 124;
    ensure!(matches!(output.status.code(), Some(0 | TIMED_OUT)), "strace failed: {trace}");
    Ok(trace)
}

/// The id of the thread [`WRITER`].
fn writer(daemon: Process) -> Result<String> {
    let mut threads = fs::read_dir(format!("/proc/{}/task", daemon.pid))?.flatten();
    let named =
        threads.find(|t| fs::read_to_string(t.path().join("comm")).is_ok_and(|name| name.trim() == WRITER));
    Ok(named
        .context("the daemon has no thread that writes the log")?
        .file_name()
        .to_string_lossy()
        .into_owned())
}
