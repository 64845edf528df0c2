//! Uses a router as a lock. Its neighbour table has one MAC per IP address, so its answers to an otherwise unused
//! address reach only the host that claimed it last.
//!
//! The address is never added to an interface, because the kernel's answers on a stalled machine would look like a
//! claim. This module builds all frames itself: the claim (a unicast ARP request *from* the address, which creates or
//! overrides the router's entry at once, RFC 826 "merge"), echo requests, and replies to the router's ARP requests for
//! the address.
//!
//! With IP forwarding on, the kernel sends the router's answers back to it, because the address is not local. The
//! socket receives them before that, and the forwarded copy causes at most log messages.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};

use libc::{BPF_ABS, BPF_H, BPF_W};
use socket2::{SockFilter, Socket, Type};

use crate::arp::{ArpOperation, ArpPacket};
use crate::icmp::{behind_ip_header, checksum, domain, header4, protocol, types};
use crate::packet::{FRAME_MAX, bind, end, load, send, sender, skip};
use crate::{Mac, random};

const ETHERTYPE_ARP: u16 = 0x0806;
const ETHERTYPE_IPV4: u16 = 0x0800;
/// The ICMP echo header, a secret and a sequence number.
const MESSAGE_LEN: usize = 8 + 16;
/// Ethernet, IPv4 without options, the message.
const ECHO_LEN: usize = 14 + 20 + MESSAGE_LEN;
const ICMP: u8 = 1;
/// Hops that an echo to a router on the link needs.
const TTL: u8 = 1;

/// The interface and addresses with which this host uses one lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// The link on which the router is.
    pub ifindex: u32,
    /// The MAC address of this host on that link.
    pub own: Mac,
    /// The address that is claimed.
    pub address: Ipv4Addr,
    /// The router.
    pub router: Ipv4Addr,
    /// The router's MAC address. Answers from any other are ignored.
    pub router_mac: Mac,
}

/// A received frame that concerns the claimed address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Heard {
    /// The router has answered the echo of this number.
    Pong(u64),
    /// The router asks who has the address.
    Asked(Question),
    /// Another host says that it has the address.
    Foreign(Mac),
}

/// A router's ARP request. Only the holder of the lock may answer it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Question {
    packet: ArpPacket,
}

/// A non-blocking socket for one lock.
#[derive(Debug)]
pub struct Port {
    socket: Socket,
    place: Place,
    /// Identifies the pings of this port.
    secret: u64,
}

impl Port {
    /// Opens the socket, which does not send or receive yet. Needs `CAP_NET_RAW`.
    ///
    /// # Errors
    /// The socket cannot be opened.
    pub fn open(place: Place) -> io::Result<Self> {
        let socket = sender()?;
        socket.attach_filter(&socket_filter(place.address))?;
        Ok(Self { socket, place, secret: u64::from_ne_bytes(random()?) })
    }

    /// Starts to receive. Call it only when needed, because the kernel then filters every frame of the link. It takes
    /// microseconds, but closing a listening port takes tens of milliseconds.
    ///
    /// # Errors
    /// The link is gone.
    pub fn listen(&self) -> io::Result<()> {
        bind(&self.socket, self.place.ifindex, libc::ETH_P_ALL)
    }

    /// Takes the lock, even if another host holds it.
    ///
    /// # Errors
    /// The frame was not sent.
    pub fn claim(&self) -> io::Result<()> {
        let Place { own, address, router, router_mac, .. } = self.place;
        self.send(&ArpPacket::ask(own, address, router_mac, router).to_bytes())
    }

    /// Pings the router from the claimed address.
    ///
    /// # Errors
    /// The frame was not sent.
    pub fn ping(&self, number: u64) -> io::Result<()> {
        self.send(&echo(&self.place, self.secret, number))
    }

    /// Tells the router that this node has the address.
    ///
    /// # Errors
    /// The frame was not sent.
    pub fn answer(&self, question: &Question) -> io::Result<()> {
        self.send(&ArpPacket::answer(self.place.own, &question.packet).to_bytes())
    }

    /// The next relevant frame; `None` if none is pending.
    ///
    /// # Errors
    /// The link is gone, or down.
    pub fn receive(&self) -> io::Result<Option<Heard>> {
        let mut buffer = [0; FRAME_MAX];
        loop {
            let Some(length) = read(&self.socket, &mut buffer)? else { return Ok(None) };
            if let Some(heard) = parse(&buffer[..length], &self.place, self.secret) {
                return Ok(Some(heard));
            }
        }
    }

    fn send(&self, frame: &[u8]) -> io::Result<()> {
        send(&self.socket, self.place.ifindex, frame)
    }
}

