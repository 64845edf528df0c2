//! The source from which one server can connect to another as a client would.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::id::NodeId;
use crate::model::{Criterion, Phase, ServiceKey, VirtualIp};
use crate::routed::HOP_LINK;
use crate::state::ClusterState;
use crate::table::bucket_of;

/// Source ports start above those that Linux chooses for its own connections.
const FIRST_PORT: u16 = 61_000;
/// So many sources almost surely have one for a server with 1 % of the buckets.
const CANDIDATES: u16 = 512;

/// How a probe travels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProbeSource {
    /// The position of the link among those of the sender, or that of the hop.
    pub link: usize,
    /// The address of the sender there.
    pub own: IpAddr,
    /// Its source, which belongs to a bucket of the target.
    pub from: SocketAddr,
    /// The MAC of the target.
    pub to: [u8; 6],
}

impl ProbeSource {
    /// Whether the source is not the sender's address, so that the target needs a route for its answer.
    #[must_use]
    pub fn is_borrowed(&self) -> bool {
        self.from.ip() != self.own
    }
}

/// An address of the networks that are reserved for benchmarks (RFC 2544 and 5180), and that no client has. Each `number`
/// is in another network, and the host part tells the senders apart.
fn borrowed(family: IpAddr, number: u16, host: u8) -> IpAddr {
    let [high, low] = number.to_be_bytes();
    match family {
        IpAddr::V4(_) => Ipv4Addr::new(198, 18 + high, low, host).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0x2001, 2, 0, number, 0, 0, 0, host.into()).into(),
    }
}

/// A source of `sender` that `target` accepts for `service` like any client. If the service balances by address, and that
/// of `sender` belongs to another server, it borrows one.
#[must_use]
pub fn probe_source(
    state: &ClusterState,
    sender: NodeId,
    target: NodeId,
    service: ServiceKey,
) -> Option<ProbeSource> {
    let vip = service.0;
    let (_, module) = state.module_of(vip)?;
    let criterion = module.services.get(&service)?.criterion;
    let (from, to) = (state.nodes.get(&sender)?, state.nodes.get(&target)?);
    let (link, ip, mac) = if module.routing(vip).is_some() {
        (
            usize::from(HOP_LINK),
            from.hop_source(vip.ip.is_ipv4()).filter(|_| module.needs_hop(vip))?,
            state.hop_mac(target),
        )
    } else {
        let link = module.link_of(vip, from)?;
        let (own, there) = (&from.links[link], &to.links[module.link_of(vip, to)?]);
        let mut addresses =
            own.addresses.iter().map(|(ip, _)| *ip).filter(|ip| ip.is_ipv4() == vip.ip.is_ipv4());
        (link, addresses.find(|ip| there.covers(VirtualIp { ip: *ip, vlan: own.vlan }))?, there.mac)
    };
    let is_accepted = |from: &SocketAddr| {
        let bucket = module.assignment.get(bucket_of(state, *from, criterion).index());
        bucket.is_some_and(|bucket| bucket.current == Some(target) && bucket.phase == Phase::Stable)
    };
    let host = u8::try_from(state.nodes.keys().position(|id| *id == sender)? + 1).ok()?;
    let other = |number| match criterion {
        Criterion::SourcePort => SocketAddr::new(ip, FIRST_PORT + 1 + number),
        Criterion::SourceAddress | Criterion::SourceNetwork => {
            SocketAddr::new(borrowed(ip, number, host), FIRST_PORT)
        }
    };
    let from =
        [SocketAddr::new(ip, FIRST_PORT)].into_iter().chain((0..CANDIDATES).map(other)).find(is_accepted)?;
    Some(ProbeSource { link, own: ip, from, to: mac })
}
