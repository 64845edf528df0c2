//! Announcements: tell the neighbours which hardware address a virtual IP has now.
//!
//! They only shorten the path. Delivery never depends on them, because every node forwards frames to the owner.

use std::io;
use std::net::IpAddr;

use farm_core::fact;
use socket2::Socket;

use crate::arp::ArpPacket;
use crate::ndp::NdpPacket;
use crate::{Error, Mac, packet};

/// The recipient of an announcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// All hosts on the link, after a node has failed.
    Broadcast,
    /// One requester, by both its addresses: after a planned move.
    Unicast(Mac, IpAddr),
}

/// Sends announcements in the network namespace in which it was opened. Keep it: the kernel waits
/// for an RCU grace period, several milliseconds, when such a socket closes.
#[derive(Debug)]
pub struct Announcer {
    socket: Socket,
}

impl Announcer {
    /// Opens the socket.
    ///
    /// # Errors
    /// [`Error::System`], usually for lack of `CAP_NET_RAW`.
    pub fn open() -> Result<Self, Error> {
        let socket = packet::sender()
            .map_err(|e| Error::system(fact!("host_open_packet_socket", "open a packet socket"), e))?;
        Ok(Announcer { socket })
    }

    /// Announces on `ifindex` that `vip` is at `claimed_mac`. The frame leaves from `own_mac`, so
    /// that no switch learns the claimed one. Does not block.
    ///
    /// For IPv4 always an ARP request, for IPv6 an advertisement with Override (RFC 4861 §7.2.6):
    /// Linux believes both at once.
    ///
    /// # Errors
    /// [`Error::System`]: the link is down or gone, its queue is full, or `vip` and the requester
    /// are not of one family.
    pub fn announce(
        &self,
        ifindex: u32,
        own_mac: Mac,
        vip: IpAddr,
        claimed_mac: Mac,
        target: Target,
    ) -> Result<(), Error> {
        frame(own_mac, vip, claimed_mac, target)
            .and_then(|frame| packet::send(&self.socket, ifindex, &frame))
            .map_err(|e| {
                Error::system(
                    fact!("host_announce", "announce {vip} on interface {ifindex}", vip, ifindex),
                    e,
                )
            })
    }
}

fn frame(own: Mac, vip: IpAddr, claimed: Mac, target: Target) -> io::Result<Vec<u8>> {
    match (vip, target) {
        (IpAddr::V4(vip), Target::Broadcast) => {
            Ok(ArpPacket::gratuitous(own, vip, claimed).to_bytes().to_vec())
        }
        (IpAddr::V4(vip), Target::Unicast(mac, IpAddr::V4(_))) => {
            Ok(ArpPacket::claim_to(own, vip, claimed, mac).to_bytes().to_vec())
        }
        (IpAddr::V6(vip), Target::Broadcast) => Ok(NdpPacket::unsolicited(own, vip, claimed).to_bytes()),
        (IpAddr::V6(vip), Target::Unicast(mac, IpAddr::V6(ip))) => {
            Ok(NdpPacket::claim_to(own, vip, claimed, (mac, ip)).to_bytes())
        }
        (IpAddr::V4(_), Target::Unicast(_, ip @ IpAddr::V6(_)))
        | (IpAddr::V6(_), Target::Unicast(_, ip @ IpAddr::V4(_))) => {
            let text = fact!(
                "host_other_family",
                "{ip} cannot ask for it: name the requester's address of the same family",
                ip
            );
            Err(io::Error::new(io::ErrorKind::InvalidInput, text))
        }
    }
}
