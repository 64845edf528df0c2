//! Keeps transparent huge pages out of the daemon, but not out of the applications that it starts. Where they are on for all
//! programs, as on Debian, the kernel fills buffers and stacks that are only reserved, and the daemon would lock them.

use std::sync::{Mutex, PoisonError};

use nix::sys::prctl::set_thp_disable;

/// Whether [`refuse`] has changed the setting of this process.
static IS_REFUSED: Mutex<bool> = Mutex::new(false);

/// Turns them off for this process, if the kernel can.
pub fn refuse() {
    *IS_REFUSED.lock().unwrap_or_else(PoisonError::into_inner) = set_thp_disable(true).is_ok();
}

/// Allows them during `spawn`, because a child inherits the setting. Changing it in the child would need a `fork`, after
/// which the real-time threads would wait for copies of their pages.
pub(crate) fn allowing<T>(spawn: impl FnOnce() -> T) -> T {
    let is_refused = IS_REFUSED.lock().unwrap_or_else(PoisonError::into_inner);
    let is_changed = *is_refused && set_thp_disable(false).is_ok();
    let child = spawn();
    if is_changed {
        // The same call has succeeded in `refuse`.
        let _ = set_thp_disable(true);
    }
    child
}
