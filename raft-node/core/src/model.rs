//! The types of the replicated state. Plain values: `Clone + Eq + Ord + Hash + Debug`.

mod assignment;
mod bucket_set;
mod ports;

use core::fmt;
use core::net::IpAddr;
use std::collections::BTreeMap;
use std::sync::Arc;

pub use assignment::{Assignment, BucketState, Pending, Phase};
pub use bucket_set::BucketSet;
pub use farm_common::vlan::{NoVlan, Vlan};
pub use ports::{OwnPorts, Ports, PortsError, default_mirror_port, services_overlap};

use crate::id::NodeId;
use crate::limits;
use crate::mirror::{Mirror, Pair};
pub use crate::standby::Priority;
use crate::standby::{Standby, StandbySettings};
use crate::time::{Span, UnixTime};

/// Buckets of a module.
pub const BUCKETS: usize = farm_common::layout::BUCKETS;

/// Secret 128-bit key of the bucket hash. Never printed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct HashKey(pub [u8; 16]);

impl fmt::Debug for HashKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HashKey(secret)")
    }
}

/// Whether a node, a module or a cluster may have this name: it may become a DNS label.
#[must_use]
pub fn is_name(name: &str) -> bool {
    let letter = name.starts_with(|c: char| c.is_ascii_lowercase());
    let rest = name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    letter && rest && !name.ends_with('-') && name.len() <= limits::NAME
}

/// Whether `ip` can be a virtual IP: a unicast address of a network. A link-local address means another host on each
/// link.
#[must_use]
pub fn is_unicast(ip: IpAddr) -> bool {
    let special = match ip {
        IpAddr::V4(v4) => v4.is_broadcast() || v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.to_ipv4_mapped().is_some(),
    };
    !(ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || special)
}

/// Name of a module: 1–63 of `a-z 0-9 -`, a letter first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ModuleName(pub String);

impl fmt::Display for ModuleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Relative share of a node; 0 drains.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Weight(pub u16);

impl Weight {
    /// The weight of a node for which none is set.
    pub const DEFAULT: Self = Self(100);
}

/// What a node is for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Role {
    /// Runs modules.
    Server,
    /// Votes only.
    Witness,
}

/// The membership state of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Membership {
    /// Takes part.
    Member,
    /// Stopped on purpose. Its weights count as 0 until it returns, which needs no command.
    Away,
    /// Leaving the cluster. Its weights count as 0.
    Leaving,
    /// The cluster has continued without it, after a takeover or the loss of its store, so its earlier votes no longer count.
    /// Its machine rejoins under a new id and keeps its settings.
    Overruled,
}

impl Membership {
    /// Whether the node remains in the cluster, and therefore may vote.
    #[must_use]
    pub const fn stays(self) -> bool {
        match self {
            Self::Member | Self::Away => true,
            Self::Leaving | Self::Overruled => false,
        }
    }
}

/// A server in maintenance gets no clients.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Maintenance {
    /// Since when.
    pub since: UnixTime,
    /// When it ends automatically; `None`: when an operator ends it.
    pub until: Option<UnixTime>,
    /// The operator's reason; may be empty.
    pub reason: String,
    /// Open connections are cut instead of awaited.
    pub no_drain: bool,
}

/// A virtual IP: an address in a client network. The same address in another VLAN is a different virtual IP, or unrelated to
/// the farm.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct VirtualIp {
    /// The address.
    pub ip: IpAddr,
    /// The network's VLAN.
    pub vlan: Vlan,
}

/// In the network without a VLAN.
impl From<IpAddr> for VirtualIp {
    fn from(ip: IpAddr) -> Self {
        Self { ip, vlan: Vlan::NONE }
    }
}

impl VirtualIp {
    /// With ports: `192.0.2.10:80`, `192.0.2.10:all vlan 30`.
    #[must_use]
    pub fn at(&self, ports: impl Into<Ports>) -> String {
        let (ip, ports) = (self.ip, ports.into());
        let at = if ip.is_ipv6() { format!("[{ip}]:{ports}") } else { format!("{ip}:{ports}") };
        if self.vlan.is_none() { at } else { format!("{at} vlan {}", self.vlan) }
    }
}

/// `192.0.2.10`, `192.0.2.10 vlan 30`.
impl fmt::Display for VirtualIp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.vlan {
            Vlan::NONE => write!(f, "{}", self.ip),
            vlan => write!(f, "{} vlan {vlan}", self.ip),
        }
    }
}

