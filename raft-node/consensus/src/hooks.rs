//! Callbacks for changes of the log, which run before Raft acknowledges the change.

use std::time::Duration;

use farm_core::command::Command;
use farm_core::id::EntryId;
use farm_core::state::Snapshot;

/// Is notified of every change of the durable log **before** Raft is. This installs the elector's fences (any Move or
/// Seal in the local log, committed or not) before the append is acknowledged to the leader.
///
/// Order of the calls: `installed` with the recovered snapshot and `appended` for every recovered entry before Raft
/// starts; then, from the store's writer thread, each change after it is durable and before it is acknowledged. After
/// a purge the fences of the applied state stand in for those of the entries that are gone.
///
/// A call may block only for the handover to the lease thread, because it delays all of Raft's writes.
pub trait LogWatch: Send + Sync + 'static {
    /// `entry` is durable in this node's log.
    fn appended(&self, entry: EntryId, command: &Command);

    /// Reports how long an append took to become durable, for metrics.
    fn flushed(&self, _took: Duration) {}

    /// The entries after index `after` (`None`: all entries) have been durably removed.
    fn truncated(&self, after: Option<u64>);

    /// The state was replaced by a durable snapshot, which stands for the log up to `snapshot.last_applied`.
    fn installed(&self, snapshot: &Snapshot);
}
