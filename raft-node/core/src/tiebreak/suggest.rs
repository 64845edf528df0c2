//! Chooses addresses that an exclusive tie-break could claim.

use std::net::{IpAddr, Ipv4Addr};

use crate::model::{Node, Role};
use crate::state::ClusterState;

/// Each candidate costs a few broadcasts.
const CANDIDATES_MAX: usize = 8;

/// Addresses in the subnet of `router` that the cluster does not use; `None` unless all servers are in that subnet. The highest
/// comes first, because the addresses next to the servers are wanted for virtual IPs and further servers.
#[must_use]
pub fn candidates(state: &ClusterState, router: Ipv4Addr, prefix: u8) -> Option<Vec<IpAddr>> {
    let hosts = u32::MAX.checked_shr(prefix.into()).unwrap_or(0);
    let (network, broadcast) = (router.to_bits() & !hosts, router.to_bits() | hosts);
    let is_inside = |ip: IpAddr| matches!(ip, IpAddr::V4(ip) if ip.to_bits() & !hosts == network);
    let is_used = |ip: IpAddr| {
        ip == router
            || state.nodes.values().flat_map(addresses).any(|own| own == ip)
            || state.modules.values().flat_map(|module| module.vips.keys()).any(|vip| vip.ip == ip)
    };
    let all = (network.saturating_add(1)..broadcast).rev().map(|bits| IpAddr::V4(bits.into()));
    let mut servers = state.nodes.values().filter(|node| node.role == Role::Server);
    servers
        .all(|node| addresses(node).any(is_inside))
        .then(|| all.filter(|ip| !is_used(*ip)).take(CANDIDATES_MAX).collect())
}

fn addresses(node: &Node) -> impl Iterator<Item = IpAddr> {
    let on_links = node.links.iter().flat_map(|link| &link.addresses).map(|(ip, _)| ip);
    on_links.chain(node.addresses.values()).copied()
}
