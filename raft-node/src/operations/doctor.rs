//! Examines this node for `farmctl doctor` and `farmd doctor`: what farm-doctor finds on the machine, and whether the
//! other nodes are reached from here.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use farm_auth::Credentials;
use farm_core::fact;
use farm_core::id::NodeId;
use farm_core::lease::Timing;
use farm_core::model::{Mode, Node, Profile, Role};
use farm_core::reach::{Reach, Reachability, judge};
use farm_core::state::{ClusterState, Snapshot};
use farm_core::time::Span;
use farm_dataplane::realtime;
use farm_doctor::{Clients, Finding, Level, Pair, Peer, Plan, Ports};
use farm_lease::datagram::Sealer;
use farm_lease::{LastRenewals, call};
use farm_module::Definition;
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_traffic::HostView;
use futures::future::join_all;
use tokio::sync::watch;

use super::mirrors::{engine_findings, selinux_findings};
use crate::config::{self, Config, XdpMode};
use crate::health::slow_paths;

/// The verdicts that count flooded frames: those for a virtual IP that every node receives.
const FLOODED: [&str; 4] = ["accept_owner", "accept_socket", "not_owner", "no_owner"];
/// The nodes' counts are compared, so all count at the same time: before the other checks, whose duration differs.
const FLOOD_WINDOW: Duration = Duration::from_secs(1);

/// Runs the checks on a member of a cluster.
pub struct Doctor {
    me: NodeId,
    config: Config,
    credentials: Credentials,
    state: watch::Receiver<Arc<Snapshot>>,
    host: Arc<HostView>,
    heard: LastRenewals,
    /// Serializes runs, because concurrent runs would distort each other's measurements.
    running: tokio::sync::Mutex<()>,
}

impl Doctor {
    /// Creates the doctor for the member `me`.
    #[must_use]
    pub fn new(
        me: NodeId,
        config: Config,
        credentials: Credentials,
        state: watch::Receiver<Arc<Snapshot>>,
        host: Arc<HostView>,
        heard: LastRenewals,
    ) -> Self {
        Self { me, config, credentials, state, host, heard, running: tokio::sync::Mutex::default() }
    }

    /// Runs all checks. This takes a few seconds and does not affect clients.
    pub async fn examine(&self) -> v1::ExamineResponse {
        let _running = self.running.lock().await;
        let state = self.state.borrow().state.clone();
        let (flooded, accepted) = (self.flooded(&state).await, self.accepted());
        let timing = Timing::of(state.profile);
        let lease = Duration::from_nanos(timing.lease.0);
        let plan = Plan { lease: Some(lease), ..plan(&self.config) };
        let mut facts = farm_doctor::look(&plan, Vec::new()).await;
        // Probe the peers afterwards, so that a stall caused by the probes is not blamed on the machine.
        let peers = peers(&state, self.me);
        let sealer = Sealer::new(state.cluster, self.me, self.credentials.lease_keys());
        facts.pairs = join_all(peers.iter().map(|(id, peer)| self.pair(*id, peer, &sealer, &facts))).await;
        facts.clients = self.clients(&state, self.accepted().saturating_sub(accepted), timing.silence());
        let mut findings = farm_doctor::judge(&facts);
        let distant = join_all(facts.pairs.iter().map(|pair| distance(pair, state.profile))).await;
        findings.extend(distant.into_iter().flatten());
        findings.extend(self.module_files(&state));
        let (vault, name) = (self.credentials.vault(), state.name_of(self.me));
        findings.extend(engine_findings(&vault, &state, &name).await);
        findings.extend(selinux_findings(&vault, &state, &name, &self.config.data_dir).await);
        findings.extend(super::routed::findings(&state, self.me, &self.host).await);
        let known = |(network, mtu): (String, Result<u16, _>)| Some((network, mtu.ok()?.into()));
        v1::ExamineResponse {
            findings: findings.into_iter().map(|finding| wire(finding, &self.config.name)).collect(),
            version: env!("CARGO_PKG_VERSION").into(),
            now_ms: now_ms(),
            mtus: facts.mtus.into_iter().filter_map(known).collect(),
            flooded,
        }
    }

