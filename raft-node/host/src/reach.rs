//! Probes a virtual IP on another host as a client would: an echo request from this host's own address to that host's
//! MAC. The reply comes from an address that is also local, so the stack drops it. A packet socket receives it first,
//! on any interface.

use std::io;
use std::net::{IpAddr, Ipv6Addr};

use socket2::Socket;

use crate::icmp::{checksum, header4, types};
use crate::packet::{FRAME_MAX, Tap, send, sender};
use crate::{Mac, ndp};

const ETHERNET: usize = 14;
/// Header of an echo: type, code, checksum, identifier, sequence.
const ECHO: usize = 8;
/// Enough for every router that a farm's network may have.
const HOPS: u8 = 64;
const ICMPV6: u8 = 58;

/// Tells one request from all others.
pub type Nonce = [u8; 16];

/// The target of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    /// The link on which the request leaves.
    pub ifindex: u32,
    /// Its MAC.
    pub mac: Mac,
    /// This host's own address there.
    pub from: IpAddr,
    /// The MAC of the probed host.
    pub to: Mac,
    /// For which address; of the family of `from`.
    pub about: IpAddr,
    /// Comes back with the answer.
    pub nonce: Nonce,
}

/// An answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// That of the request.
    pub nonce: Nonce,
    /// The MAC that it came from.
    pub from: Mac,
}

/// Sends requests, and receives their answers.
pub struct Echoes {
    sender: Socket,
    v4: Tap,
    v6: Tap,
    id: u16,
    /// A request that arrives here counts like its answer.
    requests: bool,
}

impl Echoes {
    /// All requests carry this identifier. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The socket cannot be opened, usually for lack of `CAP_NET_RAW`.
    pub fn open(id: u16) -> io::Result<Self> {
        Self::open_for(id, false)
    }

    /// The same for requests that the network may deliver back to this host, which does not answer itself.
    ///
    /// # Errors
    /// As [`Echoes::open`].
    pub fn open_with_requests(id: u16) -> io::Result<Self> {
        Self::open_for(id, true)
    }

    fn open_for(id: u16, requests: bool) -> io::Result<Self> {
        let (v4, v6) = (Tap::echo_replies(id, requests)?, Tap::echo_replies6(id, requests)?);
        Ok(Self { sender: sender()?, v4, v6, id, requests })
    }

    /// Sends one request.
    ///
    /// # Errors
    /// The link is down or gone, or its queue is full.
    pub fn ask(&self, request: &Request) -> io::Result<()> {
        send(&self.sender, request.ifindex, &frame(request, self.id)?)
    }

    /// Sends one request in an IP packet of `length` bytes.
    ///
    /// # Errors
    /// As [`Echoes::ask`].
    pub fn ask_large(&self, request: &Request, length: u16) -> io::Result<()> {
        send(&self.sender, request.ifindex, &padded(request, self.id, length.into())?)
    }

    /// The next answer. Nothing is lost when it is cancelled.
    ///
    /// # Errors
    /// The kernel's, for the sockets.
    pub async fn answer(&self) -> io::Result<Answer> {
        let (mut one, mut other) = ([0; FRAME_MAX], [0; FRAME_MAX]);
        loop {
            let frame = tokio::select! {
                length = self.v4.receive(&mut one) => &one[..length?],
                length = self.v6.receive(&mut other) => &other[..length?],
            };
            let request = || read(frame, self.id, (8, 128)).filter(|_| self.requests);
            if let Some(answer) = parse(frame, self.id).or_else(request) {
                return Ok(answer);
            }
        }
    }
}

fn frame(request: &Request, id: u16) -> io::Result<Vec<u8>> {
    padded(request, id, 0)
}

