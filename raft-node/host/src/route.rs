//! The routes of answers.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use futures::TryStreamExt;
use ipnet::IpNet;
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage};
use rtnetlink::RouteMessageBuilder;

use crate::Netlink;

/// Whether the kernel has a route from the local address `from` to distant hosts; `None` if this host lacks the address.
///
/// Connecting a UDP socket looks up the route, with all policy rules, and sends nothing. The destinations are reserved for
/// documentation, so only a default route covers them.
#[must_use]
pub fn has_default(from: IpAddr) -> Option<bool> {
    Some(UdpSocket::bind((from, 0)).ok()?.connect((distant(from), 9)).is_ok())
}

fn distant(family: IpAddr) -> IpAddr {
    match family {
        IpAddr::V4(_) => Ipv4Addr::new(203, 0, 113, 254).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0x3fff, 0, 0, 0, 0, 0, 0, 1).into(),
    }
}

async fn look_up(netlink: &Netlink, from: IpAddr, to: IpAddr) -> Option<RouteMessage> {
    let bits = IpNet::from(to).prefix_len();
    let request = RouteMessageBuilder::<IpAddr>::new().destination_prefix(to, bits).source_prefix(from, bits);
    let lookup = netlink.handle(farm_core::Fact::default).ok()?.route().lookup(request.build()).ok()?;
    std::pin::pin!(lookup.execute()).try_next().await.ok()?
}

/// The index of the link and the router by which packets from the local address `from` reach distant hosts. Sends nothing.
pub async fn gateway(netlink: &Netlink, from: IpAddr) -> Option<(u32, IpAddr)> {
    let found = look_up(netlink, from, distant(from)).await?;
    let (mut link, mut router) = (None, None);
    for attribute in found.attributes {
        match attribute {
            RouteAttribute::Oif(ifindex) => link = Some(ifindex),
            RouteAttribute::Gateway(RouteAddress::Inet(ip)) => router = Some(IpAddr::from(ip)),
            RouteAttribute::Gateway(RouteAddress::Inet6(ip)) => router = Some(IpAddr::from(ip)),
            _ => {}
        }
    }
    link.zip(router)
}

/// Runs `work` while the packets from the local address `from` to the host `to` go through the neighbour `via`. Returns `None`
/// if the kernel refuses the route or prefers another one, for example because of a policy rule.
pub async fn with_detour<T>(
    from: IpAddr,
    to: IpAddr,
    via: IpAddr,
    work: impl Future<Output = T>,
) -> Option<T> {
    let host =
        RouteMessageBuilder::<IpAddr>::new_static().destination_prefix(to, IpNet::from(to).prefix_len());
    let detour = host.gateway(via).build();
    let netlink = Netlink::open().ok()?;
    let routes = netlink.handle(farm_core::Fact::default).ok()?.route();
    routes.replace(detour.clone()).execute().await.ok()?;
    let is_taken = |found: &RouteMessage| found.attributes.contains(&RouteAttribute::Gateway(via.into()));
    let found = look_up(&netlink, from, to).await;
    let result = if found.as_ref().is_some_and(is_taken) { Some(work.await) } else { None };
    // A route that stays affects only an address that no client has, and the next call replaces it.
    let _ = routes.del(detour).execute().await;
    result
}
