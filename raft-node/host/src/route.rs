//! Whether answers can leave the local networks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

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
