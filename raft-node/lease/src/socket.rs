//! Plain, non-blocking UDP sockets, one per cluster network of the node.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use farm_core::time::{BootTime, Span};
use farm_core::{Problem, fact};
use nix::libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W, SKF_NET_OFF};
use socket2::{Domain, SockFilter, SockRef, Socket, Type};

use crate::orders::Routes;

/// DSCP CS6 (network control, RFC 4594 §3.1) as a TOS byte: leases go before bulk traffic where networks honour it.
const TOS_NETWORK_CONTROL: u32 = 0xc0;
/// This many refused datagrams within [`FLOOD_PERIOD`] are a flood. A removed node that still runs sends 200 on each network.
const FLOOD: u64 = 1000;
/// Also how long the kernel filters after a flood was noticed. A node that joins meanwhile waits that long for its lease.
const FLOOD_PERIOD: Span = Span::seconds(5);

/// One socket per network, by name.
#[derive(Debug, Default)]
pub struct LeaseSockets {
    sockets: BTreeMap<Arc<str>, UdpSocket>,
    period: FloodPeriod,
}

/// The current [`FLOOD_PERIOD`].
#[derive(Debug, Default)]
struct FloodPeriod {
    start: BootTime,
    refused_before: u64,
    filtered: bool,
}

impl LeaseSockets {
    /// Binds to `port` of every address.
    ///
    /// # Errors
    /// `address_missing` or `port_in_use`, naming address and port.
    pub fn bind(addresses: &BTreeMap<String, IpAddr>, port: u16) -> Result<Self, Problem> {
        let mut sockets = BTreeMap::new();
        for (network, ip) in addresses {
            let socket = bind(SocketAddr::new(*ip, port)).map_err(|e| refused(*ip, port, "udp", &e))?;
            sockets.insert(network.as_str().into(), socket);
        }
        Ok(Self { sockets, period: FloodPeriod::default() })
    }

    /// No sockets at all.
    #[must_use]
    pub fn none() -> Self {
        Self::default()
    }

    /// File descriptors to poll.
    pub fn fds(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.sockets.values().map(AsFd::as_fd)
    }

    /// Sends `bytes` over each network that both ends have, and returns how many sends succeeded. The next renewal
    /// retries the rest.
    pub fn send(&self, bytes: &[u8], peer: &BTreeMap<String, SocketAddr>) -> usize {
        let routes = peer.iter().filter_map(|(network, to)| Some((self.sockets.get(network.as_str())?, to)));
        routes.filter(|(socket, to)| socket.send_to(bytes, to).is_ok()).count()
    }

    /// Reads at most `limit` pending datagrams per network, and passes each to `take`. Its result is sent as the reply.
    pub fn receive(
        &self,
        limit: usize,
        buffer: &mut [u8],
        mut take: impl FnMut(&Arc<str>, &[u8]) -> Option<Vec<u8>>,
    ) {
        for (network, socket) in &self.sockets {
            for _ in 0..limit {
                let Ok((len, from)) = socket.recv_from(buffer) else { break };
                if let Some(answer) = take(network, &buffer[..len]) {
                    // A lost answer is repaired by the next renewal.
                    let _ = socket.send_to(&answer, from);
                }
            }
        }
    }

    /// During a flood, lets the kernel drop datagrams from other addresses than those of `members`. They would push renewals
    /// out of the queue, and keep a real-time thread busy. `refused` is the number of invalid datagrams so far.
    ///
    /// The filter is not permanent, because a node may be new, have moved, or be behind a NAT.
    pub fn resist_flood(&mut self, refused: u64, members: &Routes, now: BootTime) {
        let flooded = refused - self.period.refused_before >= FLOOD && !members.is_empty();
        let starts = flooded && !self.period.filtered;
        if !starts && now.since(self.period.start) < FLOOD_PERIOD {
            return;
        }
        // If the kernel refuses, the socket works as before.
        for (network, socket) in &self.sockets {
            if starts {
                let sources = members.values().filter_map(|member| member.get(&**network));
                let _ = SockRef::from(socket).attach_filter(&only_from(sources.map(SocketAddr::ip)));
            } else if self.period.filtered {
                let _ = SockRef::from(socket).detach_filter();
            }
        }
        self.period = FloodPeriod { start: now, refused_before: refused, filtered: starts };
    }
}

