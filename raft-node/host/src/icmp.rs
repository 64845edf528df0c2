//! Shared code for ICMP and ICMPv6 echoes (RFC 792, RFC 4443 §4).

use std::net::{IpAddr, Ipv4Addr};

use socket2::{Domain, Protocol};

/// (request, answer) by family.
pub(crate) const fn types(to: IpAddr) -> (u8, u8) {
    match to {
        IpAddr::V4(_) => (8, 0),
        IpAddr::V6(_) => (128, 129),
    }
}

pub(crate) fn domain(to: IpAddr) -> Domain {
    if to.is_ipv4() { Domain::IPV4 } else { Domain::IPV6 }
}

pub(crate) fn protocol(to: IpAddr) -> Protocol {
    if to.is_ipv4() { Protocol::ICMPV4 } else { Protocol::ICMPV6 }
}

/// RFC 1071: a byte that is left over counts as if a zero followed.
pub(crate) fn checksum(message: &[u8]) -> u16 {
    let (words, rest) = message.as_chunks::<2>();
    let mut sum: u32 = words.iter().map(|word| u32::from(u16::from_be_bytes(*word))).sum();
    sum += rest.iter().map(|byte| u32::from(*byte) << 8).sum::<u32>();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).expect("it was folded")
}

/// Of IPv4, without options, before `length` bytes of ICMP (RFC 791 §3.1).
pub(crate) fn header4((from, to): (Ipv4Addr, Ipv4Addr), length: usize, hops: u8) -> [u8; 20] {
    let mut header = [0; 20];
    header[0] = 0x45;
    let length = u16::try_from(header.len() + length).expect("an echo is short");
    header[2..4].copy_from_slice(&length.to_be_bytes());
    header[8..10].copy_from_slice(&[hops, 1]);
    header[12..16].copy_from_slice(&from.octets());
    header[16..20].copy_from_slice(&to.octets());
    let sum = checksum(&header);
    header[10..12].copy_from_slice(&sum.to_be_bytes());
    header
}

/// Its length is in the low four bits of its first byte, in words of four (RFC 791 §3.1).
pub(crate) fn behind_ip_header(datagram: &[u8]) -> Option<&[u8]> {
    let length = usize::from(datagram.first()? & 0x0f) * 4;
    datagram.get(length..)
}
