//! The TCP and UDP sockets behind virtual addresses, from the kernel's sock_diag interface.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use farm_core::model::Protocol;
use farm_core::service::Listener;
use farm_core::{Fact, fact};
use futures::{Stream, StreamExt};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{
    AF_INET, AF_INET6, IPPROTO_TCP, IPPROTO_UDP, TCP_CLOSE_WAIT, TCP_CLOSING, TCP_ESTABLISHED, TCP_FIN_WAIT1,
    TCP_FIN_WAIT2, TCP_LAST_ACK, TCP_SYN_RECV, TCP_SYN_SENT,
};
use netlink_packet_sock_diag::inet::nlas::Nla;
use netlink_packet_sock_diag::inet::{
    ExtensionFlags, InetRequest, InetResponse, InetResponseHeader, SocketId, StateFlags, Timer,
};
use rtnetlink::packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use rtnetlink::proto::{ConnectionHandle, NetlinkProtoError};
use rtnetlink::sys::SocketAddr as NetlinkAddr;

use crate::Error;
use crate::diag_message::DiagMessage;
use crate::netlink::Driver;

/// State of a TCP socket that a peer may still send to. LISTEN, CLOSE and TIME_WAIT are not listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum State {
    /// The handshake is half done by the peer: a request socket (`NEW_SYN_RECV` in the kernel), or
    /// a fast-open socket.
    SynReceived,
    /// The handshake is half done by us.
    SynSent,
    /// Open on both sides.
    Established,
    /// Closed by us, not yet acknowledged.
    FinWait1,
    /// Closed by us and acknowledged; the peer may send.
    FinWait2,
    /// Closed by the peer; we may send.
    CloseWait,
    /// Closed by both, our close not yet acknowledged.
    LastAck,
    /// Closed by both at once.
    Closing,
}

/// One socket with a peer. IPv4-mapped addresses are shown as the IPv4 addresses they are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Socket {
    /// Our side.
    pub local: SocketAddr,
    /// The peer.
    pub remote: SocketAddr,
    /// Its state when the kernel listed it.
    pub state: State,
}

/// A sock_diag netlink socket, bound for life to the network namespace of the thread that opened
/// it; sockets of other namespaces are not seen.
#[derive(Debug)]
pub struct SockDiag {
    handle: ConnectionHandle<DiagMessage>,
    _driver: Driver,
}

type Answer = Result<NetlinkMessage<DiagMessage>, NetlinkProtoError>;

fn action() -> Fact {
    fact!("host_list_sockets", "list the sockets")
}

impl SockDiag {
    /// Opens the socket. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`Error::System`] when the kernel gives no socket.
    pub fn open() -> Result<Self, Error> {
        let (connection, handle, _unsolicited) = rtnetlink::proto::new_connection(libc::NETLINK_SOCK_DIAG)
            .map_err(|e| Error::netlink(fact!("host_open_sock_diag", "open a sock_diag socket"), e))?;
        Ok(SockDiag { handle, _driver: Driver::spawn(connection) })
    }

    /// The sockets whose local address and port are in `services`, sorted. Sockets that open or
    /// close while the kernel walks its table may or may not be in it; one that exists all the time
    /// is.
    ///
    /// # Errors
    /// [`Error::System`] when the kernel refuses (`CONFIG_INET_DIAG` off, module not loadable).
    pub async fn tcp(&mut self, services: &BTreeSet<(IpAddr, u16)>) -> Result<Vec<Socket>, Error> {
        if services.is_empty() {
            return Ok(Vec::new());
        }
        self.connections(Protocol::Tcp, |at| services.contains(&(at.ip(), at.port()))).await
    }

    /// Where TCP listens on one of `ports`.
    ///
    /// # Errors
    /// As [`SockDiag::tcp`].
    pub async fn listeners(&mut self, ports: &BTreeSet<u16>) -> Result<BTreeSet<SocketAddr>, Error> {
        Ok(self.bound(Protocol::Tcp, ports).await?.iter().map(|listener| listener.at).collect())
    }

    /// Where a UDP socket is bound to one of `ports`, connected or not.
    ///
    /// # Errors
    /// As [`SockDiag::tcp`].
    pub async fn receivers(&mut self, ports: &BTreeSet<u16>) -> Result<BTreeSet<SocketAddr>, Error> {
        Ok(self.bound(Protocol::Udp, ports).await?.iter().map(|listener| listener.at).collect())
    }

    /// The sockets that take new clients on one of `ports`.
    ///
    /// # Errors
    /// As [`SockDiag::tcp`].
    pub async fn bound(&mut self, protocol: Protocol, ports: &BTreeSet<u16>) -> Result<Vec<Listener>, Error> {
        if ports.is_empty() {
            return Ok(Vec::new());
        }
        self.bound_where(protocol, true, |port| ports.contains(&port)).await
    }

