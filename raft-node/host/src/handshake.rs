//! Begins a TCP connection to a virtual IP on another host. The address is local too, so the frames bypass the stack, as
//! those of [`crate::reach`] do. The application sees nothing, because the handshake is never completed.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::icmp::{behind_ip_header, checksum, header4};
use crate::packet::{FRAME_MAX, Tap, send, sender};
use crate::{Mac, random};

const TCP: u8 = 6;
const HOPS: u8 = 64;
/// The length of a TCP header without options.
const SEGMENT: u8 = 20;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
pub(crate) const ACK: u8 = 0x10;

/// One connection attempt.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    /// The link on which it leaves.
    pub ifindex: u32,
    /// Its MAC.
    pub mac: Mac,
    /// The MAC of the other host.
    pub to: Mac,
    /// The source, whose answers must arrive at this host.
    pub from: SocketAddr,
    /// The service, of the family of `from`.
    pub service: SocketAddr,
}

impl Attempt {
    /// Whether the other host accepts the SYN within `wait`.
    ///
    /// # Errors
    /// The link is down or gone, or the socket cannot be opened.
    pub async fn is_answered(&self, wait: Duration) -> io::Result<bool> {
        let (tap, socket) = (Tap::segments(self.from)?, sender()?);
        let sequence = u32::from_be_bytes(random()?);
        let next = sequence.wrapping_add(1);
        send(&socket, self.ifindex, &self.frame(sequence, SYN)?)?;
        let flags = tokio::time::timeout(wait, answer(&tap, next)).await.unwrap_or(Ok(0));
        // Also without an answer: the other host would keep the half-open connection, and a drain open, for a minute.
        send(&socket, self.ifindex, &self.frame(next, RST)?)?;
        Ok(flags? & (SYN | ACK | RST) == SYN | ACK)
    }

    fn frame(&self, sequence: u32, flags: u8) -> io::Result<Vec<u8>> {
        let ethertype = if self.from.is_ipv4() { libc::ETH_P_IP } else { libc::ETH_P_IPV6 } as u16;
        let packet = packet((self.from, self.service), sequence, flags)?;
        Ok([&self.to[..], &self.mac, &ethertype.to_be_bytes(), &packet].concat())
    }
}

/// An IP packet with a TCP segment that has no data, and 0 as its acknowledgement number.
pub(crate) fn packet((from, to): (SocketAddr, SocketAddr), sequence: u32, flags: u8) -> io::Result<Vec<u8>> {
    let (header, addresses) = match (from.ip(), to.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let mut header = header4((from, to), SEGMENT.into(), HOPS);
            header[9..12].copy_from_slice(&[TCP, 0, 0]);
            let sum = checksum(&header);
            header[10..12].copy_from_slice(&sum.to_be_bytes());
            (header.to_vec(), [from.octets(), to.octets()].concat())
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            let addresses = [from.octets(), to.octets()].concat();
            ([&[0x60, 0, 0, 0, 0, SEGMENT, TCP, HOPS][..], &addresses].concat(), addresses)
        }
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => {
            return Err(io::ErrorKind::InvalidInput.into());
        }
    };
    let mut segment = [from.port().to_be_bytes(), to.port().to_be_bytes()].concat();
    segment.extend(sequence.to_be_bytes());
    segment.extend([0, 0, 0, 0, (SEGMENT / 4) << 4, flags, 0xff, 0xff, 0, 0, 0, 0]);
    let sum = checksum(&[&addresses[..], &[0, TCP, 0, SEGMENT], &segment].concat());
    segment[16..18].copy_from_slice(&sum.to_be_bytes());
    Ok([header, segment].concat())
}

/// The flags of the first segment that acknowledges `next`.
async fn answer(tap: &Tap, next: u32) -> io::Result<u8> {
    let mut frame = [0; FRAME_MAX];
    loop {
        let length = tap.receive(&mut frame).await?;
        if let Some(flags) = flags_of_answer(&frame[..length], next) {
            return Ok(flags);
        }
    }
}

fn flags_of_answer(frame: &[u8], next: u32) -> Option<u8> {
    let packet = frame.get(14..)?;
    let segment = if packet.first()? >> 4 == 4 { behind_ip_header(packet)? } else { packet.get(40..)? };
    let flags = *segment.get(13)?;
    (segment[8..12] == next.to_be_bytes()).then_some(flags)
}

/// Whether a flood of SYNs could make this host drop those of others: it sends no SYN cookies, or the table of its
/// connection tracking is nearly full.
#[must_use]
pub fn may_be_crowded() -> bool {
    let read = |name: &str| -> Option<u64> {
        std::fs::read_to_string(format!("/proc/sys/net/{name}")).ok()?.trim().parse().ok()
    };
    let tracked = read("netfilter/nf_conntrack_count").zip(read("netfilter/nf_conntrack_max"));
    read("ipv4/tcp_syncookies").unwrap_or(0) == 0
        || tracked.is_some_and(|(count, max)| max > 0 && count > max / 10 * 9)
}
