//! Makes the client of a TCP connection send a segment. A client answers an ACK that has a wrong sequence number with the right
//! numbers (RFC 9293 §3.10.7.4). A host without that connection resets it then, and a host that has it ignores the answer.

use std::io;
use std::net::{IpAddr, SocketAddr};

use farm_core::connections::Connection;
use socket2::{Domain, Protocol, Socket, Type};

use crate::handshake::{ACK, packet};

/// Sends such ACKs from one local address, by the routes that the application's answers take.
///
/// Packets that wait for the MAC address of an absent client count against its buffer, so use one for about a hundred ACKs.
#[derive(Debug)]
pub struct Tickler(Socket);

impl Tickler {
    /// Opens a socket that receives nothing.
    ///
    /// # Errors
    /// `vip` is not an address of this host, or the process lacks `CAP_NET_RAW`.
    pub fn open(vip: IpAddr) -> io::Result<Self> {
        let from = SocketAddr::new(vip, 0);
        let raw = Protocol::from(libc::IPPROTO_RAW);
        let socket = Socket::new(Domain::for_address(from), Type::RAW.nonblocking(), Some(raw))?;
        socket.bind(&from.into())?;
        Ok(Self(socket))
    }

    /// Sends one ACK to the client of `connection`.
    ///
    /// # Errors
    /// There is no route to it, a queue is full, or the firewall refuses the packet.
    pub fn send(&self, connection: Connection, sequence: u32) -> io::Result<()> {
        let packet = packet((connection.service, connection.client), sequence, ACK)?;
        self.0.send_to(&packet, &SocketAddr::new(connection.client.ip(), 0).into()).map(drop)
    }

    /// Sends one ACK to this host's end of `connection`. If the client has lost the connection, it resets the answer.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub fn send_here(&self, connection: Connection, sequence: u32) -> io::Result<()> {
        self.send(Connection { service: connection.client, client: connection.service }, sequence)
    }
}
