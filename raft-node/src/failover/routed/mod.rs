//! The tasks of routed addresses ([`farm_core::routed`]): one has their routes announced, and one checks their paths.

mod announcer;
mod paths;

use std::sync::{Arc, PoisonError};

use farm_consensus::{Cluster, Peers};
use farm_core::id::NodeId;
use farm_core::reach::Reach;
use farm_lease::{LastRenewals, LeaseHandle};
use farm_supervisor::Modules;
use farm_traffic::HostView;

pub use self::announcer::announce_routes;
pub use self::paths::{check_paths, has_routing_daemon};
use super::prober::ProbeResults;

/// What both tasks work with.
#[derive(Clone)]
pub struct RoutedContext {
    /// The agreed state.
    pub cluster: Cluster,
    /// Calls the other servers.
    pub peers: Peers,
    /// The lease of this node.
    pub lease: LeaseHandle,
    /// The filter and the interfaces of this node.
    pub host: Arc<HostView>,
    /// Runs the script `attract`.
    pub modules: Arc<Modules>,
    /// The last renewal of each node.
    pub heard: LastRenewals,
    /// Has the results of the prober, and receives those of the check.
    pub results: Arc<ProbeResults>,
}

impl RoutedContext {
    /// The probe results that another node has sent with its renewals. Only an elector receives them.
    fn reach_of(&self, node: NodeId) -> Option<Reach> {
        if node == self.cluster.me() || self.cluster.absence(node).is_some() {
            return None;
        }
        self.heard.lock().unwrap_or_else(PoisonError::into_inner).get(&node)?.aside.reach.clone()
    }
}