/// A classic BPF program that accepts only packets from `sources`.
fn only_from(sources: impl Iterator<Item = IpAddr>) -> Vec<SockFilter> {
    let instruction = |code: u32, operand, else_skip| SockFilter::new(code as u16, 0, else_skip, operand);
    let mut program = Vec::new();
    for source in sources {
        let (offset_in_header, octets) = match source {
            IpAddr::V4(ip) => (12, ip.octets().to_vec()),
            IpAddr::V6(ip) => (8, ip.octets().to_vec()),
        };
        let words = octets.as_chunks().0;
        for (at, word) in words.iter().enumerate() {
            let offset = SKF_NET_OFF.cast_unsigned() + offset_in_header + 4 * at as u32;
            let to_next_source = 2 * (words.len() - at) as u8 - 1;
            program.push(instruction(BPF_LD | BPF_W | BPF_ABS, offset, 0));
            program.push(instruction(BPF_JMP | BPF_JEQ, u32::from_be_bytes(*word), to_next_source));
        }
        program.push(instruction(BPF_RET, u32::MAX, 0));
    }
    program.push(instruction(BPF_RET, 0, 0));
    program
}

fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM.nonblocking().cloexec(), None)?;
    if address.is_ipv4() {
        socket.set_tos_v4(TOS_NETWORK_CONTROL)?;
    }
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Explains a failed bind to the user.
#[must_use]
pub fn refused(ip: IpAddr, port: u16, protocol: &str, error: &io::Error) -> Problem {
    match error.kind() {
        io::ErrorKind::AddrInUse => Problem::new(
            "port_in_use",
            fact!(
                "port_in_use",
                "{protocol} port {port} of {ip} is in use by another process; stop it, or choose another port in [ports] of farmd.toml",
                protocol,
                port,
                ip
            ),
            format!("ss -lnp sport = :{port}"),
        ),
        io::ErrorKind::AddrNotAvailable => Problem::new(
            "address_missing",
            fact!(
                "address_missing",
                "{ip} is not an address of this machine, but [[address]] in farmd.toml says so",
                ip
            ),
            "ip -brief address",
        ),
        _ => Problem::new(
            "bind_failed",
            fact!(
                "bind_failed",
                "cannot listen on {protocol} {ip}:{port}: {error}",
                protocol,
                ip,
                port,
                error
            ),
            "farmctl cluster status",
        ),
    }
}

#[cfg(test)]
mod tests {
    use farm_core::id::NodeId;
    use nix::poll::{PollFd, PollFlags, poll};

    use super::*;

    /// Whether a datagram from the address of the socket itself arrives.
    fn arrives(sockets: &LeaseSockets) -> bool {
        let socket = &sockets.sockets["lan"];
        socket.send_to(b"x", socket.local_addr().unwrap()).unwrap();
        poll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLIN)], 200u8).unwrap();
        socket.recv(&mut [0]).is_ok()
    }

    #[test]
    fn only_members_are_heard_during_a_flood() {
        for addresses in [["127.0.0.2", "127.1.0.1", "127.0.0.1"], ["::2", "fd00::1", "::1"]] {
            let addresses = addresses.map(|ip| ip.parse::<IpAddr>().unwrap());
            let member = |(id, ip): (u64, &IpAddr)| (NodeId(id), [("lan".into(), (*ip, 1).into())].into());
            let [others, all]: [Routes; 2] =
                [2, 3].map(|count| (1..).zip(&addresses[..count]).map(member).collect());
            let mut sockets = LeaseSockets::bind(&[("lan".into(), addresses[2])].into(), 0).unwrap();
            for (refused, members, now, heard) in [
                (FLOOD - 1, &others, 0, true),
                (FLOOD, &others, 0, false),
                (FLOOD, &others, FLOOD_PERIOD.0, true),
                (2 * FLOOD, &all, FLOOD_PERIOD.0, true),
            ] {
                sockets.resist_flood(refused, members, BootTime(now));
                assert_eq!(arrives(&sockets), heard, "{refused} refused at {now} of {members:?}");
            }
        }
    }
}
