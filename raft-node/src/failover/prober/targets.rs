//! Which servers this one can probe, and at which virtual IPs. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use farm_core::id::NodeId;
use farm_core::model::{Link, Membership, Mode, Node, Role, VirtualIp};
use farm_core::routed::HOP_LINK;
use farm_core::state::ClusterState;
use farm_core::{Fact, fact};
use farm_dataplane::hop;
use farm_host::Mac;
use farm_host::links::LinkInfo;
use farm_traffic::is_local;

/// A virtual IP on one of this node's links.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ProbePath {
    /// Position among the links of this node.
    pub link: usize,
    /// The virtual IP.
    pub vip: VirtualIp,
}

/// What can become unreachable: a whole link, or one virtual IP on it.
pub type Place = (usize, Option<VirtualIp>);

impl ProbePath {
    /// The link and the virtual IP. An answer proves that both are reachable.
    pub fn places(self) -> [Place; 2] {
        [(self.link, None), (self.link, Some(self.vip))]
    }
}

/// How to probe another server on one path.
#[derive(Debug)]
pub struct Target {
    /// How probes are delivered.
    pub mode: Mode,
    /// The interface of that server.
    pub link: String,
    /// Its MAC.
    pub mac: Mac,
    /// The source address. The server's filter accepts probes only from the address by which it knows this node.
    pub from: IpAddr,
}

/// Targets by server and path.
pub type Targets = BTreeMap<(NodeId, ProbePath), Target>;

/// The virtual IPs of the other servers, as far as this one is in their networks. Those in maintenance are asked too,
/// because the result is needed when the maintenance ends.
pub fn targets(state: &ClusterState, me: NodeId) -> Targets {
    let mut targets = Targets::new();
    let Some(own) = state.nodes.get(&me) else { return targets };
    let serves = |n: &&Node| n.id != me && n.role == Role::Server && n.membership == Membership::Member;
    for node in state.nodes.values().filter(serves) {
        let local = state.modules.values().filter(|m| is_local(node, m));
        for (module, (vip, mode)) in local.flat_map(|m| m.vips.iter().map(move |vip| (m, vip))) {
            if *mode == Mode::Routed {
                let is_probed = module.needs_hop(*vip) && module.link_of(*vip, node).is_some();
                if let Some(from) = own.hop_source(vip.ip.is_ipv4()).filter(|_| is_probed) {
                    let target =
                        Target { mode: *mode, link: hop::DEVICE.into(), mac: state.hop_mac(node.id), from };
                    targets.insert((node.id, ProbePath { link: HOP_LINK.into(), vip: *vip }), target);
                }
                continue;
            }
            let covers = |link: &&Link| state.is_on(*vip, link);
            let here = own.links.iter().position(|link| covers(&link));
            let (Some(link), Some(there)) = (here, node.links.iter().find(covers)) else { continue };
            let Some(from) = source_address(&own.links[link], there, vip.ip.is_ipv4()) else { continue };
            let target = Target { mode: *mode, link: there.name.clone(), mac: there.mac, from };
            targets.insert((node.id, ProbePath { link, vip: *vip }), target);
        }
    }
    targets
}

/// The address of this node that `core::table` puts into the other server's filter.
fn source_address(own: &Link, there: &Link, ipv4: bool) -> Option<IpAddr> {
    let mut addresses = own.addresses.iter().map(|(ip, _)| *ip).filter(|ip| ip.is_ipv4() == ipv4);
    addresses.find(|ip| there.covers(VirtualIp { ip: *ip, vlan: own.vlan }))
}

/// Describes the faults of this node's links that carry virtual IPs. `now` has the current state of each link.
pub fn link_faults(state: &ClusterState, me: NodeId, now: &[Option<LinkInfo>]) -> Fact {
    let Some(own) = state.nodes.get(&me) else { return Fact::default() };
    let local = || state.modules.values().filter(|m| is_local(own, m));
    // A routed address is on several links, and only one of them must work.
    let is_spare = |vip: VirtualIp, link: &Link| {
        let works = |(other, now): (&Link, &Option<LinkInfo>)| {
            other.vlan.is_none()
                && other != link
                && fault(&other.name, now.as_ref(), &[vip.ip.is_ipv4()]).is_none()
        };
        state.module_of(vip).is_some_and(|(_, m)| m.routing(vip).is_some())
            && own.links.iter().zip(now).any(works)
    };
    let carries = |link: &Link, ipv4| {
        let mut vips = local().flat_map(|m| m.vips.keys()).filter(|vip| vip.ip.is_ipv4() == ipv4);
        vips.any(|vip| state.is_on(*vip, link) && !is_spare(*vip, link))
    };
    let wrong = own.links.iter().zip(now).filter_map(|(link, now)| {
        let needed = [true, false].into_iter().filter(|ipv4| carries(link, *ipv4));
        fault(&link.name, now.as_ref(), &needed.collect::<Vec<_>>())
    });
    Fact::sequence(wrong)
}

/// What is wrong with a link on which IPv4 (`true`) or IPv6 is needed.
fn fault(link: &str, now: Option<&LinkInfo>, needed: &[bool]) -> Option<Fact> {
    let missing = |now: &LinkInfo| {
        needed.iter().find(|ipv4| !now.addresses.iter().any(|net| is_usable(net.addr(), **ipv4)))
    };
    match now {
        _ if needed.is_empty() => None,
        None => Some(fact!("link_gone", "{link} is gone", link)),
        Some(now) if !now.up => Some(fact!("link_down", "{link} is down", link)),
        Some(now) if !now.carrier => Some(fact!("link_no_carrier", "{link} has no carrier", link)),
        Some(now) => missing(now).map(|ipv4| {
            if *ipv4 {
                fact!("link_no_ipv4", "{link} has no IPv4 address", link)
            } else {
                fact!("link_no_ipv6", "{link} has no IPv6 address", link)
            }
        }),
    }
}

/// Whether `ip` is a usable address of the family. A link-local IPv6 address is not: every interface has one, and it is
/// not enough to answer clients.
fn is_usable(ip: IpAddr, ipv4: bool) -> bool {
    match ip {
        IpAddr::V4(_) => ipv4,
        IpAddr::V6(ip) => !ipv4 && !ip.is_unicast_link_local(),
    }
}
