//! Routed addresses: the network delivers a packet to any server, which forwards it to the owner through a tunnel, the *hop*
//! (docs/adr/0048-routed-addresses-take-a-hop.md). Nothing here decides who accepts a packet.

use core::net::{IpAddr, Ipv4Addr};
use std::collections::BTreeMap;

pub use farm_common::layout::HOP_LINK;

use crate::id::NodeId;
use crate::model::{Link, Mode, Module, Node, Protocol, Readiness, Role, Service, ServiceKey, VirtualIp};
use crate::reach::Reach;
use crate::state::ClusterState;
use crate::time::Span;
use crate::{Problem, fact};

/// How long a node keeps forwarding after it has withdrawn its routes, so that routers can follow.
pub const LINGER: Span = Span::seconds(5);

/// What makes the network deliver the packets of a routed address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Attract {
    /// A routing daemon, which exports the addresses of a device.
    #[default]
    Route,
    /// The script `attract`, on the holder.
    Script,
    /// ARP or a static route.
    None,
}

impl Attract {
    /// As it is written in `module.toml`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Route => "route",
            Self::Script => "script",
            Self::None => "none",
        }
    }
}

/// Which servers the network allows to send from a routed address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Replies {
    /// Every server.
    #[default]
    Any,
    /// Only the holder. The address then needs no hop, and is not probed.
    Holder,
}

impl Replies {
    /// As it is written in `module.toml`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Holder => "holder",
        }
    }
}

/// The settings of a routed address. They may change while it is served.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Routing {
    /// What attracts its packets.
    pub attract: Attract,
    /// Who may answer them.
    pub replies: Replies,
}

impl Node {
    /// The links on which it receives routed addresses, with their positions: those without a VLAN. It has none if no link is
    /// left for the hop.
    pub fn routed_links(&self) -> impl Iterator<Item = (u8, &Link)> {
        let has_room = self.links.len() <= usize::from(HOP_LINK);
        (0..HOP_LINK).zip(&self.links).filter(move |(_, link)| has_room && link.vlan.is_none())
    }

    /// Whether it receives the clients of `service`.
    #[must_use]
    pub fn receives(&self, service: &Service, mode: Mode) -> bool {
        match mode {
            Mode::Routed => self.routed_links().next().is_some(),
            Mode::Directed | Mode::Flood => self.reaches(service.location()),
        }
    }

    /// The source of its probes through the hop. It is on a service link, so that the answer takes the way of the clients.
    #[must_use]
    pub fn hop_source(&self, ipv4: bool) -> Option<IpAddr> {
        let is_link_local = |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        let mut addresses = self.routed_links().flat_map(|(_, link)| &link.addresses).map(|(ip, _)| *ip);
        addresses.find(|ip| ip.is_ipv4() == ipv4 && !is_link_local(ip))
    }
}

impl Module {
    /// The settings of `vip`; `None` unless it is a routed address of this module.
    #[must_use]
    pub fn routing(&self, vip: VirtualIp) -> Option<Routing> {
        self.vips.get(&vip).filter(|mode| **mode == Mode::Routed)?;
        self.services
            .iter()
            .find(|(key, _)| key.0 == vip)
            .map(|(_, settings)| settings.routing.unwrap_or_default())
    }

    /// Its routed addresses.
    pub fn routed(&self) -> impl Iterator<Item = (VirtualIp, Routing)> {
        self.vips.keys().filter_map(move |vip| Some((*vip, self.routing(*vip)?)))
    }

    /// Whether the packets of `vip` need the hop.
    #[must_use]
    pub fn needs_hop(&self, vip: VirtualIp) -> bool {
        self.routing(vip).is_some_and(|routing| routing.replies == Replies::Any)
    }

    /// Gives all services of the virtual IP of `service` its routing.
    pub(crate) fn set_routing(&mut self, service: &Service) {
        let of_vip = self.services.iter_mut().filter(|(key, _)| key.0 == service.vip);
        of_vip.for_each(|(_, settings)| settings.routing = service.settings.routing);
    }

    /// The server that attracts its addresses by script: the owner of the first bucket. The planner takes a server's buckets
    /// from the end, so this one changes only when its server loses all of them.
    #[must_use]
    pub fn holder(&self) -> Option<NodeId> {
        self.assignment.first()?.current
    }
}

impl ClusterState {
    /// Whether any address needs the hop.
    #[must_use]
    pub fn needs_hop(&self) -> bool {
        self.modules.values().any(|module| module.vips.keys().any(|vip| module.needs_hop(*vip)))
    }

    /// Refuses the change from `before` to this state if a service and the hop then need the same UDP `port`. The log cannot
    /// decide this, because the port is in the configuration of each node.
    ///
    /// # Errors
    /// `hop_port_taken`.
    pub fn ensure_hop_port_free(&self, before: &Self, port: u16) -> Result<(), Problem> {
        let known = before.hop_conflicts(port);
        let Some((vip, ..)) = self.hop_conflicts(port).into_iter().find(|key| !known.contains(key)) else {
            return Ok(());
        };
        let fact = fact!(
            "hop_port_taken",
            "the service at {vip} and the tunnel of routed addresses cannot both use UDP port {port}: give the service \
             another port, or set another [hop] port in farmd.toml on all servers",
            vip,
            port
        );
        Err(Problem::new("hop_port_taken", fact, "farmctl service list"))
    }

