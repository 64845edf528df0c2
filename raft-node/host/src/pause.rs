//! Freezes this process for a while, to simulate a hanging machine.

use std::io;
use std::time::Duration;

use nix::sys::signal::{SigEvent, SigevNotify, Signal, raise};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::time::ClockId;

/// Stops all threads of this process, and returns when it resumes. A kernel timer sends `SIGCONT` (`timer_create(2)`),
/// which works although no thread runs, so there is no helper process that could fail. Any other `SIGCONT` ends the
/// pause early.
///
/// # Errors
/// The kernel has no timer left; then nothing stopped.
pub fn freeze(length: Duration) -> io::Result<()> {
    let wake = SigEvent::new(SigevNotify::SigevSignal { signal: Signal::SIGCONT, si_value: 0 });
    // Also where the machine sleeps meanwhile.
    let mut timer = Timer::new(ClockId::CLOCK_BOOTTIME, wake)?;
    timer.set(Expiration::OneShot(length.into()), TimerSetTimeFlags::empty())?;
    // To this thread: one that is sent to the process may be taken by another, while this one runs on and drops the timer.
    raise(Signal::SIGSTOP)?;
    Ok(())
}
