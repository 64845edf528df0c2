//! What `api` and `metrics` get from the daemon. The parts below them take only the handles that they use.

use std::path::PathBuf;
use std::sync::Arc;

use farm_auth::Credentials;
use farm_consensus::{Cluster, Peers, Proposer};
use farm_core::Problem;
use farm_lease::LeaseHandle;
use farm_proto::v1;
use farm_supervisor::Modules;
use farm_telemetry::journal::Journal;
use farm_traffic::HostView;

use crate::config::Config;
use crate::failover::fencing::Flushes;
use crate::health::{Health, TrafficHistory};
use crate::membership::admission::Admission;
use crate::operations::console::Console;
use crate::operations::notify::Notifier;
use crate::tiebreak::TieBreaker;

/// The calls that work without a cluster. `daemon` implements them.
#[tonic::async_trait]
pub trait Lifecycle: Send + Sync {
    /// Creates a cluster with this node as its only member.
    async fn found(self: Arc<Self>, request: v1::InitRequest) -> Result<v1::InitResponse, Problem>;

    /// Joins the cluster of the node at `request.peer`.
    async fn join(
        self: Arc<Self>,
        request: v1::JoinClusterRequest,
    ) -> Result<v1::JoinClusterResponse, Problem>;

    /// The settings of `farmd.toml`.
    fn config(&self) -> &Config;
    /// The settings of the console, which can change while the daemon runs.
    fn console(&self) -> Arc<Console>;

    /// The handles, while this node belongs to a cluster.
    fn handles(&self) -> Option<Arc<Handles>>;

    /// The condition of a node that was a member, and is none now.
    fn why_outside(&self) -> Option<v1::Condition>;
}

/// The running parts of a node that belongs to a cluster.
pub struct Handles {
    /// The name of this node.
    pub name: String,
    /// The agreed state, and the leader.
    pub cluster: Cluster,
    /// Proposes commands.
    pub proposer: Proposer,
    /// Calls nodes.
    pub peers: Peers,
    /// The keys of this node.
    pub credentials: Credentials,
    /// Invites and admits nodes.
    pub admission: Arc<Admission>,
    /// Records events.
    pub journal: Journal,
    /// The lease of this node.
    pub lease: LeaseHandle,
    /// The filter and the interfaces of this node.
    pub host: Arc<HostView>,
    /// The applications on this node.
    pub modules: Arc<Modules>,
    /// The tie-break.
    pub tie_break: Arc<TieBreaker>,
    /// Conditions, status and incidents.
    pub health: Arc<Health>,
    /// The traffic of this node.
    pub traffic: Arc<TrafficHistory>,
    /// Sends notifications.
    pub notifier: Arc<Notifier>,
    /// How long the store takes to make entries durable.
    pub flushes: Arc<Flushes>,
    /// The directory of the store.
    pub store_dir: PathBuf,
}
