//! Waits for a device or a mount to become free. The kernel has no event for that.

use std::thread;
use std::time::{Duration, Instant};

/// Enough for udev to close a device, for a killed process to exit, and for the last requests to a detached disk.
const TIMEOUT: Duration = Duration::from_secs(5);
const INTERVAL: Duration = Duration::from_millis(20);

/// Repeats `step` until it succeeds, or returns its last error.
pub(crate) fn retry<E>(step: impl Fn() -> Result<(), E>) -> Result<(), E> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match step() {
            Err(_) if Instant::now() < deadline => thread::sleep(INTERVAL),
            result => return result,
        }
    }
}
