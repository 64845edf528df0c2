//! Checks once a second whether this server serves the clients of its services ([`farm_core::service`]).

mod facts;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use farm_consensus::{Cluster, Peers};
use farm_core::id::NodeId;
use farm_core::model::{Module, Node, Readiness, ServiceKey};
use farm_core::service::{Obstacle, Site};
use farm_core::state::ClusterState;
use farm_core::time::BootTime;
use farm_proto::v1;
use farm_traffic::{Alarm, HostView};
use tokio::sync::mpsc;

use self::facts::FactReader;
use super::prober::ProbeResults;

/// Clients repeat a SYN after a second, so a shorter interval would show nothing earlier.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// What the check works with.
pub struct ClientCheck {
    /// The agreed state.
    pub cluster: Cluster,
    /// Calls the other servers.
    pub peers: Peers,
    /// The filter and the interfaces of this node.
    pub host: Arc<HostView>,
    /// Receives the results.
    pub results: Arc<ProbeResults>,
}

impl ClientCheck {
    /// Runs until it is cancelled. `alarms` reports changes of the firewall.
    pub async fn run(self, alarms: mpsc::Receiver<Alarm>) {
        let mut reader = FactReader::new(alarms);
        let mut seen: BTreeMap<ServiceKey, (Obstacle, BootTime)> = BTreeMap::new();
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let snapshot = self.cluster.snapshot();
            let state = &snapshot.state;
            let Some(own) = state.nodes.get(&self.cluster.me()) else { continue };
            let services = open_services(state, own);
            let facts = reader.read(&self.peers, state, own, &services).await.unwrap_or_default();
            self.host.sample(state, own.id);
            let (now, before, mut faults) = (farm_lease::now(), std::mem::take(&mut seen), Vec::new());
            for (service, facts) in facts {
                let Some(obstacle) = facts.obstacle(SocketAddr::new(service.0.ip, service.2)) else {
                    continue;
                };
                let Some((name, module)) = state.module_of(service.0) else { continue };
                let since = before.get(&service).filter(|old| old.0 == obstacle).map_or(now, |old| old.1);
                seen.insert(service, (obstacle, since));
                if obstacle.grace(module.has_application()).is_some_and(|grace| now.since(since) >= grace) {
                    let (code, cause, next) =
                        obstacle.describe(&Site { node: &own.name, module: name, service });
                    let since_ms = now.since(since).as_millis();
                    faults.push(v1::Condition {
                        since_ms,
                        ..farm_wire::condition(code, &name.0, cause, &next)
                    });
                }
            }
            self.results.put_services(v1::ServiceReport { faults, routed: reader.routed() });
        }
    }
}

/// The services for which `own` gets clients, or may get them.
fn open_services(state: &ClusterState, own: &Node) -> BTreeSet<ServiceKey> {
    let is_open = |module: &&Module| {
        state.may_serve(own, module) || (module.readiness(own.id) == Readiness::Open && owns(module, own.id))
    };
    state.modules.values().filter(is_open).flat_map(|module| module.services.keys().copied()).collect()
}

fn owns(module: &Module, node: NodeId) -> bool {
    module.assignment.iter().any(|bucket| bucket.current == Some(node))
}
