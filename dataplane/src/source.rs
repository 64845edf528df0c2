//! Programs of a control group that give its processes a virtual IP as their source when they send to that address.
//!
//! The kernel chooses that source by itself, unless a policy rule sends the address to the network. Such rules exempt
//! traffic from the address itself, so these processes keep reaching their own server.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::path::Path;

use crate::bpf::{self, insn};

/// `BPF_CGROUP_INET4_CONNECT` and its relatives, each with its family (is IPv4) and its call.
const HOOKS: [(u32, bool, Call); 4] =
    [(10, true, Call::Connect), (11, false, Call::Connect), (14, true, Call::Send), (15, false, Call::Send)];
/// The helper `bpf_bind`.
const BIND: i32 = 64;
/// Offsets of `user_ip4`, `user_ip6`, `msg_src_ip4` and `msg_src_ip6` in `struct bpf_sock_addr`.
const DESTINATION4: i16 = 4;
const DESTINATION6: i16 = 8;
const SOURCE4: i16 = 40;
const SOURCE6: i16 = 44;
/// Where the socket address is built on the stack.
const STACK: i16 = -32;
/// `r0 = 1; exit`: the call goes ahead, also if the source could not be set.
const ALLOW: [u64; 2] = [insn(0xb7, 0, 0, 0, 1), insn(0x95, 0, 0, 0, 0)];

#[derive(Clone, Copy)]
enum Call {
    Connect,
    /// `sendmsg` on a UDP socket that is not connected.
    Send,
}

/// Applies to `group` and the groups below it, until it is removed or this is called again. An empty `vips` detaches the
/// programs.
///
/// # Errors
/// The group does not exist, or the kernel has no programs for control groups.
pub fn keep_local(group: &Path, vips: &BTreeSet<IpAddr>) -> io::Result<()> {
    let group = File::open(group)?;
    for (hook, ipv4, call) in HOOKS {
        let mut program: Vec<u64> = vips.iter().flat_map(|vip| block(*vip, ipv4, call)).collect();
        if program.is_empty() {
            bpf::detach_from_group(&group, hook)?;
        } else {
            program.extend(ALLOW);
            bpf::attach_to_group(&group, hook, &program)?;
        }
    }
    Ok(())
}

/// The instructions for one address. They end the program if it is the destination, and fall through otherwise.
fn block(vip: IpAddr, ipv4: bool, call: Call) -> Vec<u64> {
    let bytes = match (vip, ipv4) {
        (IpAddr::V4(ip), true) => ip.octets().to_vec(),
        // Dual-stack sockets reach IPv4 through the hook of IPv6.
        (IpAddr::V4(ip), false) => ip.to_ipv6_mapped().octets().to_vec(),
        (IpAddr::V6(ip), false) => ip.octets().to_vec(),
        (IpAddr::V6(_), true) => return Vec::new(),
    };
    let words: Vec<i32> = bytes.as_chunks::<4>().0.iter().map(|word| i32::from_ne_bytes(*word)).collect();
    let (destination, source) = if ipv4 { (DESTINATION4, SOURCE4) } else { (DESTINATION6, SOURCE6) };
    let mut block = match call {
        Call::Connect => bind(&words, ipv4),
        Call::Send => {
            // r2 = word; *(u32 *)(r1 + offset) = r2
            let store = |(offset, word)| [insn(0xb4, 2, 0, 0, word), insn(0x63, 1, 2, offset, 0)];
            // A source that the program chose stays.
            only_if(source, &vec![0; words.len()], placed(source, &words).flat_map(store).collect())
        }
    };
    block.extend(ALLOW);
    only_if(destination, &words, block)
}

/// Builds a socket address without a port, and binds the socket to it. That fails for a socket that is bound already.
fn bind(words: &[i32], ipv4: bool) -> Vec<u64> {
    let family = |family: i32| i32::from_ne_bytes([family as u8, 0, 0, 0]);
    let address = if ipv4 {
        [&[family(libc::AF_INET)][..], words, &[0, 0]].concat()
    } else {
        [&[family(libc::AF_INET6), 0][..], words, &[0]].concat()
    };
    // *(u32 *)(r10 + offset) = word
    let mut block: Vec<u64> =
        placed(STACK, &address).map(|(offset, word)| insn(0x62, 10, 0, offset, word)).collect();
    // r2 = r10 + STACK; r3 = length; call
    block.extend([
        insn(0xbf, 2, 10, 0, 0),
        insn(0x07, 2, 0, 0, STACK.into()),
        insn(0xb7, 3, 0, 0, size_of_val(address.as_slice()) as i32),
        insn(0x85, 0, 0, 0, BIND),
    ]);
    block
}

/// Makes `block` run only if the context has `words` at `start`.
fn only_if(start: i16, words: &[i32], block: Vec<u64>) -> Vec<u64> {
    placed(start, words).fold(block, |rest, (offset, word)| {
        // r2 = *(u32 *)(r1 + offset); if w2 != word, skip the rest
        [vec![insn(0x61, 2, 1, offset, 0), insn(0x56, 2, 0, rest.len() as i16, word)], rest].concat()
    })
}

/// Each word with its offset.
fn placed(start: i16, words: &[i32]) -> impl Iterator<Item = (i16, i32)> {
    (start..).step_by(4).zip(words.iter().copied())
}
