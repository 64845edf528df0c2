//! The routes of answers.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use futures::TryStreamExt;
use netlink_packet_route::route::{RouteAttribute, RouteMessage};
use rtnetlink::RouteMessageBuilder;

use crate::Netlink;

/// Whether the kernel has a route from the local address `from` to distant hosts; `None` if this host lacks the address.
///
/// Connecting a UDP socket looks up the route, with all policy rules, and sends nothing. The destinations are reserved for
/// documentation, so only a default route covers them.
#[must_use]
pub fn has_default(from: IpAddr) -> Option<bool> {
    let distant: IpAddr = match from {
        IpAddr::V4(_) => Ipv4Addr::new(203, 0, 113, 254).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0x3fff, 0, 0, 0, 0, 0, 0, 1).into(),
    };
    Some(UdpSocket::bind((from, 0)).ok()?.connect((distant, 9)).is_ok())
}

/// Runs `work` while the packets from the local address `from` to the host `to` go through the neighbour `via`. Returns `None`
/// if the kernel refuses the route or prefers another one, for example because of a policy rule.
pub async fn with_detour<T>(
    from: IpAddr,
    to: IpAddr,
    via: IpAddr,
    work: impl Future<Output = T>,
) -> Option<T> {
    let bits = if to.is_ipv4() { 32 } else { 128 };
    let host = || RouteMessageBuilder::<IpAddr>::new().destination_prefix(to, bits).ok();
    let (detour, lookup) =
        (host()?.gateway(via).ok()?.build(), host()?.source_prefix(from, bits).ok()?.build());
    let netlink = Netlink::open().ok()?;
    let routes = netlink.handle(farm_core::Fact::default).ok()?.route();
    routes.add(detour.clone()).replace().execute().await.ok()?;
    let is_taken = |found: &RouteMessage| found.attributes.contains(&RouteAttribute::Gateway(via.into()));
    let found = std::pin::pin!(routes.get(lookup).execute()).try_next().await.ok().flatten();
    let result = if found.as_ref().is_some_and(is_taken) { Some(work.await) } else { None };
    // A route that stays affects only an address that no client has, and the next call replaces it.
    let _ = routes.del(detour).execute().await;
    result
}
