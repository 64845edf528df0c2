//! The tasks of a member, and the runtime on which each one runs.

use std::sync::{Mutex, PoisonError};

use farm_core::{Problem, fact};
use farm_dataplane::realtime;
use futures::FutureExt;
use tokio::runtime::{EnterGuard, Runtime};
use tokio::task::{AbortHandle, JoinSet};

/// One for the driver, one for the follower, which may wait for nft.
const CONTROL_THREADS: usize = 2;

/// Owns tasks. All of them are level-triggered, so they can be cancelled at any await.
pub(super) struct Tasks {
    all: Mutex<JoinSet<()>>,
    control: UrgentRuntime,
    /// Separate from `control`, because the kernel blocks the sender of a request while any program changes an interface.
    netlink: UrgentRuntime,
}

impl Tasks {
    pub(super) fn new() -> Result<Self, Problem> {
        Ok(Self {
            all: Mutex::default(),
            control: UrgentRuntime::start("farm-control", CONTROL_THREADS)?,
            netlink: UrgentRuntime::start("farm-netlink", 1)?,
        })
    }

    /// While the guard lives, new sockets are served with high priority, so urgent tasks may wait for them.
    pub(super) fn enter_netlink(&self) -> EnterGuard<'_> {
        self.netlink.get().enter()
    }

    /// Runs `task` on `farm-api`, with normal priority.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        lock(&self.all).spawn(task)
    }

    /// Runs `task` on `farm-control`, with high priority, because a failover waits for it.
    pub(super) fn spawn_urgent(&self, task: impl Future<Output = ()> + Send + 'static) {
        lock(&self.all).spawn_on(task, self.control.get().handle());
    }

    pub(super) fn abort_all(&self) {
        lock(&self.all).abort_all();
    }
}

/// Threads with real-time priority; `None` only during the drop.
struct UrgentRuntime(Option<Runtime>);

impl UrgentRuntime {
    fn start(name: &str, threads: usize) -> Result<Self, Problem> {
        start_threads(name, threads, realtime::prefer).map(|runtime| Self(Some(runtime)))
    }

    fn get(&self) -> &Runtime {
        self.0.as_ref().expect("it is taken only by drop")
    }
}

impl Drop for UrgentRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // The last reference may go away on another runtime, where blocking is not allowed.
            runtime.shutdown_background();
        }
    }
}

pub(crate) fn start_threads(name: &str, threads: usize, on_start: fn()) -> Result<Runtime, Problem> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name(name)
        .on_thread_start(on_start)
        .enable_all()
        .build();
    runtime.map_err(|e| {
        Problem::new(
            "no_runtime",
            fact!("no_runtime", "cannot start threads: {error}", error = e),
            "systemctl status farmd",
        )
    })
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    // Every change is one step, so a panic cannot leave the value inconsistent.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Aborts the process if `work` panics, because the daemon would look alive but no longer decide or apply anything. The
/// lease then expires, and the node stops accepting clients.
pub(super) async fn abort_on_panic(what: &'static str, work: impl Future<Output = ()>) {
    if std::panic::AssertUnwindSafe(work).catch_unwind().await.is_err() {
        tracing::error!("the {what} panicked");
        std::process::abort();
    }
}