    /// The sockets that are bound to a `wanted` port. `connected`: also UDP sockets that have a peer.
    ///
    /// # Errors
    /// As [`SockDiag::tcp`].
    pub async fn bound_where(
        &mut self,
        protocol: Protocol,
        connected: bool,
        wanted: impl Fn(u16) -> bool,
    ) -> Result<Vec<Listener>, Error> {
        let mut found = Vec::new();
        let (number, states) = match protocol {
            Protocol::Tcp => (IPPROTO_TCP, StateFlags::LISTEN),
            Protocol::Udp if connected => (IPPROTO_UDP, StateFlags::ESTABLISHED | StateFlags::CLOSE),
            Protocol::Udp => (IPPROTO_UDP, StateFlags::CLOSE),
        };
        for family in [AF_INET, AF_INET6] {
            let mut answers = self.dump(request(family, number, &states))?;
            while let Some(answer) = answers.next().await {
                let InetResponse { header, nlas } = response(answer)?;
                let local = &header.socket_id;
                let listener = Listener {
                    at: SocketAddr::new(local.source_address.to_canonical(), local.source_port),
                    v6_only: nlas.iter().any(|nla| matches!(nla, Nla::SkV6Only(true))),
                    // For a TCP listener, these fields are the length and the limit of its accept queue.
                    full: protocol == Protocol::Tcp && header.recv_queue > header.send_queue,
                };
                found.extend(Some(listener).filter(|listener| wanted(listener.at.port())));
            }
        }
        Ok(found)
    }

    /// Like [`SockDiag::tcp`], for the `wanted` local addresses. In UDP these are the sockets that are connected to a peer,
    /// each `Established`.
    ///
    /// # Errors
    /// As [`SockDiag::tcp`].
    pub async fn connections(
        &mut self,
        protocol: Protocol,
        wanted: impl Fn(SocketAddr) -> bool,
    ) -> Result<Vec<Socket>, Error> {
        self.select(protocol, |socket| wanted(socket.local)).await
    }

    /// The sockets whose peer is at one of `addresses`, sorted.
    ///
    /// # Errors
    /// As [`SockDiag::tcp`].
    pub async fn connected_to(
        &mut self,
        protocol: Protocol,
        addresses: &BTreeSet<IpAddr>,
    ) -> Result<Vec<Socket>, Error> {
        self.select(protocol, |socket| addresses.contains(&socket.remote.ip())).await
    }

    async fn select(
        &mut self,
        protocol: Protocol,
        wanted: impl Fn(&Socket) -> bool,
    ) -> Result<Vec<Socket>, Error> {
        let mut found = BTreeSet::new();
        let (number, states) = match protocol {
            Protocol::Tcp => (IPPROTO_TCP, tcp_states()),
            Protocol::Udp => (IPPROTO_UDP, StateFlags::ESTABLISHED),
        };
        // A dual-stack listener's IPv4 connections are IPv6 sockets: always ask for both.
        for family in [AF_INET, AF_INET6] {
            let mut answers = self.dump(request(family, number, &states))?;
            while let Some(answer) = answers.next().await {
                found.extend(socket(&response(answer)?.header).filter(&wanted));
            }
        }
        Ok(found.into_iter().collect())
    }

    fn dump(&mut self, request: InetRequest) -> Result<impl Stream<Item = Answer> + use<>, Error> {
        let mut message = NetlinkMessage::from(DiagMessage(SockDiagMessage::InetRequest(request)));
        message.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
        self.handle.request(message, NetlinkAddr::new(0, 0)).map_err(|e| Error::netlink(action(), e))
    }
}

fn request(family: u8, protocol: u8, states: &StateFlags) -> InetRequest {
    let socket_id = if family == AF_INET { SocketId::new_v4() } else { SocketId::new_v6() };
    InetRequest { family, protocol, extensions: ExtensionFlags::empty(), states: states.clone(), socket_id }
}

fn tcp_states() -> StateFlags {
    StateFlags::ESTABLISHED
        | StateFlags::SYN_SENT
        | StateFlags::SYN_RECV
        | StateFlags::FIN_WAIT1
        | StateFlags::FIN_WAIT2
        | StateFlags::CLOSE_WAIT
        | StateFlags::LAST_ACK
        | StateFlags::CLOSING
}

fn response(answer: Answer) -> Result<InetResponse, Error> {
    match answer.map_err(|e| Error::netlink(action(), e))?.payload {
        NetlinkPayload::InnerMessage(DiagMessage(SockDiagMessage::InetResponse(answer))) => Ok(*answer),
        NetlinkPayload::Error(e) => Err(Error::system(action(), e.to_io())),
        NetlinkPayload::Overrun(_) => Err(malformed(fact!("host_answers_lost", "answers were lost"))),
        other => Err(malformed(format!("{other:?}"))),
    }
}

fn socket(header: &InetResponseHeader) -> Option<Socket> {
    // A closed socket whose FIN_WAIT2 the kernel keeps in a TIME_WAIT entry: no process has it.
    if header.timer == Some(Timer::TimeWait) {
        return None;
    }
    let id = &header.socket_id;
    Some(Socket {
        local: SocketAddr::new(id.source_address.to_canonical(), id.source_port),
        remote: SocketAddr::new(id.destination_address.to_canonical(), id.destination_port),
        state: state(header.state)?,
    })
}

fn state(code: u8) -> Option<State> {
    match code {
        TCP_SYN_RECV => Some(State::SynReceived),
        TCP_SYN_SENT => Some(State::SynSent),
        TCP_ESTABLISHED => Some(State::Established),
        TCP_FIN_WAIT1 => Some(State::FinWait1),
        TCP_FIN_WAIT2 => Some(State::FinWait2),
        TCP_CLOSE_WAIT => Some(State::CloseWait),
        TCP_LAST_ACK => Some(State::LastAck),
        TCP_CLOSING => Some(State::Closing),
        // Not asked for.
        _ => None,
    }
}

fn malformed(detail: impl Into<Fact>) -> Error {
    Error::Malformed { action: action(), detail: Box::new(detail.into()) }
}