    /// The ports of the other nodes from which this node gets no answer.
    pub async fn blocked_ports(&self) -> Vec<v1::BlockedPort> {
        let snapshot = self.state.borrow().clone();
        let state = &snapshot.state;
        let sealer = &Sealer::new(state.cluster, self.me, self.credentials.lease_keys());
        let tried =
            peers(state, self.me).into_iter().map(|(id, Peer { name, own, ip, ports, .. })| async move {
                let lease = SocketAddr::new(ip, ports.lease);
                let (tcp, udp) = tokio::join!(
                    farm_doctor::port_open(ip, ports.peer),
                    call::answers(own, lease, id, sealer)
                );
                let node_responds = tcp == Ok(Ok(())) || udp == Ok(Ok(())) || self.has_renewed(id, state);
                let results = [(v1::Protocol::Tcp, ports.peer, tcp), (v1::Protocol::Udp, ports.lease, udp)];
                let unanswered = results.into_iter().filter(|(.., result)| matches!(result, Ok(Err(_))));
                unanswered.map(move |(protocol, port, _)| v1::BlockedPort {
                    from: state.name_of(self.me),
                    node: name.clone(),
                    ip: ip.to_string(),
                    protocol: protocol.into(),
                    port: port.into(),
                    node_responds,
                })
            });
        join_all(tried).await.into_iter().flatten().collect()
    }

    /// A node whose firewall lets nothing in still sends its renewals.
    fn has_renewed(&self, node: NodeId, state: &ClusterState) -> bool {
        let (now, lease) = (farm_lease::now(), Timing::of(state.profile).lease);
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        heard.values().any(|last| last.node == node && now.since(last.heard.at) < lease)
    }

    /// Warns of modules whose files every user of this server can read, unless `module.toml` asks for that.
    fn module_files(&self, state: &ClusterState) -> Vec<Finding> {
        let vault = self.credentials.vault();
        let on_disk =
            state.modules.iter().filter(|(_, m)| self.config.role == Role::Server && m.has_application());
        let definitions =
            on_disk.filter_map(|(name, m)| Definition::parse(&name.0, vault.newest_files(m)?).ok());
        definitions
            .filter(|d| d.visibility.is_none())
            .map(|d| farm_doctor::readable_module(&d.name.0))
            .collect()
    }

    async fn pair(&self, id: NodeId, peer: &Peer, sealer: &Sealer, facts: &farm_doctor::Facts) -> Pair {
        let lease = SocketAddr::new(peer.ip, peer.ports.lease);
        let mtu = async {
            let own = facts.mtus.get(&peer.network).cloned();
            let own = own.unwrap_or_else(|| {
                Err(fact!("doctor_not_on_network", "this node is not on {network}", network = peer.network))
            })?;
            Ok((own, farm_doctor::carried(peer.ip, own).await?))
        };
        let (peer_port, lease_port, mtu) = tokio::join!(
            farm_doctor::port_open(peer.ip, peer.ports.peer),
            call::answers(peer.own, lease, id, sealer),
            mtu
        );
        let Peer { name, network, ip, ports, .. } = peer.clone();
        Pair { peer: name, network, ip, ports, peer_port, lease_port, mtu }
    }

    /// Requests that the filter has accepted regardless of the bucket's owner, including the probes of other servers.
    fn accepted(&self) -> u64 {
        let counters = self.host.counters().ok().flatten().unwrap_or_default();
        counters.get("accept_new").copied().unwrap_or_default()
    }

    /// Whether clients reach this node, according to the servers' recent renewals, which only an elector receives. `accepted`
    /// is ignored while a link is down, because those frames may have arrived on another link.
    fn clients(&self, state: &ClusterState, accepted: u64, silence: Span) -> Option<Clients> {
        let now = farm_lease::now();
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        let heard = heard.values().filter(|o| now.since(o.heard.at) < silence);
        let probes: BTreeMap<NodeId, Reach> =
            heard.filter_map(|o| Some((o.node, o.aside.reach.clone()?))).collect();
        let is_down = probes.get(&self.me).is_some_and(|own| own.down);
        let accepted = if is_down { 0 } else { accepted };
        let mut modes = state.modules.values().flat_map(|module| module.vips.values());
        let is_tunnelled = state.needs_hop() && modes.all(|mode| *mode == Mode::Routed);
        let tunnel = (is_tunnelled && !is_down).then_some(self.config.hop.port);
        match judge(self.me, &probes) {
            Reachability::Unknown => None,
            found => Some(Clients { reached: found == Reachability::Reached, accepted, tunnel }),
        }
    }

