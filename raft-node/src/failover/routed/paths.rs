//! Checks once a second what the prober cannot show: whether the network delivers a routed address to any server, and whether
//! the hop carries packets of full size. It also names the causes of what the prober finds on the hop.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use farm_common::flow::PROBE_ID;
use farm_core::code::ConditionCode;
use farm_core::id::NodeId;
use farm_core::model::{Module, Node, Phase, Protocol, VirtualIp};
use farm_core::routed::{Attract, HOP_LINK};
use farm_core::state::ClusterState;
use farm_core::{Fact, fact};
use farm_dataplane::hop::{DEVICE, OVERHEAD};
use farm_host::links::LinkInfo;
use farm_host::reach::{Echoes, Nonce, Request};
use farm_host::sockets::SockDiag;
use farm_host::{Netlink, neighbour, random, route};
use farm_proto::v1;
use farm_traffic::is_local;
use tokio::time::{Instant, sleep, timeout_at};

use super::RoutedContext;

/// The length of a round, and so the timeout of its probes.
const ROUND: Duration = Duration::from_secs(1);
/// How long a fault must last. It outlasts a failover and the start of a BGP session.
const GRACE: Duration = Duration::from_secs(5);
/// The other servers are asked for their MTU after so many rounds.
const ASK_MTU_EVERY: u64 = 10;
/// A router that is in use is in the neighbour table.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(100);
const BGP_PORT: u16 = 179;

/// What a probe asks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Question {
    /// Does the gateway deliver the address to a server?
    Gateway(VirtualIp),
    /// Does a short packet reach the server through the hop?
    Small(NodeId, VirtualIp),
    /// Does one of full size?
    Large(NodeId, VirtualIp),
}

/// A fault of this round.
struct Fault {
    code: ConditionCode,
    resource: String,
    cause: Fact,
}

struct Paths {
    context: RoutedContext,
    netlink: Netlink,
    echoes: Echoes,
    /// The packets that each address had received at the end of the last round.
    packets: BTreeMap<VirtualIp, u64>,
    rounds: u64,
}