impl AsFd for Port {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// A non-blocking socket that pings a router without using it as a lock.
#[derive(Debug)]
pub struct Plain {
    socket: Socket,
    router: IpAddr,
    /// Identifies the pings of this socket.
    secret: u64,
}

impl Plain {
    /// Opens it; nothing is sent yet. Needs `CAP_NET_RAW`.
    ///
    /// # Errors
    /// The socket cannot be opened, or there is no route to the router.
    pub fn open(router: IpAddr) -> io::Result<Self> {
        let socket = Socket::new(domain(router), Type::RAW.nonblocking(), Some(protocol(router)))?;
        socket.connect(&SocketAddr::new(router, 0).into())?;
        Ok(Self { socket, router, secret: u64::from_ne_bytes(random()?) })
    }

    /// Pings the router.
    ///
    /// # Errors
    /// It was not sent.
    pub fn ping(&self, number: u64) -> io::Result<()> {
        (&self.socket).write_all(&echo_message(types(self.router).0, self.secret, number))
    }

    /// The number of an echo that was answered; `None` when nothing is left.
    ///
    /// # Errors
    /// The socket reports an error.
    pub fn receive(&self) -> io::Result<Option<u64>> {
        let mut buffer = [0; FRAME_MAX];
        loop {
            let Some(length) = read(&self.socket, &mut buffer)? else { return Ok(None) };
            // A raw IPv4 socket delivers the IP header too; an IPv6 socket only the message.
            let datagram = &buffer[..length];
            let message = if self.router.is_ipv4() { behind_ip_header(datagram) } else { Some(datagram) };
            if let Some(number) = message.and_then(|m| answered(m, types(self.router).1, self.secret)) {
                return Ok(Some(number));
            }
        }
    }
}

impl AsFd for Plain {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// The length of what was read; `None` when nothing is left.
fn read(mut socket: &Socket, buffer: &mut [u8; FRAME_MAX]) -> io::Result<Option<usize>> {
    match socket.read(buffer) {
        Ok(length) => Ok(Some(length)),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
        Err(error) => Err(error),
    }
}

/// Builds an ICMP echo (RFC 792): header, secret, number. For IPv6 the kernel replaces the checksum.
fn echo_message(kind: u8, secret: u64, number: u64) -> [u8; MESSAGE_LEN] {
    let mut message = [0; MESSAGE_LEN];
    message[0] = kind;
    message[8..16].copy_from_slice(&secret.to_be_bytes());
    message[16..24].copy_from_slice(&number.to_be_bytes());
    let sum = checksum(&message).to_be_bytes();
    message[2..4].copy_from_slice(&sum);
    message
}

/// The number of our echo that `message` answers.
fn answered(message: &[u8], kind: u8, secret: u64) -> Option<u64> {
    let message = message.first_chunk::<MESSAGE_LEN>()?;
    let ours = message[..2] == [kind, 0] && message[8..16] == secret.to_be_bytes();
    ours.then(|| u64::from_be_bytes(message[16..24].try_into().expect("eight bytes")))
}

/// A socket filter that accepts ARP, and IPv4 packets to `address`.
fn socket_filter(address: Ipv4Addr) -> [SockFilter; 8] {
    [
        load(BPF_H | BPF_ABS, 12),
        skip(ETHERTYPE_ARP as u32, 4, 0),
        skip(ETHERTYPE_IPV4 as u32, 0, 2),
        load(BPF_W | BPF_ABS, 14 + 16),
        skip(address.to_bits(), 1, 0),
        end(0),
        end(u32::MAX),
        end(0),
    ]
}

/// Builds the Ethernet frame of an echo request.
fn echo(place: &Place, secret: u64, number: u64) -> [u8; ECHO_LEN] {
    let mut frame = [0; ECHO_LEN];
    frame[..6].copy_from_slice(&place.router_mac);
    frame[6..12].copy_from_slice(&place.own);
    frame[12..14].copy_from_slice(&ETHERTYPE_IPV4.to_be_bytes());
    frame[14..34].copy_from_slice(&header4((place.address, place.router), MESSAGE_LEN, TTL));
    frame[34..].copy_from_slice(&echo_message(types(place.router.into()).0, secret, number));
    frame
}

fn parse(frame: &[u8], place: &Place, secret: u64) -> Option<Heard> {
    if frame.get(6..12)? == place.own.as_slice() {
        // Sent by this host.
        return None;
    }
    match u16::from_be_bytes([*frame.get(12)?, *frame.get(13)?]) {
        ETHERTYPE_ARP => parse_arp(ArpPacket::parse(frame)?, place),
        ETHERTYPE_IPV4 => parse_pong(frame, place, secret),
        _ => None,
    }
}

fn parse_arp(packet: ArpPacket, place: &Place) -> Option<Heard> {
    if packet.sender_ip == place.address {
        return Some(Heard::Foreign(packet.sender_mac));
    }
    let router = (place.router, place.router_mac);
    let ours = packet.operation == ArpOperation::Request
        && packet.target_ip == place.address
        && (packet.sender_ip, packet.sender_mac) == router;
    ours.then_some(Heard::Asked(Question { packet }))
}

/// Accepts only a reply from the router, to this host and the claimed address, for a ping of this port.
fn parse_pong(frame: &[u8], place: &Place, secret: u64) -> Option<Heard> {
    let header = usize::from(*frame.get(14)? & 0x0f) * 4;
    let (ip, message) = (frame.get(14..14 + header)?, frame.get(14 + header..14 + header + MESSAGE_LEN)?);
    let on_link = frame[..6] == place.own && frame[6..12] == place.router_mac;
    let addressed = ip.len() >= 20
        && ip[9] == ICMP
        && ip[12..16] == place.router.octets()
        && ip[16..20] == place.address.octets();
    let number = answered(message, types(place.router.into()).1, secret)?;
    (on_link && addressed && checksum(message) == 0).then_some(Heard::Pong(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Mac = [2, 0, 0, 0, 0, 1];
    const ROUTER: Mac = [2, 0, 0, 0, 0, 9];
    const PLACE: Place = Place {
        ifindex: 1,
        own: OWN,
        address: Ipv4Addr::new(192, 0, 2, 99),
        router: Ipv4Addr::new(192, 0, 2, 1),
        router_mac: ROUTER,
    };

    /// The router's reply: the request with swapped addresses and another ICMP type.
    fn answer(number: u64) -> Vec<u8> {
        let mut frame = echo(&PLACE, 7, number).to_vec();
        frame[..6].copy_from_slice(&OWN);
        frame[6..12].copy_from_slice(&ROUTER);
        frame[26..30].copy_from_slice(&PLACE.router.octets());
        frame[30..34].copy_from_slice(&PLACE.address.octets());
        frame[34] = 0;
        frame[36..38].fill(0);
        let sum = checksum(&frame[34..]).to_be_bytes();
        frame[36..38].copy_from_slice(&sum);
        frame
    }

    #[test]
    fn an_echo_adds_up_and_its_answer_is_known_byte_by_byte() {
        let frame = echo(&PLACE, 7, 3);
        assert_eq!((checksum(&frame[14..34]), checksum(&frame[34..])), (0, 0));
        let good = answer(3);
        assert_eq!(parse(&good, &PLACE, 7), Some(Heard::Pong(3)));
        assert_eq!(parse(&good, &PLACE, 8), None, "another port's");
        // Type of service, id, fragment, time to live and the header's sum are the kernel's business; a router may pad.
        for at in (0..good.len()).filter(|at| ![15, 16, 17, 18, 19, 20, 21, 22, 24, 25].contains(at)) {
            let mut other = good.clone();
            other[at] ^= 1;
            assert_ne!(parse(&other, &PLACE, 7), Some(Heard::Pong(3)), "byte {at}");
        }
        for length in 0..good.len() {
            assert_eq!(parse(&good[..length], &PLACE, 7), None, "{length} bytes");
        }
    }

    #[test]
    fn only_the_router_asks_and_any_other_host_that_has_the_address_is_foreign() {
        let asks = ArpPacket::ask(ROUTER, PLACE.router, OWN, PLACE.address).to_bytes();
        let Some(Heard::Asked(question)) = parse(&asks, &PLACE, 7) else { panic!("a question") };
        let told = ArpPacket::answer(OWN, &question.packet);
        assert_eq!((told.destination, told.target_mac, told.target_ip), (ROUTER, ROUTER, PLACE.router));
        assert_eq!((told.sender_mac, told.sender_ip), (OWN, PLACE.address), "this node has it");
        let stranger = [2, 0, 0, 0, 0, 5];
        let other = ArpPacket::ask(stranger, Ipv4Addr::new(192, 0, 2, 5), OWN, PLACE.address).to_bytes();
        assert_eq!(parse(&other, &PLACE, 7), None, "who is not the router learns nothing");
        let claims = ArpPacket::ask(stranger, PLACE.address, ROUTER, PLACE.router).to_bytes();
        assert_eq!(parse(&claims, &PLACE, 7), Some(Heard::Foreign(stranger)));
        let own = ArpPacket::ask(OWN, PLACE.address, ROUTER, PLACE.router).to_bytes();
        assert_eq!(parse(&own, &PLACE, 7), None, "this host's own claim");
    }
}
