//! Reads what the kernel knows about the services of this server: sockets, firewall rules and routes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use farm_consensus::Peers;
use farm_core::id::NodeId;
use farm_core::model::{Node, OwnPorts, Ports, Protocol, Role, ServiceKey, VirtualIp};
use farm_core::service::LocalFacts;
use farm_core::state::ClusterState;
use farm_doctor::{Arrival, ServiceRules};
use farm_host::route;
use farm_host::sockets::SockDiag;
use farm_traffic::Alarm;
use futures::future::join_all;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The rules are read again after this time even without a notification, because the old iptables sends none.
const RULES_MAX_AGE: Duration = Duration::from_secs(60);
/// Reading the rules takes at most 1/N of the time, however large they are and however often they change.
const RULES_SHARE: u32 = 10;
/// How often a server without a default route asks whether its peers have one.
const ASK_ROUTES_EVERY: Duration = Duration::from_secs(10);

/// Reads the facts, and keeps those that are costly to read.
pub(super) struct FactReader {
    alarms: mpsc::Receiver<Alarm>,
    rules: BTreeMap<ServiceKey, ServiceRules>,
    rules_changed: bool,
    /// When the rules were read, and how long that took.
    rules_read: (Instant, Duration),
    /// Whether each local virtual IP has a default route.
    routes: BTreeMap<VirtualIp, bool>,
    /// The virtual IPs that had a default route here or on a peer. A flat network needs none.
    routable: BTreeSet<VirtualIp>,
    ask_routes_at: Instant,
}

impl FactReader {
    /// `alarms` reports changes of the rules.
    pub(super) fn new(alarms: mpsc::Receiver<Alarm>) -> Self {
        Self {
            alarms,
            rules: BTreeMap::new(),
            rules_changed: false,
            rules_read: (Instant::now(), Duration::ZERO),
            routes: BTreeMap::new(),
            routable: BTreeSet::new(),
            ask_routes_at: Instant::now(),
        }
    }

    /// The virtual IPs that have a default route now.
    pub(super) fn routed(&self) -> Vec<String> {
        self.routes.iter().filter(|(_, routed)| **routed).map(|(vip, _)| vip.to_string()).collect()
    }

    /// For each service whose rules were read, whether they may translate it.
    pub(super) fn translations(&self) -> impl Iterator<Item = (ServiceKey, bool)> {
        self.rules.iter().map(|(service, rules)| (*service, rules.translated))
    }

    pub(super) fn rules(&self, service: &ServiceKey) -> ServiceRules {
        self.rules.get(service).copied().unwrap_or(ServiceRules::UNKNOWN)
    }

    /// The facts of `services` on the server `own`.
    pub(super) async fn read(
        &mut self,
        peers: &Peers,
        state: &ClusterState,
        (own, own_ports): (&Node, &OwnPorts),
        services: &BTreeSet<ServiceKey>,
    ) -> Result<BTreeMap<ServiceKey, LocalFacts>, farm_host::Error> {
        self.read_rules(state, own, services).await;
        self.read_routes(peers, state, own.id, services).await;
        let mut facts = BTreeMap::new();
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            let wanted: Vec<ServiceKey> = services.iter().copied().filter(|key| key.1 == protocol).collect();
            if wanted.is_empty() {
                continue;
            }
            let is_wanted = |port| wanted.iter().any(|key| key.2.contains(port));
            let bound = SockDiag::open()?.bound_where(protocol, true, is_wanted).await?;
            for key @ (vip, _, ports) in wanted {
                let ServiceRules { translated, dropped, .. } = self.rules(&key);
                // A whole address has UDP even if its application uses none.
                let dropped = dropped && (protocol, ports) != (Protocol::Udp, Ports::ALL);
                let has = |port| {
                    ports.contains(port) && !(ports.is_range() && own_ports.contains(&(protocol, port)))
                };
                let listeners = bound.iter().copied().filter(|listener| has(listener.at.port())).collect();
                let lacks_route = self.routes.get(&vip) == Some(&false) && self.routable.contains(&vip);
                facts.insert(key, LocalFacts { listeners, translated, dropped, lacks_route });
            }
        }
        Ok(facts)
    }

    async fn read_rules(&mut self, state: &ClusterState, own: &Node, services: &BTreeSet<ServiceKey>) {
        while let Ok(alarm) = self.alarms.try_recv() {
            self.rules_changed |= alarm == Alarm::Ruleset;
        }
        let (age, cost) = (self.rules_read.0.elapsed(), self.rules_read.1);
        let due = self.rules_changed || age >= RULES_MAX_AGE || !self.rules.keys().eq(services);
        if services.is_empty() || !due || age < cost * RULES_SHARE {
            return;
        }
        let packets: Vec<Arrival> = services.iter().map(|service| arrival(state, own, *service)).collect();
        let start = Instant::now();
        let rules = farm_doctor::service_rules(packets).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot read the firewall rules");
            Vec::new()
        });
        self.rules = services.iter().copied().zip(rules).collect();
        self.rules_changed = false;
        self.rules_read = (Instant::now(), start.elapsed());
    }

    async fn read_routes(
        &mut self,
        peers: &Peers,
        state: &ClusterState,
        me: NodeId,
        services: &BTreeSet<ServiceKey>,
    ) {
        let vips: BTreeSet<VirtualIp> = services.iter().map(|key| key.0).collect();
        self.routes = vips.iter().filter_map(|vip| Some((*vip, route::has_default(vip.ip)?))).collect();
        self.routable.retain(|vip| state.module_of(*vip).is_some());
        self.routable.extend(self.routes.iter().filter(|(_, routed)| **routed).map(|(vip, _)| *vip));
        if self.routes.keys().all(|vip| self.routable.contains(vip)) || Instant::now() < self.ask_routes_at {
            return;
        }
        self.ask_routes_at = Instant::now() + ASK_ROUTES_EVERY;
        let others: Vec<NodeId> =
            state.nodes.values().filter(|n| n.id != me && n.role == Role::Server).map(|n| n.id).collect();
        let looks = join_all(others.into_iter().map(|id| peers.look(id))).await;
        let routed: BTreeSet<String> =
            looks.into_iter().filter_map(|look| look?.services).flat_map(|report| report.routed).collect();
        self.routable.extend(vips.into_iter().filter(|vip| routed.contains(&vip.to_string())));
    }
}

fn arrival(state: &ClusterState, own: &Node, (vip, protocol, ports): ServiceKey) -> Arrival {
    let protocol = match protocol {
        Protocol::Tcp => farm_doctor::Protocol::Tcp,
        Protocol::Udp => farm_doctor::Protocol::Udp,
    };
    let interface = own.links.iter().find(|link| state.is_on(vip, link)).map(|link| link.name.clone());
    Arrival { protocol, to: vip.ip, ports: (ports.first(), ports.last()), interface }
}
