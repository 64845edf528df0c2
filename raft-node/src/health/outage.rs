//! Records when this node loses its lease and when a module is not served. `why` derives the length of an outage from this.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use farm_consensus::Cluster;
use farm_core::code::EventCode;
use farm_core::id::NodeId;
use farm_core::lease::Timing;
use farm_core::model::ModuleName;
use farm_core::outage::{Change, LeaseWatch, Look, ServiceWatch, peer_may_accept};
use farm_core::state::ClusterState;
use farm_core::time::BootTime;
use farm_lease::LeaseHandle;
use farm_telemetry::journal::{Journal, KEPT, Record, now_ms};
use farm_traffic::HostView;

/// Determines the precision of an outage's length.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// When this node lost its lease.
#[derive(Clone)]
struct LeaseLoss {
    /// The id of the event that recorded the loss.
    event: String,
    at: BootTime,
    /// The same instant. Modules that are not served because of it are noted with exactly this time.
    time_unix_ms: u64,
}

/// Records the start and the end of outages.
pub struct Outages {
    /// The name of this node.
    pub name: String,
    /// The agreed state, and the leader.
    pub cluster: Cluster,
    /// Records events.
    pub journal: Journal,
    /// The lease of this node.
    pub lease: LeaseHandle,
    /// The filter and the interfaces of this node.
    pub host: Arc<HostView>,
}

impl Outages {
    /// Polls the lease and the modules until it is cancelled.
    pub async fn run(self) {
        // The ids of the events that recorded the loss of the lease, and each unserved module, with whether there was a lease.
        let (lost, mut noted) = unfinished_outages(&self.journal);
        let mut leases = LeaseWatch::new(lost.is_some());
        let mut services = ServiceWatch::new(noted.keys().cloned().collect());
        let mut loss = lost.map(|event| LeaseLoss { event, at: farm_lease::now(), time_unix_ms: now_ms() });
        loop {
            let snapshot = self.cluster.snapshot();
            let look = self.sample_lease(&snapshot.state);
            // A freeze within the sample would pair the time before it with the lease after it, and hide the lapse.
            if Duration::from_nanos(farm_lease::now().since(look.now).0) >= POLL_INTERVAL {
                continue;
            }
            let (now, leased) = (look.now, look.deadline > look.now);
            for (at, change) in leases.look(look) {
                let cause = loss.take().map(|loss| loss.event).unwrap_or_default();
                let time_unix_ms = now_ms().saturating_sub(farm_lease::now().since(at).as_millis());
                let event = self.record_change(time_unix_ms, &change, leased, &cause);
                let is_lost = !matches!(change, Change::LeaseRegained { .. });
                loss = is_lost.then_some(LeaseLoss { event, at, time_unix_ms });
            }
            let here = || LeaseLoss { event: String::new(), at: now, time_unix_ms: now_ms() };
            let since = loss.clone().unwrap_or_else(here);
            // Normally the leader records this. A node without a lease cannot know whether another node does.
            let should_record = !leased || self.cluster.leads();
            let serves = |node| self.may_accept(&snapshot.state, node);
            for change in services.look(&snapshot.state, (now, since.at), serves) {
                match &change {
                    Change::ServiceResumed { module, .. } => {
                        // The node that recorded the start records the end, unless it has failed meanwhile.
                        let stopped = noted.remove(module);
                        if should_record || stopped.is_some() {
                            let (event, leased) = stopped.unwrap_or((String::new(), leased));
                            self.record_change(now_ms(), &change, leased, &event);
                        }
                    }
                    Change::ServiceStopped { module } if should_record => {
                        let event = self.record_change(since.time_unix_ms, &change, leased, &since.event);
                        noted.insert(module.clone(), (event, leased));
                    }
                    _ => {}
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn sample_lease(&self, state: &ClusterState) -> Look {
        let now = farm_lease::now();
        let silence = Timing::of(state.profile).silence();
        let heard = |node| {
            node == self.cluster.me() || self.cluster.heard(node).is_some_and(|h| now.since(h.at) <= silence)
        };
        let missing: BTreeSet<NodeId> =
            state.electors.all().into_iter().filter(|node| !heard(*node)).collect();
        Look {
            now,
            deadline: BootTime(self.lease.deadline()),
            lapses: self.lease.readings.lapses.load(Ordering::Relaxed),
            missing: (state.names(&missing), !state.electors.majority(heard)),
        }
    }

    /// Whether a node may accept clients, as far as this one knows.
    fn may_accept(&self, state: &ClusterState, node: NodeId) -> bool {
        if node == self.cluster.me() {
            return self.lease.is_valid() && self.host.attached() && self.host.sound();
        }
        peer_may_accept(self.cluster.absence_in(state, node), state.restarting(node), farm_lease::now())
    }

    fn record_change(&self, time_unix_ms: u64, change: &Change, leased: bool, cause: &str) -> String {
        let (resource, also) = match change {
            Change::QuorumLost { missing } => (self.name.clone(), missing.clone()),
            Change::LeaseLost { .. } | Change::LeaseRegained { .. } => (self.name.clone(), Vec::new()),
            Change::ServiceStopped { module } | Change::ServiceResumed { module, .. } => {
                (module.0.clone(), Vec::new())
            }
        };
        self.journal.add(Record {
            time_unix_ms,
            node: self.cluster.me().0,
            kind: change.code().as_str().into(),
            resource,
            isolated: !leased
                && matches!(change, Change::ServiceStopped { .. } | Change::ServiceResumed { .. }),
            inexact: matches!(change, Change::ServiceResumed { after: None, .. }),
            cause: cause.into(),
            also,
            late: !matches!(change, Change::LeaseRegained { .. } | Change::ServiceResumed { .. }),
            ..Record::saying(change.text(&self.name, leased))
        })
    }
}

/// The event ids of the outages that an earlier run or membership recorded without an end: for the lease, and per module.
fn unfinished_outages(journal: &Journal) -> (Option<String>, BTreeMap<ModuleName, (String, bool)>) {
    let (mut lost, mut stopped) = (None, BTreeMap::new());
    for record in journal.tail(KEPT).0 {
        match EventCode::parse(&record.kind) {
            Some(EventCode::QuorumLost | EventCode::LeaseLost) => lost = Some(record.id),
            Some(EventCode::LeaseRegained) => lost = None,
            Some(EventCode::ServiceStopped) => {
                stopped.insert(ModuleName(record.resource), (record.id, record.cause.is_empty()));
            }
            Some(EventCode::ServiceResumed | EventCode::ModuleRemoved) => {
                stopped.remove(&ModuleName(record.resource));
            }
            _ => {}
        }
    }
    (lost, stopped)
}
