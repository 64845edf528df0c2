//! Suggests a tie-break from the routes of this machine.

use std::net::{IpAddr, Ipv4Addr};

use farm_core::state::ClusterState;
use farm_core::tiebreak::suggest::candidates;
use farm_host::{Netlink, links};
use farm_proto::v1;
use futures::future::join_all;

use super::selftest::{RESOLVE_WITHIN, who_has};

/// A gateway in a subnet of all servers, and an address there for which no host answers.
pub async fn suggest(state: &ClusterState) -> Option<v1::TieBreakSuggestion> {
    let links = links::list(&Netlink::open().ok()?).await.ok()?;
    let routes = std::fs::read_to_string("/proc/thread-self/net/route").ok()?;
    let (router, addresses) = gateways(&routes).find_map(|router| {
        let mut subnets = links.iter().flat_map(|link| &link.addresses);
        let subnet = subnets.find(|subnet| subnet.contains(&IpAddr::V4(router)))?;
        Some((router, candidates(state, router, subnet.prefix_len())?))
    })?;
    let holders = join_all(addresses.iter().map(|ip| who_has(*ip, RESOLVE_WITHIN))).await;
    let free =
        addresses.iter().zip(holders).find(|(_, holders)| holders.as_ref().is_ok_and(|macs| macs.is_empty()));
    Some(v1::TieBreakSuggestion {
        router: router.to_string(),
        address: free.map(|(ip, _)| ip.to_string()).unwrap_or_default(),
    })
}

/// The third column, in the byte order of the machine. The kernel lists the default routes first, by their metric.
fn gateways(routes: &str) -> impl Iterator<Item = Ipv4Addr> {
    let column =
        routes.lines().filter_map(|line| u32::from_str_radix(line.split_whitespace().nth(2)?, 16).ok());
    column.filter(|bits| *bits != 0).map(|bits| bits.to_ne_bytes().into())
}