    /// The services whose packets the hop drops. A range is none of them, because it leaves the port out.
    fn hop_conflicts(&self, port: u16) -> Vec<ServiceKey> {
        let is_needed = self.needs_hop();
        let services = self.modules.values().flat_map(|module| module.services.keys().copied());
        services.filter(|key| is_needed && key.1 == Protocol::Udp && key.2.single() == Some(port)).collect()
    }

    /// The servers that are on the hop; none while no address needs it.
    pub fn hop_nodes(&self) -> impl Iterator<Item = &Node> {
        let is_needed = self.needs_hop();
        let is_on = move |node: &&Node| node.role == Role::Server && node.routed_links().next().is_some();
        self.nodes.values().filter(is_on).filter(move |node| is_needed && !self.has_returned(node))
    }

    /// The MAC of `node` on the hop: a local unicast address that only members can compute.
    #[must_use]
    pub fn hop_mac(&self, node: NodeId) -> [u8; 6] {
        let [a, b, c, d, e, f, ..] =
            farm_common::hash::derive(crate::table::hash_key(self), node.0).to_be_bytes();
        [(a & 0xfc) | 0x02, b, c, d, e, f]
    }

    /// The address of each server on the hop in `network`. Without a name, it is the first of the networks that have the most
    /// servers.
    #[must_use]
    pub fn hop_addresses(&self, network: Option<&str>) -> BTreeMap<NodeId, Ipv4Addr> {
        let mut networks: BTreeMap<&str, BTreeMap<NodeId, Ipv4Addr>> = BTreeMap::new();
        for node in self.hop_nodes() {
            for (name, ip) in &node.addresses {
                if let IpAddr::V4(ip) = ip {
                    networks.entry(name.as_str()).or_default().insert(node.id, *ip);
                }
            }
        }
        networks.retain(|name, _| network.is_none_or(|wanted| wanted == *name));
        networks.into_values().rev().max_by_key(BTreeMap::len).unwrap_or_default()
    }

    /// Whether `vip` is in a subnet of every server that receives routed addresses. ARP then attracts it.
    #[must_use]
    pub fn is_on_link_everywhere(&self, vip: VirtualIp) -> bool {
        self.nodes.values().filter(|node| node.routed_links().next().is_some()).all(|node| node.reaches(vip))
    }

    /// Whether routers may learn a route to any address from `node`.
    #[must_use]
    pub fn may_announce(&self, node: &Node) -> bool {
        let mut routed = self.modules.values().flat_map(Module::routed);
        node.routed_links().next().is_some() && routed.any(|(_, routing)| routing.attract == Attract::Route)
    }

    /// Whether `node` should have a route to any address announced.
    #[must_use]
    pub fn announces_any(&self, node: &Node) -> bool {
        self.modules.values().any(|module| module.vips.keys().any(|vip| self.announces(node, module, *vip)))
    }

    /// Whether `node` should have a route to `vip` announced, while it has a lease. A server that is being drained does not,
    /// unless no other one could.
    #[must_use]
    pub fn announces(&self, node: &Node, module: &Module, vip: VirtualIp) -> bool {
        let is_willing = |node: &Node| {
            let is_open = module.readiness(node.id) == Readiness::Open
                || module.mirror.as_ref().is_some_and(|mirror| mirror.is_willing(&node.name));
            is_open && self.is_eligible(node, module)
        };
        let me = Some(node.id);
        match module.routing(vip) {
            Some(Routing { attract: Attract::Route, replies: Replies::Holder }) => module.holder() == me,
            Some(Routing { attract: Attract::Route, replies: Replies::Any }) => {
                let others = || self.nodes.values().filter(|other| other.id != node.id);
                let has_clients = || module.assignment.iter().any(|b| b.current == me || b.previous == me);
                // Of several servers that are drained, the one that keeps the clients must still attract them.
                let is_last = || module.holder() == me || !others().any(is_willing);
                is_willing(node) || (is_last() && has_clients())
            }
            Some(Routing { attract: Attract::Script | Attract::None, .. }) | None => false,
        }
    }
}

/// Whether a server that has the probe results `own` must withdraw its route, because it could not forward. If no server
/// reaches another one, the owners keep their routes, so that some clients are still served. `others` are the known results of
/// the other servers.
#[must_use]
pub fn is_cut_off(own: &Reach, others: &[Reach], is_owner: bool) -> bool {
    let is_alone = own.reached.is_empty() && !(own.lost.is_empty() && own.never.is_empty());
    let reach_each_other = others.iter().filter(|other| !other.reached.is_empty()).count() >= 2;
    is_alone && (!is_owner || reach_each_other)
}
