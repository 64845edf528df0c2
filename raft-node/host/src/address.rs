//! Virtual addresses: on `lo` only, as host prefixes that are never chosen as a source.
//!
//! On a device instead, the address would become the source of the node's own IPv6 connections and
//! of its neighbour solicitations, and would go with the link.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use farm_core::fact;
use futures::StreamExt;
use ipnet::IpNet;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteType};
use nix::errno::Errno;
use rtnetlink::{AddressMessageBuilder, MulticastGroup};

use crate::links::{self, LinkInfo};
use crate::watch::{Notice, Watch};
use crate::{Error, Netlink};

/// `INFINITY_LIFE_TIME` of `linux/if_addr.h`.
const FOREVER: u32 = u32::MAX;

/// The kernel gives `lo` this index in every network namespace.
const LOOPBACK_IFINDEX: u32 = 1;

/// The kernel enters an IPv6 address's route within microseconds; only a stuck one takes this long.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(2);

/// Puts `ip` on `lo` as /32 or /128, `nodad preferred_lft 0`, and returns when it can be reached.
/// If it is already there, its lifetime is set right; nothing else changes.
///
/// # Errors
/// [`Error::NoIpv6`]; [`Error::System`], usually for lack of `CAP_NET_ADMIN`.
pub async fn add_virtual(netlink: &Netlink, ip: IpAddr) -> Result<(), Error> {
    add(netlink, ip, ip).await
}

/// As [`add_virtual`], for an address that may also be on the device of [`crate::export`]. It gets a peer address, because FRR
/// would otherwise take this copy for the route to announce.
///
/// # Errors
/// As [`add_virtual`].
pub async fn add_routed(netlink: &Netlink, ip: IpAddr) -> Result<(), Error> {
    add(netlink, ip, peer(ip)).await
}

/// An address that no host has: in 127.128.0.0/9, or in the discard prefix 100::/64 (RFC 6666). Each virtual IP needs its own,
/// because the kernel removes IPv4 addresses with the same peer together. Packets to the peer get the virtual IP as their
/// source, so it must not be an address in use, such as 127.0.0.53.
fn peer(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(ip) => {
            let [a, b, c, d] = ip.octets();
            Ipv4Addr::new(127, (a ^ b) | 0x80, c, d).into()
        }
        IpAddr::V6(ip) => Ipv6Addr::from_bits((0x100 << 112) | (ip.to_bits() & u128::from(u64::MAX))).into(),
    }
}

/// Names `ip` as a host prefix of the link `ifindex`.
pub(crate) fn host(ifindex: u32, ip: IpAddr) -> AddressMessageBuilder<IpAddr> {
    AddressMessageBuilder::<IpAddr>::new().ifindex(ifindex).address(ip, host_prefix(ip).prefix_len())
}

/// The same for an address that lasts `seconds`, is usable at once, and is never chosen as a source.
pub(crate) fn unpreferred(ifindex: u32, ip: IpAddr, seconds: u32) -> AddressMessage {
    host(ifindex, ip).flags(AddressFlags::NoDad).lifetimes(0, seconds).build()
}

fn with_peer(mut message: AddressMessage, peer: IpAddr) -> AddressMessage {
    for attribute in &mut message.attributes {
        if let AddressAttribute::Address(address) = attribute {
            *address = peer;
        }
    }
    message
}

async fn add(netlink: &Netlink, ip: IpAddr, peer: IpAddr) -> Result<(), Error> {
    // The kernel answers before it enters the route of an IPv6 address, which a work queue does.
    let new = ip.is_ipv6() && !virtual_present(&links::list(netlink).await?, ip);
    let routes = new.then(|| Watch::open(&[MulticastGroup::Ipv6Route])).transpose()?;
    put_on_loopback(netlink, ip, peer).await?;
    match routes {
        Some(routes) => local_route(routes, ip).await,
        None => Ok(()),
    }
}

async fn put_on_loopback(netlink: &Netlink, ip: IpAddr, peer: IpAddr) -> Result<(), Error> {
    let action = || fact!("host_add_address", "add virtual address {ip} to lo", ip);
    let request = netlink
        .handle(action)?
        .address()
        .replace(with_peer(unpreferred(LOOPBACK_IFINDEX, ip, FOREVER), peer));
    match request.execute().await.map_err(|e| Error::rtnetlink(action(), e)) {
        // A missing capability gives EPERM instead.
        Err(e) if ip.is_ipv6() && e.errno() == Some(Errno::EACCES) => {
            Err(Error::NoIpv6 { action: action(), interface: "lo".into() })
        }
        result => result,
    }
}

async fn local_route(mut routes: Watch, ip: IpAddr) -> Result<(), Error> {
    let action = || fact!("host_await_route", "wait for the local route of virtual address {ip}", ip);
    let entered = async {
        while let Some(notice) = routes.next().await {
            if matches!(&notice, Notice::Change(message) if is_local_route(message, ip)) {
                return Ok(());
            }
        }
        Err(Error::Closed { action: action() })
    };
    let timeout = tokio::time::timeout(ROUTE_TIMEOUT, entered).await;
    timeout.unwrap_or_else(|_elapsed| Err(Error::system(action(), io::ErrorKind::TimedOut)))
}

fn is_local_route(message: &RouteNetlinkMessage, ip: IpAddr) -> bool {
    let RouteNetlinkMessage::NewRoute(route) = message else {
        return false;
    };
    let destination = RouteAttribute::Destination(RouteAddress::from(ip));
    route.header.kind == RouteType::Local && route.attributes.contains(&destination)
}

/// Takes `ip` from `lo`; nothing happens if it is not there. Established connections to it stall
/// at once: call it at the end of a drain.
///
/// # Errors
/// [`Error::System`], usually for lack of `CAP_NET_ADMIN`.
pub async fn remove_virtual(netlink: &Netlink, ip: IpAddr) -> Result<(), Error> {
    let action = || fact!("host_remove_address", "remove virtual address {ip} from lo", ip);
    let addresses = netlink.handle(action)?.address();
    for other_end in [ip, peer(ip)] {
        let message = with_peer(host(LOOPBACK_IFINDEX, ip).build(), other_end);
        match addresses.del(message).execute().await.map_err(|e| Error::rtnetlink(action(), e)) {
            Err(e) if e.errno() == Some(Errno::EADDRNOTAVAIL) => {}
            result => result?,
        }
    }
    Ok(())
}

/// Whether `lo` holds `ip` as a host prefix.
#[must_use]
pub fn virtual_present(links: &[LinkInfo], ip: IpAddr) -> bool {
    links.iter().any(|link| link.loopback && link.addresses.contains(&host_prefix(ip)))
}

/// The interface, other than `lo`, on which another tool (ifupdown, netplan, keepalived) has configured `ip`. Farm must
/// neither serve nor remove such an address.
#[must_use]
pub fn held_elsewhere(links: &[LinkInfo], ip: IpAddr) -> Option<String> {
    let holds = |link: &LinkInfo| link.addresses.iter().any(|net| net.addr() == ip);
    let is_own = |link: &LinkInfo| link.loopback || link.name == crate::export::DEVICE;
    links.iter().find(|link| !is_own(link) && holds(link)).map(|link| link.name.clone())
}

fn host_prefix(ip: IpAddr) -> IpNet {
    IpNet::from(ip)
}
