//! The known causes of a large idle daemon. A separate program, because other tests would change the memory that it measures.

use std::hint::black_box;
use std::sync::{Arc, Mutex};

use farm_dataplane::realtime::lock_memory;
use farm_store::{OpenOptions, Store};
use nix::libc::{MCL_CURRENT, MCL_FUTURE, MCL_ONFAULT};
use nix::sys::mman::{MlockAllFlags, mlockall};

const MIB: usize = 1 << 20;

/// Bytes of anonymous memory that this process has in RAM.
fn resident() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() << 10
}

/// The locked memory that `work` and its result keep, in MiB. Measurements take turns.
fn kept_by<T>(work: impl FnOnce() -> T) -> usize {
    static LOCKED: Mutex<bool> = Mutex::new(false);
    let mut locked = LOCKED.lock().unwrap();
    if !std::mem::replace(&mut *locked, true) {
        lock_memory().unwrap();
        // The daemon locks before it starts threads. Here their heaps exist already, and would be filled as they grow.
        mlockall(MlockAllFlags::from_bits_retain(MCL_CURRENT | MCL_FUTURE | MCL_ONFAULT)).unwrap();
    }
    let before = resident();
    let _result = work();
    resident().saturating_sub(before) / MIB
}

#[test]
fn an_empty_store_needs_little_memory() {
    let dir = tempfile::tempdir().unwrap();
    let options = OpenOptions { allow_volatile: true, ..OpenOptions::new(Arc::new(|_| {})) };
    let kept = kept_by(|| Store::open(dir.path(), &options).unwrap());
    assert!(kept < 10, "{kept} MiB: see the features of sled in Cargo.toml");
}

#[test]
fn large_blocks_leave_locked_memory_when_freed() {
    // Twice, because glibc always unmaps the first one.
    let kept = kept_by(|| (0..2).for_each(|_| drop(black_box(vec![1_u8; 24 * MIB]))));
    assert!(kept < 10, "{kept} MiB");
}
