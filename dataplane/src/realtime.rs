//! Who goes first when every core is busy: the lease thread, then what carries a failover (Raft, its store, driver
//! and follower), then everybody else. A node that burns its cores keeps its lease and its vote. And locked memory, so that
//! none of them waits for the disk.

use std::fmt;
use std::io;
use std::sync::Once;

use farm_common::layout::Slot;
use nix::sys::mman::{MlockAllFlags, mlockall};

/// The lease thread: above everything else of Farm, below the kernel's own threads (migration, watchdog: 99).
pub const FIRST: u8 = 20;
/// The path of a failover. The kernel leaves 5 % of each core to others (`sched_rt_runtime_us`).
const PREFERRED: u8 = 5;
/// More than the deepest call of a real-time thread takes.
const STACK: usize = 256 * 1024;
/// Allocations of this size or more get their own mapping. A table is smaller, so the lease thread frees one without `munmap`.
const LARGE_BLOCK: i32 = 1 << 20;
const _: () = assert!(size_of::<Slot>() < LARGE_BLOCK as usize);

/// What could not be had. The daemon runs on, with thinner margins: a lease may lapse when the machine is busy.
#[derive(Debug)]
pub enum Degraded {
    /// The thread stays in the ordinary scheduling class.
    Scheduling(io::Error),
    /// Memory of the process may be paged out.
    Memory(io::Error),
}

impl fmt::Display for Degraded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scheduling(error) => write!(
                f,
                "the lease thread has no real-time priority ({error}); give farmd CAP_SYS_NICE or LimitRTPRIO=99"
            ),
            Self::Memory(error) => write!(
                f,
                "memory is not locked, so the lease thread may have to wait for the disk ({error}); give farmd CAP_IPC_LOCK or LimitMEMLOCK=infinity"
            ),
        }
    }
}

/// Keeps the memory of this process from being paged out. Call it before there are other threads: what is mapped by then, the
/// program and its libraries, is read in at once. What is mapped later is kept once it was touched, because stacks and arenas
/// of other threads would otherwise be filled in full.
///
/// # Errors
/// [`Degraded::Memory`].
pub fn lock_memory() -> Result<(), Degraded> {
    unmap_large_blocks_when_freed();
    let later = MlockAllFlags::MCL_FUTURE | MlockAllFlags::from_bits_retain(libc::MCL_ONFAULT);
    mlockall(MlockAllFlags::MCL_CURRENT)
        .and_then(|()| mlockall(later))
        .map_err(|e| Degraded::Memory(e.into()))
}

/// By default, glibc moves large blocks to the heap after it has freed the first one. A thread's heap never shrinks while it is
/// locked, so every peak would stay resident, such as the kernel's type information that aya reads to load the filter.
fn unmap_large_blocks_when_freed() {
    // SAFETY: both calls take and return integers, and glibc locks the settings while it changes them.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE_BLOCK);
        // The ratio that glibc keeps by default.
        libc::mallopt(libc::M_TRIM_THRESHOLD, 2 * LARGE_BLOCK);
    }
}

/// Puts the calling thread before everything else.
pub fn first() {
    go_before_others(FIRST);
}

/// Puts the calling thread before ordinary work.
pub fn prefer() {
    go_before_others(PREFERRED);
}

fn go_before_others(priority: u8) {
    static TOLD: Once = Once::new();
    if let Err(degraded) = become_realtime(priority) {
        // The same for every thread: said once.
        TOLD.call_once(|| tracing::warn!("{degraded}"));
    }
}

/// Puts the calling thread into `SCHED_RR` at `priority` (1–99). Threads that it starts afterwards are ordinary again
/// (`SCHED_RESET_ON_FORK`).
///
/// # Errors
/// [`Degraded::Scheduling`].
pub fn become_realtime(priority: u8) -> Result<(), Degraded> {
    touch_stack();
    round_robin(priority).map_err(Degraded::Scheduling)
}

/// Has the kernel fill as much of the stack as the thread will need, so that it never waits for a page.
#[inline(never)]
fn touch_stack() {
    std::hint::black_box([0_u8; STACK]);
}

/// Puts the calling thread into `SCHED_RR` at `priority`, and leaves memory as it is.
///
/// # Errors
/// What the kernel says against it.
pub fn round_robin(priority: u8) -> io::Result<()> {
    let parameters = libc::sched_param { sched_priority: i32::from(priority) };
    // SAFETY: the parameters outlive the call, which only reads them; 0 is the calling thread.
    let code =
        unsafe { libc::sched_setscheduler(0, libc::SCHED_RR | libc::SCHED_RESET_ON_FORK, &parameters) };
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locked_memory_does_not_fill_the_stacks_of_later_threads() {
        lock_memory().unwrap();
        let before = resident();
        let (wait, done) = std::sync::mpsc::channel::<()>();
        let stack = 64 << 20;
        let thread = std::thread::Builder::new().stack_size(stack).spawn(move || done.recv()).unwrap();
        let grown = resident() - before;
        drop(wait);
        assert!(thread.join().unwrap().is_err());
        assert!(grown < stack / 4, "{grown} bytes for a thread that waits");
    }

    /// Bytes of anonymous memory that this process has in RAM.
    fn resident() -> usize {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() << 10
    }

    #[test]
    fn an_impossible_priority_is_reported_and_harmless() {
        let degraded = std::thread::spawn(|| become_realtime(200)).join().unwrap();
        assert!(matches!(degraded, Err(Degraded::Scheduling(_))), "{degraded:?}");
    }

    #[test]
    fn the_thread_becomes_round_robin_but_its_children_do_not() {
        let (own, child) = std::thread::spawn(|| {
            become_realtime(10).unwrap();
            (policy(), std::thread::spawn(policy).join().unwrap())
        })
        .join()
        .unwrap();
        assert_eq!(own & !libc::SCHED_RESET_ON_FORK, libc::SCHED_RR);
        assert_eq!(child, libc::SCHED_OTHER);
    }

    fn policy() -> i32 {
        // SAFETY: takes and returns integers; 0 is the calling thread.
        unsafe { libc::sched_getscheduler(0) }
    }
}
