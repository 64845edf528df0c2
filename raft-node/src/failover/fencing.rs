//! Installs the fences of a log entry before the entry is acknowledged as durable.

use std::sync::Arc;
use std::time::Duration;

use farm_consensus::LogWatch;
use farm_core::command::{Command, Trait};
use farm_core::id::EntryId;
use farm_core::lease::AppliedFences;
use farm_core::state::Snapshot;
use farm_lease::{LeaseHandle, Order};
use farm_telemetry::histogram::SharedHistogram;
use tokio::sync::watch;

/// Histogram bounds in seconds: from a fast disk to a delay that costs the leadership.
const FLUSHES: [f64; 12] = [0.0001, 0.0003, 0.001, 0.003, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 3.0];

/// How long the store takes to make entries durable.
pub type Flushes = SharedHistogram<{ FLUSHES.len() }>;

/// Raft calls this for every change of the durable log, before it acknowledges the change.
pub struct Fencing {
    pub lease: LeaseHandle,
    pub appended: watch::Sender<u64>,
    pub flushes: Arc<Flushes>,
}

impl Fencing {
    pub fn new(lease: LeaseHandle, appended: watch::Sender<u64>) -> Self {
        Self { lease, appended, flushes: Arc::new(SharedHistogram::new(&FLUSHES)) }
    }
}

impl LogWatch for Fencing {
    fn appended(&self, entry: EntryId, command: &Command) {
        let (fences, leases) = (command.fences(), command.has(Trait::Leases).then(|| command.clone()));
        if !fences.is_empty() || leases.is_some() {
            self.lease.fence(entry, fences, leases);
        }
        self.appended.send_replace(entry.index);
    }

    fn flushed(&self, took: Duration) {
        self.flushes.add(took);
    }

    fn truncated(&self, after: Option<u64>) {
        self.lease.give(Order::Truncated(after.unwrap_or(0)));
    }

    fn installed(&self, snapshot: &Snapshot) {
        let fences: AppliedFences = snapshot.state.applied_fences(snapshot.last_applied.index);
        self.lease.install(fences);
    }
}
