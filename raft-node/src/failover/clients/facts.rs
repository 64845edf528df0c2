//! Reads what the kernel knows about the services of this server: sockets, firewall rules and routes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use farm_consensus::Peers;
use farm_core::id::NodeId;
use farm_core::model::{Node, OwnPorts, Ports, Protocol, Role, ServiceKey, VirtualIp};
use farm_core::service::{LocalFacts, Refused, label};
use farm_core::state::ClusterState;
use farm_core::time::BootTime;
use farm_doctor::{Arrival, ServiceRules};
use farm_host::sockets::SockDiag;
use farm_host::{Netlink, neighbour, route};
use farm_proto::v1;
use farm_traffic::Alarm;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The rules are read again after this time even without a notification, because the old iptables sends none.
const RULES_MAX_AGE: Duration = Duration::from_secs(60);
/// Reading the rules takes at most 1/N of the time, however large they are and however often they change.
const RULES_SHARE: u32 = 10;
/// How often a server that has no default route, or accepts listed sources only, asks whether its peers differ.
const ASK_PEERS_EVERY: Duration = Duration::from_secs(10);

/// The router of a default route, while clients get no answer or while it is dead.
#[derive(Clone, Copy)]
struct Gateway {
    router: IpAddr,
    /// It has not answered since then.
    quiet_since: BootTime,
    is_dead: bool,
}

/// Reads the facts, and keeps those that are costly to read.
pub(super) struct FactReader {
    alarms: mpsc::Receiver<Alarm>,
    rules: BTreeMap<ServiceKey, ServiceRules>,
    /// The services of the latest reading, also if it failed.
    asked: BTreeSet<ServiceKey>,
    rules_changed: bool,
    /// When the rules were read, and how long that took.
    rules_read: (Instant, Duration),
    /// Whether each local virtual IP has a default route.
    routes: BTreeMap<VirtualIp, bool>,
    /// The virtual IPs that had a default route here or on a peer. A flat network needs none.
    routable: BTreeSet<VirtualIp>,
    gateways: BTreeMap<VirtualIp, Gateway>,
    /// The services that were open to unlisted sources here or on a peer. A list that all servers always had is intended.
    public: BTreeSet<ServiceKey>,
    ask_peers_at: Instant,
}

impl FactReader {
    /// `alarms` reports changes of the rules.
    pub(super) fn new(alarms: mpsc::Receiver<Alarm>) -> Self {
        Self {
            alarms,
            rules: BTreeMap::new(),
            asked: BTreeSet::new(),
            rules_changed: false,
            rules_read: (Instant::now(), Duration::ZERO),
            routes: BTreeMap::new(),
            routable: BTreeSet::new(),
            gateways: BTreeMap::new(),
            public: BTreeSet::new(),
            ask_peers_at: Instant::now(),
        }
    }

    /// The facts with which peers compare their own.
    pub(super) fn report(&self) -> v1::ServiceReport {
        let routed = self.routes.iter().filter(|(_, routed)| **routed).map(|(vip, _)| vip.to_string());
        let public = self.refusing(Refused::Nothing).map(label).collect();
        v1::ServiceReport { routed: routed.collect(), public, ..v1::ServiceReport::default() }
    }

    fn refusing(&self, refused: Refused) -> impl Iterator<Item = ServiceKey> {
        self.rules.iter().filter(move |(_, rules)| rules.refused == refused).map(|(service, _)| *service)
    }

    /// Looks at the gateways of `vips`, whose clients got no answer at these times, and at those that were dead. It is too
    /// costly for all addresses in every round.
    pub(super) async fn read_gateways(&mut self, mut vips: BTreeMap<VirtualIp, BootTime>) {
        let before = std::mem::take(&mut self.gateways);
        for (vip, gateway) in before.iter().filter(|(_, gateway)| gateway.is_dead) {
            vips.entry(*vip).or_insert(gateway.quiet_since);
        }
        let Some(netlink) = (!vips.is_empty()).then(Netlink::open).and_then(Result::ok) else { return };
        let mut behind: BTreeMap<(u32, IpAddr), Vec<VirtualIp>> = BTreeMap::new();
        for vip in vips.keys() {
            if let Some(gateway) = route::gateway(&netlink, vip.ip).await {
                behind.entry(gateway).or_default().push(*vip);
            }
        }
        for ((ifindex, router), served) in behind {
            let answers = neighbour::answers(&netlink, ifindex, router).await.ok().flatten();
            for vip in served {
                let known = before.get(&vip).filter(|known| known.router == router);
                let quiet_since = match (known, answers) {
                    // The first result says nothing about that time, because the kernel had not asked yet.
                    (None, _) => vips[&vip],
                    (Some(_), Some(true)) => farm_lease::now(),
                    (Some(known), _) => known.quiet_since,
                };
                let is_dead = answers.map_or(known.is_some_and(|known| known.is_dead), |answers| !answers);
                self.gateways.insert(vip, Gateway { router, quiet_since, is_dead });
            }
        }
    }

