//! What older kernels lack. Each feature is tried, because distributions add features of newer kernels to old ones.

use std::io;
use std::os::fd::AsRawFd;
use std::sync::OnceLock;

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{
    AddressFamily, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType, recvfrom, sendto, setsockopt,
    socket, sockopt,
};
use nix::sys::time::TimeVal;

use crate::bpf::{self, insn};
use crate::interface::{LOOPBACK, Netlink};
use crate::netns::NetNs;

/// For tests: if this variable is set, Farm treats the kernel as one without multi-buffer XDP.
const WITHOUT_FRAGS: &str = "FARM_WITHOUT_XDP_FRAGS";
/// The largest MTU for native mode without multi-buffer XDP. Intel's drivers have the smallest buffers: 3,072 bytes,
/// including the Ethernet header and VLAN tags.
pub const SINGLE_BUFFER_MTU: u32 = 3_000;

const XDP_PASS: i32 = 2;
/// An XDP program that passes every frame.
pub const PASS_ALL: [u64; 2] = [insn(0xb7, 0, 0, 0, XDP_PASS), insn(0x95, 0, 0, 0, 0)];

/// Whether the kernel has multi-buffer XDP (`BPF_F_XDP_HAS_FRAGS`, Linux 5.18). If it refuses every program, the answer
/// is yes, and loading the filter reports the cause.
#[must_use]
pub fn has_frags() -> bool {
    let refuses_flag = bpf::load_xdp(&PASS_ALL).is_ok()
        && bpf::load_xdp_frags(&PASS_ALL).is_err_and(|error| error.raw_os_error() == Some(libc::EINVAL));
    !refuses_flag && std::env::var_os(WITHOUT_FRAGS).is_none()
}

/// Whether the kernel has multi-buffer XDP that also works in generic mode. Since 6.9, Linux copies a frame for such a
/// program. Before a fix (6.12.120), the copy has no `mac_len`, so tc and the `fwd` of nftables lose its Ethernet header.
pub(crate) fn has_generic_frags() -> bool {
    static ANSWER: OnceLock<bool> = OnceLock::new();
    *ANSWER.get_or_init(|| {
        has_frags()
            && keeps_ethernet_header().unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot test whether multi-buffer XDP works in generic mode");
                false
            })
    })
}

/// Sends a frame through a multi-buffer program on `lo` of a private network namespace. A classifier of tc marks the frame
/// if it has become shorter.
fn keeps_ethernet_header() -> io::Result<bool> {
    const LENGTH: i32 = 60;
    const MARK: i32 = libc::PACKET_OTHERHOST as i32;
    let mark_short = [
        insn(0x61, 2, 1, 0, 0),      // r2 = len
        insn(0x15, 2, 0, 2, LENGTH), // if r2 == LENGTH skip the call
        insn(0xb7, 2, 0, 0, MARK),   // r2 = MARK
        insn(0x85, 0, 0, 0, 32),     // bpf_skb_change_type(r1, r2)
        insn(0xb7, 0, 0, 0, 0),      // r0 = TCX_PASS
        insn(0x95, 0, 0, 0, 0),      // exit
    ];
    let mut frame = [0; LENGTH as usize];
    frame[12] = 0x08;
    NetNs::create()?.run(|| {
        let _classifier = match bpf::attach_classifier(&mark_short, LOOPBACK) {
            // A kernel without this hook is older than the copy.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => return Ok(true),
            attached => attached?,
        };
        Netlink::open()?.set_up(LOOPBACK)?;
        let _link = bpf::attach_generic(&bpf::load_xdp_frags(&PASS_ALL)?, LOOPBACK)?;
        Ok(send_to_self(&frame)?.pkttype() == libc::PACKET_HOST)
    })?
}

/// Whether flood mode works with a filter in generic mode. Before Linux 5.13, the stack drops a frame that arrived for the
/// virtual MAC, although the filter has changed its destination to the MAC of the interface.
#[must_use]
pub fn floods_in_generic_mode() -> bool {
    // Multi-buffer XDP is the later feature, and trying it needs no network namespace.
    has_frags()
        || accepts_readdressed_frame().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot test whether this kernel supports flood mode");
            true
        })
}

/// Sends a frame for another host over `lo` of a private network namespace, where a program addresses it to `lo`.
fn accepts_readdressed_frame() -> io::Result<bool> {
    let readdress = bpf::load_xdp(&[
        insn(0x61, 2, 1, 0, 0),        // r2 = data
        insn(0x61, 3, 1, 4, 0),        // r3 = data_end
        insn(0xbf, 4, 2, 0, 0),        // r4 = r2
        insn(0x07, 4, 0, 0, 1),        // r4 += 1
        insn(0x2d, 4, 3, 1, 0),        // if r4 > r3 skip the store
        insn(0x72, 2, 0, 0, 0),        // *(u8 *)r2 = 0
        insn(0xb7, 0, 0, 0, XDP_PASS), // r0 = XDP_PASS
        insn(0x95, 0, 0, 0, 0),        // exit
    ])?;
    // IPv4 to 02:00:00:00:00:00. The MAC of `lo` is all zeros.
    let mut frame = [0; 60];
    (frame[0], frame[12]) = (0x02, 0x08);
    NetNs::create()?.run(|| {
        Netlink::open()?.set_up(LOOPBACK)?;
        let _link = bpf::attach_generic(&readdress, LOOPBACK)?;
        Ok(send_to_self(&frame)?.pkttype() == libc::PACKET_HOST)
    })?
}

/// Sends an IPv4 frame over `lo`, and returns how the stack classified it on arrival.
fn send_to_self(frame: &[u8]) -> io::Result<LinkAddr> {
    let lo = getifaddrs()?
        .filter_map(|found| found.address?.as_link_addr().copied())
        .find(|address| address.ifindex() == LOOPBACK as usize)
        .ok_or(io::ErrorKind::NotFound)?;
    let socket = socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::EthIp)?;
    setsockopt(&socket, sockopt::ReceiveTimeout, &TimeVal::new(1, 0))?;
    sendto(socket.as_raw_fd(), frame, &lo, MsgFlags::empty())?;
    let (_, from) = recvfrom::<LinkAddr>(socket.as_raw_fd(), &mut [0; 1])?;
    Ok(from.ok_or(io::ErrorKind::InvalidData)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `scripts/kernel-farm.sh` checks the opposite answers on Linux 5.10.
    #[test]
    fn a_current_kernel_lacks_nothing() {
        assert!(has_frags());
        assert!(accepts_readdressed_frame().unwrap());
    }
}