    /// Frames for virtual IPs in [`FLOOD_WINDOW`], where all of these are in flood mode and a filter is attached.
    async fn flooded(&self, state: &ClusterState) -> Option<u64> {
        let modes: Vec<&Mode> = state.modules.values().flat_map(|module| module.vips.values()).collect();
        if modes.is_empty() || modes.iter().any(|mode| **mode != Mode::Flood) {
            return None;
        }
        let count = || -> Option<u64> {
            let counters = self.host.counters().ok()??;
            Some(FLOODED.iter().filter_map(|reason| counters.get(reason)).sum())
        };
        let before = count()?;
        tokio::time::sleep(FLOOD_WINDOW).await;
        Some(count()?.saturating_sub(before))
    }
}

/// Warns of a peer that is too far away for `profile`, even if it never became an elector.
async fn distance(pair: &Pair, profile: Profile) -> Option<Finding> {
    let open = (pair.peer_port == Ok(Ok(()))).then_some(SocketAddr::new(pair.ip, pair.ports.peer))?;
    let slow = slow_paths::check(&pair.peer, farm_doctor::round_trip(open).await?, profile).err()?;
    Some(Finding::new("round_trip", Level::Warning, pair.network.as_str(), slow.observed(), slow.cure))
}

/// Derives the checks to run from `config`.
#[must_use]
pub fn plan(config: &Config) -> Plan {
    let config::Ports { peer, lease, api, http } = config.ports;
    Plan {
        data_dir: config.data_dir.clone(),
        pin_dir: config.pin_dir.clone(),
        addresses: config.addresses.clone(),
        ports: Ports { peer, lease, api, http },
        serves: config.role == Role::Server,
        links: config.links.iter().map(|link| (link.device.clone(), link.filter.clone())).collect(),
        mode: match config.xdp_mode {
            XdpMode::Auto => farm_doctor::Mode::Auto,
            XdpMode::Generic => farm_doctor::Mode::Generic,
            XdpMode::Native => farm_doctor::Mode::Native,
        },
        priority: realtime::FIRST,
        lease: None,
    }
}

/// Every other node, on every network that this one has too.
fn peers(state: &ClusterState, me: NodeId) -> Vec<(NodeId, Peer)> {
    let Some(own) = state.nodes.get(&me) else { return Vec::new() };
    let on = |node: &Node| {
        let ports = Ports { peer: node.peer_port, lease: node.lease_port, api: node.api_port, http: 0 };
        let shared = node.addresses.iter().filter_map(|(network, ip)| {
            let own = *own.addresses.get(network)?;
            Some((node.id, Peer { name: node.name.clone(), network: network.clone(), own, ip: *ip, ports }))
        });
        shared.collect::<Vec<_>>()
    };
    state.nodes.values().filter(|node| node.id != me).flat_map(on).collect()
}

/// Converts a finding to protobuf. An empty `node` means that it concerns all nodes.
#[must_use]
pub fn wire(finding: Finding, node: &str) -> v1::DoctorFinding {
    let level = match finding.level {
        Level::Ok => v1::DoctorLevel::Ok,
        Level::Advice => v1::DoctorLevel::Advice,
        Level::Warning => v1::DoctorLevel::Warning,
        Level::Fault => v1::DoctorLevel::Fault,
    };
    v1::DoctorFinding {
        check: finding.check.into(),
        level: level.into(),
        node: node.into(),
        coded_resource: farm_wire::coded(&finding.resource),
        resource: finding.resource.text,
        coded_fact: farm_wire::coded(&finding.fact),
        coded_remedy: farm_wire::coded(&finding.remedy),
        fact: finding.fact.text,
        remedy: finding.remedy.text,
    }
}
