//! Runs nft in the background, because other rulesets can delay it, and the assignment of clients must not wait. One job
//! runs at a time. The guard's own timeout ends a job that hangs.

use std::io;

use farm_dataplane::guard::{Guard, GuardError, GuardState};
use tokio::task::{JoinHandle, spawn_blocking};

/// The result of a job.
#[derive(Debug)]
pub enum JobResult {
    /// The state of the kernel's table, compared with this guard.
    Checked(Guard, Result<GuardState, GuardError>),
    /// The result of reinstalling this guard.
    Reinstall(Guard, Result<(), GuardError>),
    /// The job panicked or was cancelled.
    Failed(GuardError),
}

#[derive(Debug)]
enum Job {
    Check(Guard),
    Reinstall(Guard),
}

impl Job {
    fn run(self) -> JobResult {
        match self {
            Self::Check(guard) => {
                let state = guard.present();
                JobResult::Checked(guard, state)
            }
            Self::Reinstall(guard) => {
                let put = guard.reinstall();
                JobResult::Reinstall(guard, put)
            }
        }
    }
}

/// The running job, and at most one queued job.
#[derive(Debug, Default)]
pub struct GuardWorker {
    job: Option<JoinHandle<JobResult>>,
    next: Option<Job>,
}

impl GuardWorker {
    /// Checks `guard` after the running job, unless another job is already queued.
    pub fn check(&mut self, guard: Option<Guard>) {
        if let Some(guard) = guard.filter(|_| self.next.is_none()) {
            self.begin(Job::Check(guard));
        }
    }

    /// Reinstalls `guard`. This replaces a queued check.
    pub fn reinstall(&mut self, guard: Guard) {
        self.begin(Job::Reinstall(guard));
    }

    fn begin(&mut self, job: Job) {
        if self.job.is_none() {
            self.job = Some(spawn_blocking(|| job.run()));
        } else {
            self.next = Some(job);
        }
    }

    /// Waits for the result of the running job. Never returns if there is none. Cancel-safe.
    pub async fn done(&mut self) -> JobResult {
        let Some(job) = &mut self.job else { return std::future::pending().await };
        let ended = job.await;
        self.job = None;
        if let Some(next) = self.next.take() {
            self.begin(next);
        }
        ended.unwrap_or_else(|error| JobResult::Failed(GuardError::Run(io::Error::other(error))))
    }
}