/// Runs until it is cancelled.
pub async fn check_paths(context: RoutedContext) {
    let mut states = context.cluster.states();
    let mut paths: Option<Paths> = None;
    let mut since: BTreeMap<(&'static str, String), Instant> = BTreeMap::new();
    loop {
        let (snapshot, begun) = (states.borrow_and_update().clone(), Instant::now());
        let state = &snapshot.state;
        let is_needed = state.modules.values().any(|module| module.routed().next().is_some());
        let Some(own) = state.nodes.get(&context.cluster.me()).filter(|_| is_needed) else {
            paths = None;
            since.clear();
            context.results.put_routing(None);
            if states.changed().await.is_err() {
                return;
            }
            continue;
        };
        paths = paths.or_else(|| Paths::open(&context));
        let Some(paths) = &mut paths else {
            sleep(ROUND).await;
            continue;
        };
        let (found, attracted) = paths.check(state, own).await;
        let before = std::mem::take(&mut since);
        let mut faults = context.modules.attraction();
        for Fault { code, resource, cause } in found {
            let key = (code.as_str(), resource.clone());
            let at = before.get(&key).copied().unwrap_or(begun);
            since.insert(key, at);
            if at.elapsed() >= GRACE {
                let next = format!("farmctl help {}", code.as_str());
                let since_ms = u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
                faults
                    .push(v1::Condition { since_ms, ..farm_wire::condition(code, &resource, cause, &next) });
            }
        }
        let attracted = attracted.iter().map(ToString::to_string).collect();
        let mtu = context.host.routing.hop_mtu().unwrap_or_default();
        context.results.put_routing(Some(v1::RoutedReport { faults, attracted, mtu }));
    }
}

/// Whether a program on this server listens on the port of BGP; `None` if that is unknown.
pub async fn has_routing_daemon() -> Option<bool> {
    let listeners = SockDiag::open().ok()?.bound(Protocol::Tcp, &BTreeSet::from([BGP_PORT])).await.ok()?;
    Some(!listeners.is_empty())
}

impl Paths {
    fn open(context: &RoutedContext) -> Option<Self> {
        let echoes = Echoes::open_with_requests(PROBE_ID);
        let echoes =
            echoes.inspect_err(|error| tracing::debug!(%error, "cannot probe routed addresses")).ok()?;
        let netlink = Netlink::open().ok()?;
        Some(Self { context: context.clone(), netlink, echoes, packets: BTreeMap::new(), rounds: 0 })
    }

    /// One round. Returns its faults, and the addresses that the network delivers.
    async fn check(&mut self, state: &ClusterState, own: &Node) -> (Vec<Fault>, BTreeSet<VirtualIp>) {
        if self.rounds.is_multiple_of(ASK_MTU_EVERY) {
            self.learn_mtu(state).await;
        }
        self.rounds += 1;
        let links = self.context.host.links().await.unwrap_or_default();
        let length = self.full_length(&links);
        let mut requests = self.hop_requests(state, own, &links);
        requests.extend(self.gateway_requests(state, own, &links).await);
        let answers = self.ask(requests, length).await;
        let mut attracted = self.with_clients(state);
        let mut faults = self.local_faults(state, own).await;
        faults.extend(self.blocked(state, own));
        let is_blocked = faults.iter().any(|fault| fault.code == ConditionCode::HopBlocked);
        for (question, is_answered) in &answers {
            match *question {
                Question::Gateway(vip) if *is_answered => _ = attracted.insert(vip),
                // The probe may have been lost on the hop.
                Question::Gateway(vip) if !is_blocked && !attracted.contains(&vip) => {
                    faults.push(not_attracted(own, vip));
                }
                Question::Large(peer, vip)
                    if !is_answered && answers.get(&Question::Small(peer, vip)) == Some(&true) =>
                {
                    faults.push(too_large(own, &state.name_of(peer), vip, length));
                }
                Question::Gateway(_) | Question::Small(..) | Question::Large(..) => {}
            }
        }
        (faults, attracted)
    }

    async fn learn_mtu(&self, state: &ClusterState) {
        let RoutedContext { cluster, peers, host, .. } = &self.context;
        let others: Vec<NodeId> =
            state.hop_nodes().map(|node| node.id).filter(|id| *id != cluster.me()).collect();
        let looks = peers.looks(others.iter().copied().filter(|id| cluster.absence(*id).is_none())).await;
        let known: Vec<u32> = looks
            .into_values()
            .filter_map(|look| Some(look.services?.routing?.mtu))
            .filter(|mtu| *mtu > 0)
            .collect();
        // A server that does not answer may still have the smallest MTU.
        let before = *host.routing.peers_mtu.borrow();
        let smallest = known.iter().copied().chain(before.filter(|_| known.len() < others.len())).min();
        if smallest != before {
            host.routing.peers_mtu.send_replace(smallest);
        }
    }

    /// The length of the largest TCP packet that clients send, with the lowered MSS.
    fn full_length(&self, links: &[Option<LinkInfo>]) -> u16 {
        let routing = &self.context.host.routing;
        let peers_mtu = *routing.peers_mtu.borrow();
        let on_hop = routing.hop_mtu().into_iter().chain(peers_mtu).map(|mtu| mtu.saturating_sub(OVERHEAD));
        let smallest = on_hop.chain(links.iter().flatten().map(|link| link.mtu)).min();
        u16::try_from(smallest.unwrap_or_default()).unwrap_or(u16::MAX)
    }

    /// A small and a large request for each other server, at one of its addresses.
    fn hop_requests(
        &self,
        state: &ClusterState,
        own: &Node,
        links: &[Option<LinkInfo>],
    ) -> Vec<(Question, Request)> {
        let Some(hop) =
            links.get(usize::from(HOP_LINK)).and_then(Option::as_ref).filter(|link| link.name == DEVICE)
        else {
            return Vec::new();
        };
        let mut requests = Vec::new();
        for peer in state.hop_nodes().filter(|node| node.id != own.id) {
            let source = |vip: VirtualIp| Some((vip, own.hop_source(vip.ip.is_ipv4())?));
            let Some((vip, from)) = hop_vips(state, peer).into_iter().find_map(source) else { continue };
            let to = state.hop_mac(peer.id);
            let request = Request {
                ifindex: hop.ifindex,
                mac: hop.mac,
                from,
                to,
                about: vip.ip,
                nonce: Nonce::default(),
            };
            requests
                .extend([(Question::Small(peer.id, vip), request), (Question::Large(peer.id, vip), request)]);
        }
        requests
    }

    /// A request for each address that a route must attract, sent to the MAC of the gateway. It takes the way of a client.
    async fn gateway_requests(
        &self,
        state: &ClusterState,
        own: &Node,
        links: &[Option<LinkInfo>],
    ) -> Vec<(Question, Request)> {
        let mut vips: Vec<VirtualIp> = Vec::new();
        for module in
            state.modules.values().filter(|module| self.context.lease.is_valid() && is_served(module))
        {
            vips.extend(
                module.routed().filter(|(_, routing)| routing.attract != Attract::Script).map(|(vip, _)| vip),
            );
            // Only the holder may answer such an address, so it alone can tell.
            vips.retain(|vip| {
                module.routing(*vip).is_none() || module.needs_hop(*vip) || module.holder() == Some(own.id)
            });
        }
        vips.retain(|vip| !state.is_on_link_everywhere(*vip));
        let mut requests: Vec<(Question, Request)> = Vec::new();
        for vip in vips {
            let Some(from) = own.hop_source(vip.ip.is_ipv4()) else { continue };
            requests.extend(
                self.via_gateway(from, vip.ip, links).await.map(|request| (Question::Gateway(vip), request)),
            );
        }
        requests
    }

    async fn via_gateway(&self, from: IpAddr, about: IpAddr, links: &[Option<LinkInfo>]) -> Option<Request> {
        let (ifindex, router) = route::gateway(&self.netlink, from).await?;
        let mac = links.iter().flatten().find(|link| link.ifindex == ifindex && link.carrier)?.mac;
        let to = neighbour::resolve(&self.netlink, ifindex, router, RESOLVE_TIMEOUT).await.ok()??.mac;
        Some(Request { ifindex, mac, from, to, about, nonce: Nonce::default() })
    }

    /// Sends the requests, and waits for a whole round. Returns whether each one was answered.
    async fn ask(&self, requests: Vec<(Question, Request)>, length: u16) -> BTreeMap<Question, bool> {
        let (end, mut open) = (Instant::now() + ROUND, BTreeMap::<Nonce, Question>::new());
        for (question, request) in requests {
            let Ok(nonce) = random() else { continue };
            let request = Request { nonce, ..request };
            let sent = match question {
                Question::Large(..) => self.echoes.ask_large(&request, length),
                Question::Gateway(_) | Question::Small(..) => self.echoes.ask(&request),
            };
            open.extend(sent.ok().map(|()| (request.nonce, question)));
        }
        let mut answers: BTreeMap<Question, bool> =
            open.values().map(|question| (*question, false)).collect();
        while let Ok(answer) = timeout_at(end, self.echoes.answer()).await {
            let question = answer.ok().and_then(|answer| open.remove(&answer.nonce));
            answers.extend(question.map(|question| (question, true)));
        }
        answers
    }

    /// The addresses for which this server has accepted clients since the last round. A firewall may drop only the probes.
    fn with_clients(&mut self, state: &ClusterState) -> BTreeSet<VirtualIp> {
        let before = std::mem::take(&mut self.packets);
        for (key, counts) in self.context.host.tallies.totals().services {
            *self.packets.entry(key.0).or_default() += counts.packets;
        }
        let is_routed =
            |vip: VirtualIp| state.module_of(vip).is_some_and(|(_, module)| module.routing(vip).is_some());
        let grown = self.packets.iter().filter(|(vip, now)| before.get(*vip).is_some_and(|then| then < *now));
        grown.map(|(vip, _)| *vip).filter(|vip| is_routed(*vip)).collect()
    }

    /// What this server lacks itself.
    async fn local_faults(&self, state: &ClusterState, own: &Node) -> Vec<Fault> {
        let (node, mut faults) = (&own.name, Vec::new());
        let troubles = self.context.host.routing.troubles();
        if !troubles.is_empty() {
            let cause = fact!(
                "hop_failed",
                "{node} cannot set up routed addresses: {cause}",
                node,
                cause = Fact::sequence(troubles)
            );
            faults.push(Fault { code: ConditionCode::HopFailed, resource: node.clone(), cause });
        }
        let mut announced: Vec<VirtualIp> = Vec::new();
        for module in state.modules.values() {
            let vips = module.vips.keys().copied().filter(|vip| state.announces(own, module, *vip));
            announced.extend(vips.filter(|vip| !state.is_on_link_everywhere(*vip)));
        }
        if !announced.is_empty() && has_routing_daemon().await == Some(false) {
            faults.extend(announced.into_iter().map(|vip| {
                let cause = fact!(
                    "no_routing_daemon",
                    "{node} does not announce {vip}, because no routing daemon listens on TCP port 179 there: start BIRD \
                     or FRR, or set attract = \"none\" if the route is static",
                    node,
                    vip
                );
                Fault { code: ConditionCode::NoRoutingDaemon, resource: vip.to_string(), cause }
            }));
        }
        faults
    }

    /// The servers that do not answer the prober through the hop, although the service links are up.
    fn blocked(&self, state: &ClusterState, own: &Node) -> Vec<Fault> {
        let probes = self.context.results.get();
        let on_hop = probes.unreached.iter().filter(|missed| missed.link == DEVICE && probes.down.is_empty());
        let fault = |missed: &v1::Unreached| {
            let peer = state.nodes.get(&NodeId(missed.node))?;
            let is_meant = |vip: &VirtualIp| missed.vip.is_empty() || vip.to_string() == missed.vip;
            let vip = hop_vips(state, peer).into_iter().find(is_meant)?;
            let cause = fact!(
                "hop_blocked",
                "{peer} does not answer {node} through the tunnel: allow UDP port {port} between the servers, and let \
                 {peer} send from {vip}",
                peer = peer.name,
                node = own.name,
                port = self.context.host.routing.settings.port,
                vip
            );
            let is_down = self.context.reach_of(peer.id).is_some_and(|reach| reach.down);
            (!is_down).then(|| Fault { code: ConditionCode::HopBlocked, resource: vip.to_string(), cause })
        };
        on_hop.filter_map(fault).collect()
    }
}

/// The addresses at which `node` answers through the hop.
fn hop_vips(state: &ClusterState, node: &Node) -> Vec<VirtualIp> {
    let mut vips: Vec<VirtualIp> = Vec::new();
    for module in state.modules.values() {
        vips.extend(module.vips.keys().filter(|vip| module.needs_hop(**vip) && is_local(node, module)));
    }
    vips
}

/// Whether a server accepts a probe in any bucket. Otherwise a probe is dropped although it has arrived.
fn is_served(module: &Module) -> bool {
    module.assignment.iter().all(|bucket| bucket.current.is_some() && bucket.phase != Phase::MoveClosed)
}

fn not_attracted(own: &Node, vip: VirtualIp) -> Fault {
    let cause = fact!(
        "not_attracted",
        "a packet that {node} sends to its gateway for {vip} arrives at no server: check the BGP sessions, or the static \
         route to the address",
        node = own.name,
        vip
    );
    Fault { code: ConditionCode::NotAttracted, resource: vip.to_string(), cause }
}

fn too_large(own: &Node, peer: &str, vip: VirtualIp, length: u16) -> Fault {
    let cause = fact!(
        "hop_mtu",
        "small packets reach {peer} from {node} through the tunnel, but those of {bytes} bytes do not: the MTU of the \
         network between them is too small; raise it, or lower the MTU of their interfaces",
        peer,
        node = own.name,
        bytes = u32::from(length) + OVERHEAD
    );
    Fault { code: ConditionCode::HopMtu, resource: vip.to_string(), cause }
}
