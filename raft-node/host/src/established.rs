//! Lists the open TCP connections several times a second. Unlike [`crate::sockets`], it allocates nothing for a socket, and has
//! the kernel walk its table once for both address families.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;

use farm_core::connections::Connection;
use farm_core::fact;
use netlink_packet_sock_diag::constants::{
    AF_INET, TCP_CLOSE_WAIT, TCP_CLOSING, TCP_ESTABLISHED, TCP_FIN_WAIT1, TCP_LAST_ACK,
};
use nix::sys::socket::{MsgFlags, recv};
use socket2::{Domain, Protocol, Socket, Type};

use crate::Error;

/// The only request that lists both families.
const TCPDIAG_GETSOCK: u16 = 18;
/// The sizes of `struct nlmsghdr` and of `struct inet_diag_req`.
const HEADER: usize = 16;
const REQUEST: usize = 60;
/// The offset of `idiag_states` in the request.
const STATES_AT: usize = 52;
/// The kernel fills at most this much for one read.
const BUFFER: usize = 32 << 10;
/// The states in which a client may still wait for data. A half-open connection is not among them, so a SYN flood adds nothing.
const STATES: [u8; 5] = [TCP_ESTABLISHED, TCP_FIN_WAIT1, TCP_CLOSE_WAIT, TCP_LAST_ACK, TCP_CLOSING];

/// Visits the open connections of this network namespace, with the local end as the service. Blocks.
///
/// # Errors
/// [`Error::System`] when the kernel refuses.
pub fn visit(visitor: impl FnMut(Connection)) -> Result<(), Error> {
    dump(visitor).map_err(|error| Error::system(fact!("host_list_sockets", "list the sockets"), error))
}

fn dump(mut visitor: impl FnMut(Connection)) -> io::Result<()> {
    let protocol = Protocol::from(libc::NETLINK_SOCK_DIAG);
    let socket = Socket::new(Domain::from(libc::AF_NETLINK), Type::RAW, Some(protocol))?;
    socket.send(&request())?;
    let mut buffer = vec![0; BUFFER];
    loop {
        let length = match recv(socket.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
            Err(nix::Error::EINTR) => continue,
            received => received?,
        };
        let mut rest = &buffer[..length];
        while let Some(&[l0, l1, l2, l3, k0, k1]) = rest.first_chunk::<6>() {
            let length = u32::from_ne_bytes([l0, l1, l2, l3]) as usize;
            let body = rest.get(HEADER..length).ok_or(io::ErrorKind::InvalidData)?;
            if matches!(i32::from(u16::from_ne_bytes([k0, k1])), libc::NLMSG_DONE | libc::NLMSG_ERROR) {
                let code = body.first_chunk::<4>().map_or(0, |code| i32::from_ne_bytes(*code));
                return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(()) };
            }
            visitor(connection(body).ok_or(io::ErrorKind::InvalidData)?);
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

fn request() -> [u8; HEADER + REQUEST] {
    let states = STATES.iter().fold(0_u32, |states, state| states | (1_u32 << *state));
    let mut request = [0; HEADER + REQUEST];
    request[..4].copy_from_slice(&((HEADER + REQUEST) as u32).to_ne_bytes());
    request[4..6].copy_from_slice(&TCPDIAG_GETSOCK.to_ne_bytes());
    request[6..8].copy_from_slice(&((libc::NLM_F_REQUEST | libc::NLM_F_DUMP) as u16).to_ne_bytes());
    request[HEADER + STATES_AT..][..4].copy_from_slice(&states.to_ne_bytes());
    request
}

/// Reads the head of `struct inet_diag_msg`: the family, three other bytes, both ports and both addresses.
fn connection(message: &[u8]) -> Option<Connection> {
    let (&[family, _, _, _, s0, s1, c0, c1], rest) = message.split_first_chunk::<8>()?;
    let (service, rest) = rest.split_first_chunk::<16>()?;
    let ip = |bytes: &[u8; 16]| match *bytes {
        [a, b, c, d, ..] if family == AF_INET => IpAddr::from([a, b, c, d]),
        all => Ipv6Addr::from(all).to_canonical(),
    };
    Some(Connection {
        service: SocketAddr::new(ip(service), u16::from_be_bytes([s0, s1])),
        client: SocketAddr::new(ip(rest.first_chunk::<16>()?), u16::from_be_bytes([c0, c1])),
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn connections_of_both_families_are_listed_but_no_listener() {
        let listener = TcpListener::bind("[::]:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let streams = ["127.0.0.1", "::1"]
            .map(|ip| (TcpStream::connect((ip, port)).unwrap(), listener.accept().unwrap()));
        let mut found = Vec::new();
        visit(|connection| found.push(connection)).unwrap();
        for (stream, _) in &streams {
            let (service, client) = (stream.peer_addr().unwrap(), stream.local_addr().unwrap());
            assert!(found.contains(&Connection { service, client }), "{client}");
            assert!(found.contains(&Connection { service: client, client: service }), "{client}");
        }
        assert_eq!(found.iter().filter(|connection| connection.service.port() == port).count(), 2);
    }
}
