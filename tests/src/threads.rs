//! Ends the threads of a scope.

use std::mem::DropGuard;
use std::sync::atomic::{AtomicBool, Ordering};

/// Sets `stop` on an error or a panic too. Otherwise a scope would wait for ever for the threads that look at it.
pub fn set_on_drop(stop: &AtomicBool) -> impl Sized {
    DropGuard::new(stop, |stop| stop.store(true, Ordering::Relaxed))
}