/// An interface that may carry a virtual IP.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Link {
    /// Its name on that node.
    pub name: String,
    /// Its MAC.
    pub mac: [u8; 6],
    /// Its addresses with prefix lengths.
    pub addresses: Vec<(IpAddr, u8)>,
    /// The VLAN of the network that it leads to.
    pub vlan: Vlan,
}

impl Link {
    /// Whether `vip` is in the link's network, inside one of its subnets.
    #[must_use]
    pub fn covers(&self, vip: VirtualIp) -> bool {
        self.vlan == vip.vlan && self.addresses.iter().any(|(a, p)| same_subnet(*a, vip.ip, *p))
    }

    /// The address and prefix length of the link in whose subnet `vip` is no host: it stands for the subnet, for all of
    /// its hosts, or for any of its routers (RFC 4291 §2.6.1).
    #[must_use]
    pub fn reserves(&self, vip: VirtualIp) -> Option<(IpAddr, u8)> {
        let mut own = self.addresses.iter().filter(|_| self.vlan == vip.vlan);
        own.find(|(a, p)| same_subnet(*a, vip.ip, *p) && is_no_host(vip.ip, *p)).copied()
    }
}

/// Subnets of one or two addresses have hosts only (RFC 3021, RFC 6164).
fn is_no_host(ip: IpAddr, prefix: u8) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            let hosts = u32::MAX.checked_shr(prefix.into()).unwrap_or(0);
            hosts > 1 && [0, hosts].contains(&(ip.to_bits() & hosts))
        }
        IpAddr::V6(ip) => {
            let hosts = u128::MAX.checked_shr(prefix.into()).unwrap_or(0);
            hosts > 1 && ip.to_bits() & hosts == 0
        }
    }
}

fn same_subnet(a: IpAddr, b: IpAddr, prefix: u8) -> bool {
    match (a, b) {
        (IpAddr::V4(a), IpAddr::V4(b)) => {
            let shift = 32 - u32::from(prefix.min(32));
            u64::from(a.to_bits() ^ b.to_bits()) >> shift == 0
        }
        (IpAddr::V6(a), IpAddr::V6(b)) => {
            let shift = 128 - u32::from(prefix.min(128));
            (a.to_bits() ^ b.to_bits()).checked_shr(shift).unwrap_or(0) == 0
        }
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => false,
    }
}

/// A member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Node {
    /// Identity; given by `apply` at `NodeJoin` when 0 (then the entry's log index).
    pub id: NodeId,
    /// Unique name.
    pub name: String,
    /// What it is for.
    pub role: Role,
    /// Its membership state.
    pub membership: Membership,
    /// Cluster networks: name to address.
    pub addresses: BTreeMap<String, IpAddr>,
    /// Interfaces that may carry virtual IPs.
    pub links: Vec<Link>,
    /// Port of the peer API (TCP).
    pub peer_port: u16,
    /// Port of the leases (UDP).
    pub lease_port: u16,
    /// Port of the client API (TCP).
    pub api_port: u16,
    /// The name of its room; empty if not set. Nodes in the same room may fail together.
    pub room: String,
}

impl Node {
    /// Whether both have a cluster address in common.
    #[must_use]
    pub fn shares_address(&self, other: &Self) -> bool {
        self.addresses.values().any(|ip| other.addresses.values().any(|theirs| theirs == ip))
    }

    /// Whether both have the MAC address of a service link in common.
    #[must_use]
    pub fn shares_mac(&self, other: &Self) -> bool {
        self.links.iter().any(|link| other.links.iter().any(|theirs| theirs.mac == link.mac))
    }

    /// Whether one of its links carries `vip`: whether it reaches the clients of that address.
    #[must_use]
    pub fn reaches(&self, vip: VirtualIp) -> bool {
        self.links.iter().any(|link| link.covers(vip))
    }
}

/// Kind of a module.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ModuleKind {
    /// Active on all nodes.
    Farm,
    /// One node, supervision only.
    Light,
    /// Active on one of two servers, whose data is replicated to the other.
    Mirror,
    /// Active on one server; the others are ready to take over. No data is replicated.
    Standby,
}

