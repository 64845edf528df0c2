//! Grows this server's volume to the size of the newest revision, and then, on the primary, its file system.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use farm_core::Problem;
use farm_core::mirror::{Data, EngineRole};
use farm_host::blocking;
use farm_mirror::{Executor, Observed};
use farm_module::{EngineKind, Replicate};
use tokio::sync::Notify;
use tokio::time::Instant;

/// The first pause between two attempts. The peer usually grows within it.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// The longest one, while a disk is full or the peer is stopped.
const PAUSE_MAX: Duration = Duration::from_secs(16);

/// The progress towards one size.
#[derive(Default)]
pub(super) struct Growth {
    /// The size of the volume and the wanted one. The other fields start again when one of them changes.
    sizes: (u64, u64),
    retry_at: Option<Instant>,
    pause: Duration,
    /// There is space, and the engine must stop.
    detaches: bool,
    /// A growth has failed after the engine had stopped, so the application is not stopped for it again.
    has_failed_detached: bool,
    /// The file system is known to fill the volume.
    is_extended: bool,
    /// The file system is known not to.
    lags: bool,
    /// On its own thread, because it may wait for a frozen engine that only the driver can free.
    extension: Option<JoinHandle<Result<bool, Problem>>>,
    /// The last problem, so that it is reported once.
    problem: Option<Problem>,
}

impl Growth {
    /// Whether the engine must stop, so that the volume can grow.
    pub fn detaches(&self) -> bool {
        self.detaches
    }

    /// Whether the application does not have the wanted space yet.
    pub fn is_pending(&self, observed: &Observed) -> bool {
        self.sizes.0 < self.sizes.1 || (self.lags && observed.engine.mounted)
    }

    /// Grows the volume if that is due. Returns whether `observed` is outdated now; an error is a new problem.
    pub async fn grow(
        &mut self,
        executor: Arc<Executor>,
        observed: &Observed,
        wanted: &Replicate,
    ) -> Result<bool, Problem> {
        let (engine, size) = (observed.engine, observed.size.unwrap_or(wanted.size));
        if self.sizes != (size, wanted.size) {
            let lags = self.lags || (self.sizes.0 > 0 && size > self.sizes.0);
            *self = Self { sizes: (size, wanted.size), lags, ..Self::default() };
        }
        let is_down = engine.role == EngineRole::Down;
        let is_due = match wanted.engine {
            EngineKind::Drbd => self.is_due() && engine.can_grow_online() && observed.verification.is_none(),
            EngineKind::Md if self.detaches => is_down,
            EngineKind::Md => {
                self.is_due() && (is_down || (engine.data != Data::Failed && !self.has_failed_detached))
            }
        };
        if size >= wanted.size || !is_due {
            return Ok(false);
        }
        let result = blocking(move || executor.grow()).await;
        self.back_off();
        self.detaches = result.is_ok() && wanted.engine == EngineKind::Md && !is_down;
        self.has_failed_detached |=
            is_down && result.as_ref().is_err_and(|problem| problem.code != "mirror_no_space");
        result.or_else(|problem| self.fail(problem)).map(|()| true)
    }

    /// Starts to extend the file system of a primary if that is due, and collects the result. An error is a new problem.
    pub fn extend(
        &mut self,
        executor: Arc<Executor>,
        is_possible: bool,
        wake: &Arc<Notify>,
    ) -> Result<(), Problem> {
        if let Some(ended) = self.extension.take_if(|thread| thread.is_finished()) {
            let result = ended.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            self.is_extended = result == Ok(true);
            self.lags = !self.is_extended;
            if self.lags {
                self.back_off();
            }
            return result.map(drop).or_else(|problem| self.fail(problem));
        }
        let has_grown = self.sizes.0 >= self.sizes.1;
        if is_possible && has_grown && !self.is_extended && self.extension.is_none() && self.is_due() {
            let wake = wake.clone();
            let job = move || {
                let result = executor.extend_file_system();
                wake.notify_one();
                result
            };
            // If the system has no thread to spare, the next turn tries again.
            self.extension = thread::Builder::new().name("farm-extend".into()).spawn(job).ok();
        }
        Ok(())
    }

    fn is_due(&self) -> bool {
        self.retry_at.is_none_or(|at| at <= Instant::now())
    }

    fn back_off(&mut self) {
        self.pause = (self.pause * 2).clamp(FIRST_PAUSE, PAUSE_MAX);
        self.retry_at = Some(Instant::now() + self.pause);
    }

    fn fail(&mut self, problem: Problem) -> Result<(), Problem> {
        let is_known = self.problem.replace(problem.clone()).is_some_and(|last| last.code == problem.code);
        if is_known { Ok(()) } else { Err(problem) }
    }
}
