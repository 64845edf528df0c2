//! Copies the events of applied log entries into the journal of this node.

use std::sync::Arc;

use farm_consensus::Handle;
use farm_core::id::NodeId;
use farm_core::state::Snapshot;
use farm_telemetry::journal::{Journal, Record};
use tokio::sync::watch;

/// Copies the events of the log into `journal`, from this call on.
pub fn record_log_events(raft: &Handle, journal: Journal) -> impl Future<Output = ()> + Send + use<> {
    follow(raft.me(), raft.events(), raft.state(), journal)
}

async fn follow(
    me: NodeId,
    mut events: tokio::sync::broadcast::Receiver<farm_consensus::LogEvent>,
    state: watch::Receiver<Arc<Snapshot>>,
    journal: Journal,
) {
    loop {
        match events.recv().await {
            Ok(log_event) => {
                // Release the borrow before writing to the journal, because it blocks the publisher of the state.
                let epoch = state.borrow().state.epoch.0;
                journal.put(record(me, &log_event, epoch));
            }
            Err(tokio::sync::broadcast::error::RecvError::Lagged(missed)) => {
                tracing::warn!(missed, "events lost for the journal");
            }
            Err(tokio::sync::broadcast::error::RecvError::Closed) => return,
        }
    }
}

fn record(me: NodeId, log_event: &farm_consensus::LogEvent, epoch: u64) -> Record {
    let farm_consensus::LogEvent { entry, event, at_ms, late, .. } = log_event;
    Record {
        id: format!("log-{}.{}", entry.index, log_event.position),
        time_unix_ms: *at_ms,
        node: me.0,
        kind: event.kind.code().as_str().into(),
        resource: event.kind.resource(),

        // A cause refers to a log entry by the id of its first event.
        cause: event.cause.map(|e| format!("log-{}.0", e.index)).unwrap_or_default(),
        index: entry.index,
        epoch,
        also: event.kind.also(),
        late: *late,
        ..Record::saying(event.kind.text())
    }
}