impl ModuleKind {
    /// Whether it may have virtual IPs, for whose clients Farm chooses a server.
    #[must_use]
    pub const fn has_traffic(self) -> bool {
        match self {
            Self::Farm | Self::Mirror | Self::Standby => true,
            Self::Light => false,
        }
    }

    /// Whether it is started on all servers, so that any other one can take over.
    #[must_use]
    pub const fn runs_everywhere(self) -> bool {
        match self {
            Self::Farm | Self::Standby => true,
            Self::Light | Self::Mirror => false,
        }
    }
}

/// Transport of a service.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

/// What is hashed to find a client's bucket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Criterion {
    /// The address: all connections of a client go to one node.
    #[default]
    SourceAddress,
    /// Address and port: each connection on its own.
    SourcePort,
    /// The /64 of an IPv6 address: hosts change their addresses within it (RFC 8981). Of IPv4 the address.
    SourceNetwork,
}

impl Criterion {
    /// As it is written in `module.toml`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::SourceAddress => "source-address",
            Self::SourcePort => "source-port",
            Self::SourceNetwork => "source-network",
        }
    }
}

/// How frames reach the node that accepts them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mode {
    /// One node receives, and sends on by MAC rewrite.
    Directed,
    /// The switch floods a virtual MAC; one node accepts.
    Flood,
    /// Any node receives, and forwards through a tunnel ([`crate::routed`]).
    Routed,
}

/// A (virtual IP, protocol, port) rule.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Service {
    /// Virtual IP.
    pub vip: VirtualIp,
    /// Transport.
    pub protocol: Protocol,
    /// A port other than 0, or a range.
    pub port: Ports,
    /// How it is served.
    pub settings: ServiceSettings,
}

impl Service {
    /// The service for an entry of [`Module::services`].
    #[must_use]
    pub const fn new((vip, protocol, port): ServiceKey, settings: ServiceSettings) -> Self {
        Self { vip, protocol, port, settings }
    }

    /// Its key in [`Module::services`].
    #[must_use]
    pub const fn key(&self) -> ServiceKey {
        (self.vip, self.protocol, self.port)
    }
}

/// What identifies a service: virtual IP, protocol, ports.
pub type ServiceKey = (VirtualIp, Protocol, Ports);

/// Everything about a service that is not part of its key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ServiceSettings {
    /// Balancing criterion.
    pub criterion: Criterion,
    /// For a virtual IP outside the subnets of the servers: an address in the subnet of its link.
    pub link_address: Option<IpAddr>,
    /// For a routed address, whose services all have the same; `None` means the default.
    pub routing: Option<crate::routed::Routing>,
}

impl ServiceSettings {
    /// The name of a setting that differs in `new`. Settings cannot change while the service exists.
    #[must_use]
    pub fn conflict(&self, new: &Self) -> Option<&'static str> {
        let Self { criterion, link_address: _, routing: _ } = self;
        (*criterion != new.criterion).then_some("criterion")
    }
}

/// The default settings with this criterion.
impl From<Criterion> for ServiceSettings {
    fn from(criterion: Criterion) -> Self {
        Self { criterion, link_address: None, routing: None }
    }
}

/// As `module apply` shows them.
impl fmt::Display for ServiceSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { criterion, link_address: _, routing } = self;
        f.write_str(criterion.name())?;
        routing
            .map_or(Ok(()), |r| write!(f, ", attract = {}, replies = {}", r.attract.name(), r.replies.name()))
    }
}

/// Timing profile (docs/protocol.md).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Profile {
    /// 25 / 100 / 75–150 ms.
    Fast,
    /// 100 / 500 / 300–600 ms.
    Standard,
    /// 250 / 2,000 / 1,000–2,000 ms.
    Virtual,
    /// 5 / 18 / 75–150 ms.
    Instant,
}

/// One application made highly available.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Module {
    /// Kind.
    pub kind: ModuleKind,
    /// Position in the filter's table, stable while the module exists.
    pub slot: u8,
    /// Virtual IPs and their delivery modes.
    pub vips: BTreeMap<VirtualIp, Mode>,
    /// Services.
    pub services: BTreeMap<ServiceKey, ServiceSettings>,
    /// Weights that were set; others have `other_weight`.
    pub weights: BTreeMap<NodeId, Weight>,
    /// `None` means [`Weight::DEFAULT`].
    pub other_weight: Option<Weight>,
    /// Drain timeout: how long connections may stay on their previous node after a planned change; `None` if not set.
    pub drain: Option<Span>,
    /// Hold time: how long a failed server may take to come back with its connections; `None` if not set.
    pub hold: Option<Span>,
    /// Its definition, if it was created by `module apply`.
    pub definition: Option<Definition>,
    /// Its servers and their record, if it is a mirror.
    pub mirror: Option<Mirror>,
    /// Priorities that were set; others have [`Priority::DEFAULT`].
    pub priorities: BTreeMap<NodeId, Priority>,
    /// Set for a standby module.
    pub standby: Option<Standby>,
    /// One state per bucket.
    pub assignment: Assignment,
}