    /// The gateway of `vip` and since when it has not answered, if it is dead.
    pub(super) fn dead_gateway(&self, vip: VirtualIp) -> Option<(IpAddr, BootTime)> {
        let dead = self.gateways.get(&vip).filter(|gateway| gateway.is_dead);
        dead.map(|gateway| (gateway.router, gateway.quiet_since))
    }

    /// For each service whose rules were read, whether they may translate it.
    pub(super) fn translations(&self) -> impl Iterator<Item = (ServiceKey, bool)> {
        self.rules.iter().map(|(service, rules)| (*service, rules.translated))
    }

    /// Whether the rules for `service` are still to be read, because the previous reading was too recent.
    pub(super) fn awaits_rules(&self, service: &ServiceKey) -> bool {
        !self.asked.contains(service)
    }

    /// Whether the rules for `service` were read after their latest change.
    pub(super) fn has_current_rules(&self, service: &ServiceKey) -> bool {
        !self.rules_changed && !self.awaits_rules(service)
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
        self.read_routes(state, services);
        self.compare(peers, state, own.id).await;
        let mut facts = BTreeMap::new();
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            let wanted: Vec<ServiceKey> = services.iter().copied().filter(|key| key.1 == protocol).collect();
            if wanted.is_empty() {
                continue;
            }
            let is_wanted = |port| wanted.iter().any(|key| key.2.contains(port));
            let bound = SockDiag::open()?.bound_where(protocol, true, is_wanted).await?;
            for key @ (vip, _, ports) in wanted {
                let ServiceRules { translated, refused, .. } = self.rules(&key);
                // A whole address has UDP even if its application uses none.
                let is_unused = (protocol, ports) == (Protocol::Udp, Ports::ALL);
                let has = |port| {
                    ports.contains(port) && !(ports.is_range() && own_ports.contains(&(protocol, port)))
                };
                let listeners = bound.iter().copied().filter(|listener| has(listener.at.port())).collect();
                let found = LocalFacts {
                    listeners,
                    translated,
                    refused: if is_unused { Refused::Unknown } else { refused },
                    // Without a handshake, nothing shows that the list lacks a client.
                    is_public: protocol == Protocol::Tcp && self.public.contains(&key),
                    lacks_route: self.routes.get(&vip) == Some(&false) && self.routable.contains(&vip),
                    dead_gateway: self.dead_gateway(vip).map(|(router, _)| router),
                };
                facts.insert(key, found);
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
        self.asked.clone_from(services);
        let open = self.refusing(Refused::Nothing);
        let before = self.public.iter().copied().filter(|service| state.module_of(service.0).is_some());
        self.public = before.chain(open).collect();
        self.rules_changed = false;
        self.rules_read = (Instant::now(), start.elapsed());
    }

    fn read_routes(&mut self, state: &ClusterState, services: &BTreeSet<ServiceKey>) {
        let vips: BTreeSet<VirtualIp> = services.iter().map(|key| key.0).collect();
        self.routes = vips.iter().filter_map(|vip| Some((*vip, route::has_default(vip.ip)?))).collect();
        self.routable.retain(|vip| state.module_of(*vip).is_some());
        self.routable.extend(self.routes.iter().filter(|(_, routed)| **routed).map(|(vip, _)| *vip));
    }

    /// Learns from the peers whether a missing route or a list of sources is particular to this server.
    async fn compare(&mut self, peers: &Peers, state: &ClusterState, me: NodeId) {
        let unrouted: Vec<VirtualIp> =
            self.routes.keys().copied().filter(|vip| !self.routable.contains(vip)).collect();
        let listed: Vec<ServiceKey> =
            self.refusing(Refused::Unlisted).filter(|service| !self.public.contains(service)).collect();
        if (unrouted.is_empty() && listed.is_empty()) || Instant::now() < self.ask_peers_at {
            return;
        }
        self.ask_peers_at = Instant::now() + ASK_PEERS_EVERY;
        let others = state.nodes.values().filter(|n| n.id != me && n.role == Role::Server);
        let looks = peers.looks(others.map(|node| node.id)).await;
        for report in looks.into_values().filter_map(|look| look.services) {
            self.routable.extend(unrouted.iter().filter(|vip| report.routed.contains(&vip.to_string())));
            self.public.extend(listed.iter().filter(|service| report.public.contains(&label(**service))));
        }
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
