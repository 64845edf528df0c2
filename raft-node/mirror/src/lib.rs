//! The storage of mirror modules: one volume on each of two servers, and an engine that keeps them equal.
//!
//! ```text
//! /var/lib/postgresql     bind mount on the primary; otherwise empty and immutable
//!   HOME/mount            ext4
//!     /dev/drbdN          the engine  ── TCP ──▶  the engine of the peer
//!       /dev/loopN        without discards
//!         HOME/volume/data.img
//! ```
//!
//! This crate decides nothing: `farm_core::mirror` says which server may write, and the [`Executor`] carries out its steps.
//! All calls block, can be repeated after a crash, and find their state in the kernel or on disk, so that a new daemon
//! continues where the last one stopped.

#![forbid(unsafe_code)]

mod content;
mod copy;
mod directories;
mod disks;
mod drbd;
mod engine;
mod error;
mod executor;
mod file_system;
mod loop_device;
mod md;
mod mounts;
mod netlink;
mod preflight;
mod retry;
mod scratch;
mod selinux;
mod storage;
mod tool;
mod tunnel;
mod users;
mod volume;

pub mod fake;
pub mod packages;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use disks::Disks;
pub use engine::{Disk, Engine, EngineConfig, EngineStatus, Link, LinkState, Progress};
pub use error::Result;
pub use executor::{Executor, Observed};
pub use mounts::written_bytes;
pub use preflight::{check_engine, check_owners};
pub use scratch::Scratch;
pub use selinux::selinux_risks;
pub use storage::{LocalCopy, Owner, Plan, Storage, Survey};
pub use tunnel::{check_encryption, tunnel_addresses, tunnel_name};

/// Ignores poisoning, because no value in this crate is left half changed by a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