impl Module {
    /// A module without services.
    #[must_use]
    pub fn new(kind: ModuleKind, slot: u8, buckets: usize) -> Self {
        Self {
            kind,
            slot,
            vips: BTreeMap::new(),
            services: BTreeMap::new(),
            weights: BTreeMap::new(),
            other_weight: None,
            drain: None,
            hold: None,
            definition: None,
            mirror: None,
            priorities: BTreeMap::new(),
            standby: None,
            assignment: vec![BucketState::UNOWNED; buckets].into(),
        }
    }

    /// Whether there are clients that Farm sends to its servers.
    #[must_use]
    pub fn has_clients(&self) -> bool {
        self.kind.has_traffic() && !self.services.is_empty()
    }

    /// Whether it has scripts, which make it serve.
    #[must_use]
    pub fn has_application(&self) -> bool {
        self.definition.as_ref().is_some_and(|d| d.application.is_some())
    }

    /// Where its application runs, if it has one of its own.
    pub(crate) fn application_mut(&mut self) -> Option<&mut BTreeMap<NodeId, Readiness>> {
        self.definition.as_mut()?.application.as_mut()
    }

    /// Relative share of `node`.
    #[must_use]
    pub fn weight(&self, node: NodeId) -> Weight {
        self.weights.get(&node).copied().or(self.other_weight).unwrap_or(Weight::DEFAULT)
    }

    /// Whether clients may be sent to `node`. One without an application of its own is served by all.
    #[must_use]
    pub fn readiness(&self, node: NodeId) -> Readiness {
        let application = self.definition.as_ref().and_then(|d| d.application.as_ref());
        application.map_or(Readiness::Open, |on| on.get(&node).copied().unwrap_or(Readiness::Closed))
    }
}

/// Whether the application of a module serves clients on a node.
///
/// ```text
///          start_both succeeded        a planned stop
///  Closed ─────────────────────▶ Open ───────────────▶ Closing ──▶ Closed
///                                  └───────────── it failed ─────────▲
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Readiness {
    /// It is not running. The node loses its buckets immediately.
    Closed,
    /// It is draining before a stop: its buckets move to other nodes, and open connections may finish.
    Closing,
    /// It runs.
    Open,
}

/// The stored definition of a module.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Definition {
    /// The latest revisions, oldest first; never empty.
    pub revisions: Vec<Revision>,
    /// The log index of its first revision, which distinguishes it from earlier modules with the same name.
    pub born: u64,
    /// The readiness of its application on each node; closed on all others. `None`: it has no application, and every active
    /// node serves it.
    pub application: Option<BTreeMap<NodeId, Readiness>>,
}

/// One definition of a module.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Revision {
    /// The index of its log entry.
    pub number: u64,
    /// Its files, packed; the core does not look into them.
    pub content: Arc<[u8]>,
}

/// What a definition says about the traffic of its module.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Outline {
    /// Kind.
    pub kind: ModuleKind,
    /// Services, with the delivery modes of their virtual IPs.
    pub services: Vec<(Service, Mode)>,
    /// Weights; others have `other_weight`.
    pub weights: BTreeMap<NodeId, Weight>,
    /// `None` means [`Weight::DEFAULT`].
    pub other_weight: Option<Weight>,
    /// Drain timeout; `None` if not set.
    pub drain: Option<Span>,
    /// Hold time; `None` if not set.
    pub hold: Option<Span>,
    /// Whether it has scripts.
    pub application: bool,
    /// The servers of a mirror.
    pub pair: Option<Pair>,
    /// Priorities; others have [`Priority::DEFAULT`].
    pub priorities: BTreeMap<NodeId, Priority>,
    /// Set for a standby module.
    pub standby: Option<StandbySettings>,
}
