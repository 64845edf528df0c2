//! What is not green and why: conditions, the status of the cluster, and the explanation of incidents.

mod applications;
mod conditions;
pub mod events;
mod foresight;
mod incidents;
mod log_events;
pub mod mirrors;
#[cfg(test)]
mod mirrors_test;
mod outage;
pub mod reach;
mod recommendations;
mod restarts;
mod services;
pub(crate) mod slow_paths;
pub mod status;
mod traffic;
pub(crate) mod unheard;

use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(crate) use applications::{failing_servers, service_findings, service_obstacle};
use conditions::ConditionHistory;
use farm_consensus::{Cluster, Peers};
use farm_core::id::NodeId;
use farm_core::observation::EarlierOwners;
use farm_lease::LeaseHandle;
use farm_proto::v1;
use farm_traffic::HostView;
pub use incidents::record_observations;
use incidents::{IncidentList, ShownIncident};
pub use log_events::record_log_events;
pub use outage::Outages;
pub use traffic::TrafficHistory;

use crate::tiebreak::TieBreaker;

/// Interval at which conditions are checked while no client asks.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Reports the conditions of a part above this one. A new feature adds a source in `daemon/start.rs`.
pub type ConditionSource = Box<dyn Fn() -> Vec<v1::Condition> + Send + Sync>;

/// The health of the cluster, as this node sees it.
pub struct Health {
    /// The name of this node.
    pub name: String,
    /// The agreed state, and the leader.
    pub cluster: Cluster,
    /// Calls nodes.
    pub peers: Peers,
    /// The lease of this node.
    pub lease: LeaseHandle,
    /// The filter and the interfaces of this node.
    pub host: Arc<HostView>,
    /// The tie-break.
    pub tie_break: Arc<TieBreaker>,
    /// Further conditions, in the order of the output.
    pub sources: Vec<ConditionSource>,
    /// `[http] open` of this node.
    pub configured_open: Option<bool>,
    /// When each condition began.
    pub history: Mutex<ConditionHistory>,
    /// The servers that had the clients before.
    pub earlier_owners: Mutex<EarlierOwners>,
    /// The incident that the status showed last.
    pub incident: Mutex<ShownIncident>,
    /// The incidents that were listed last.
    pub incidents: IncidentList,
}

impl Health {
    /// The conditions that this node knows without asking the others.
    #[must_use]
    pub fn conditions(&self) -> Vec<v1::Condition> {
        conditions::conditions(self)
    }

    /// The leader that is shown; `None` during the condition `no_leader`.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        conditions::leader(self)
    }

    /// What would make the farm safer.
    #[must_use]
    pub fn recommendations(&self) -> Vec<v1::Recommendation> {
        recommendations::of(&self.cluster.snapshot().state, self.cluster.me(), self.configured_open)
    }

    /// The status of the cluster. It asks every node that responds.
    pub async fn status(&self) -> v1::StatusResponse {
        status::of(self).await.0
    }

    /// The status with the current or last incident, for clients.
    pub async fn status_with_incident(&self) -> v1::StatusResponse {
        let status = self.status().await;
        let incident = incidents::recent(self, &status).await;
        v1::StatusResponse { incident, ..status }
    }

    /// The status, and the reports of the nodes from which it was built.
    pub(crate) async fn status_with_reports(&self) -> (v1::StatusResponse, status::NodeReports) {
        status::of(self).await
    }

    /// The reports of the nodes.
    pub(crate) async fn reports(&self) -> status::NodeReports {
        status::fetch_reports(self, &self.cluster.snapshot().state).await
    }

    /// Explains an incident from the records of all nodes.
    pub async fn why(&self, request: v1::WhyRequest) -> v1::WhyResponse {
        incidents::why(self, request).await
    }

    /// Lists the incidents and the changes from the records of all nodes, and the availability that follows from them.
    pub async fn list_incidents(&self, request: &v1::IncidentsRequest) -> v1::IncidentsResponse {
        self.incidents.select(self, request).await
    }

    /// The traffic that the servers have recorded.
    pub async fn traffic(&self, request: &v1::HistoryRequest) -> v1::HistoryResponse {
        traffic::of_servers(self, request).await
    }

    /// Checks periodically, so that the age of a condition does not depend on when a client first asks.
    pub async fn track_conditions(self: Arc<Self>) {
        loop {
            drop(self.conditions());
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}
