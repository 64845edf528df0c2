//! What the tasks share that change the host beside the follower. No failover waits for them.

use std::sync::Arc;

use farm_core::Fact;
use farm_core::code::EventCode;
use farm_core::id::NodeId;
use farm_core::state::Snapshot;
use farm_telemetry::journal::Journal;
use tokio::sync::watch;

use crate::{HostView, stopped};

/// The handles of such a task.
#[derive(Clone)]
pub struct HostTask {
    /// This node.
    pub me: NodeId,
    /// The agreed state.
    pub states: watch::Receiver<Arc<Snapshot>>,
    /// The host.
    pub view: Arc<HostView>,
    /// Records failures.
    pub journal: Journal,
    /// Set when the node stops. The task holds it until it has undone its changes.
    pub stop: watch::Receiver<bool>,
}

impl HostTask {
    /// Waits while the log is being replayed, because the kernel has newer settings then. Returns `false` if the node stops.
    pub(crate) async fn begins(&mut self) -> bool {
        let mut resumed = self.view.resumed.subscribe();
        let resumed = async { resumed.wait_for(|resumed| *resumed).await.is_ok() };
        tokio::select! {
            biased;
            () = stopped(&mut self.stop) => false,
            resumed = resumed => resumed,
        }
    }
}

/// The last failure of a task, so that retries do not report it again.
#[derive(Default)]
pub(crate) struct Trouble(Option<Fact>);

impl Trouble {
    pub(crate) fn report(&mut self, journal: &Journal, failure: Option<Fact>) {
        if let Some(text) = failure.clone().filter(|_| failure != self.0) {
            journal.note_about(EventCode::HostRefused, "filter", text, "");
        }
        self.0 = failure;
    }

    pub(crate) fn lasts(&self) -> bool {
        self.0.is_some()
    }
}