/// The frame of an IP packet of at least `length` bytes.
fn padded(request: &Request, id: u16, length: usize) -> io::Result<Vec<u8>> {
    let mut echo = vec![types(request.about).0, 0, 0, 0];
    echo.extend(id.to_be_bytes());
    echo.extend([0, 0]);
    echo.extend(request.nonce);
    let ip_header = if request.about.is_ipv4() { 20 } else { 40 };
    echo.resize(echo.len().max(length.saturating_sub(ip_header)), 0);
    let (ethertype, header): (u16, Vec<u8>) = match (request.from, request.about) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let sum = checksum(&echo);
            echo[2..4].copy_from_slice(&sum.to_be_bytes());
            (libc::ETH_P_IP as u16, header4((from, to), echo.len(), HOPS).to_vec())
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            let sum = ndp::checksum(from, to, &echo);
            echo[2..4].copy_from_slice(&sum.to_be_bytes());
            (libc::ETH_P_IPV6 as u16, header6(from, to, echo.len()))
        }
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => {
            return Err(io::ErrorKind::InvalidInput.into());
        }
    };
    Ok([&request.to[..], &request.mac, &ethertype.to_be_bytes(), &header, &echo].concat())
}

fn header6(from: Ipv6Addr, to: Ipv6Addr, length: usize) -> Vec<u8> {
    let [high, low] = (length as u16).to_be_bytes();
    let mut header = vec![0x60, 0, 0, 0, high, low, ICMPV6, HOPS];
    header.extend(from.octets());
    header.extend(to.octets());
    header
}

fn parse(frame: &[u8], id: u16) -> Option<Answer> {
    read(frame, id, (0, 129))
}

/// Reads an echo message that has the first of the `kinds` in IPv4, or the second in IPv6.
fn read(frame: &[u8], id: u16, kinds: (u8, u8)) -> Option<Answer> {
    let packet = frame.get(ETHERNET..)?;
    let (header, kind) = match packet.first()? >> 4 {
        4 => (usize::from(packet[0] & 0x0f) * 4, kinds.0),
        6 => (40, kinds.1),
        _ => return None,
    };
    let echo = packet.get(header..)?;
    let nonce = echo.get(ECHO..)?.first_chunk::<16>()?;
    let from = frame.get(6..)?.first_chunk::<6>()?;
    let known = echo[0] == kind && echo[4..6] == id.to_be_bytes();
    known.then_some(Answer { nonce: *nonce, from: *from })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: u16 = 0xfa12;

    fn request(from: &str, about: &str) -> Request {
        let (from, about) = (from.parse().unwrap(), about.parse().unwrap());
        Request { ifindex: 1, mac: [2, 0, 0, 0, 0, 1], from, to: [2, 0, 0, 0, 0, 2], about, nonce: [7; 16] }
    }

    #[test]
    fn a_request_adds_up_and_only_its_answer_is_one() {
        for (request, header) in
            [(request("10.0.0.1", "10.0.0.100"), 20), (request("fd00::1", "fd00::100"), 40)]
        {
            let mut frame = frame(&request, ID).unwrap();
            assert_eq!(parse(&frame, ID), None, "a request is no answer");
            let at = ETHERNET + header;
            match (request.from, request.about) {
                (IpAddr::V4(_), _) => {
                    assert_eq!((checksum(&frame[ETHERNET..at]), checksum(&frame[at..])), (0, 0))
                }
                (IpAddr::V6(from), IpAddr::V6(to)) => assert_eq!(ndp::checksum(from, to, &frame[at..]), 0),
                (IpAddr::V6(_), IpAddr::V4(_)) => unreachable!("of one family"),
            }
            frame[at] = types(request.about).1;
            assert_eq!(parse(&frame, ID), Some(Answer { nonce: [7; 16], from: request.mac }));
            assert_eq!(parse(&frame, ID + 1), None);
            (0..frame.len())
                .for_each(|length| assert_eq!(parse(&frame[..length], ID), None, "{length} bytes"));
        }
        assert!(frame(&request("10.0.0.1", "fd00::100"), ID).is_err());
    }
}
