//! Counts what happens to the clients of each service, and the packets that nodes forward to each other.
//!
//! The filter sees only what clients send. A SYN leaves a tag of its flow in one of [`TAGS`] cells. A SYN that finds its own
//! tag is a repeat. Any other segment that finds its tag clears it, and counts as a completion, because a client sends one
//! only after the server has answered. A flood overwrites tags, so it can hide completions but not add any.

use core::mem::size_of;

use crate::flow::Kind;
use crate::judge::by;
use crate::layout::{HOP_LINK, NODES, SERVICES, Slot};
use crate::read::Reading;
use crate::verdict::NodeIndex;

/// Cells for attempts in progress. Their 16 KiB stay in the processor's cache.
pub const TAGS: u32 = 4096;

/// What a node has accepted for one service.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ServiceCounts {
    /// TCP segments and UDP datagrams.
    pub packets: u64,
    /// Their bytes, with the IP header.
    pub bytes: u64,
    /// SYNs of new connection attempts.
    pub attempts: u64,
    /// SYNs that repeat an open attempt.
    pub repeats: u64,
    /// Attempts that the client has continued.
    pub completions: u64,
}

/// Clients' packets between this node and one peer. Those for routed addresses do not count: they take the hop, so they cannot
/// show whether a switch lets a node send with the address of a client.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PeerCounts {
    /// Forwarded to the peer.
    pub forwarded: u64,
    /// Forwarded by the peer, whatever their verdict here.
    pub received: u64,
}

impl ServiceCounts {
    /// Combines each count with that of `other`.
    #[must_use]
    pub fn zip(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            packets: with(self.packets, other.packets),
            bytes: with(self.bytes, other.bytes),
            attempts: with(self.attempts, other.attempts),
            repeats: with(self.repeats, other.repeats),
            completions: with(self.completions, other.completions),
        }
    }
}

impl PeerCounts {
    /// Combines each count with that of `other`.
    #[must_use]
    pub fn zip(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            forwarded: with(self.forwarded, other.forwarded),
            received: with(self.received, other.received),
        }
    }
}

/// All counters.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tally {
    /// By [`crate::layout::Service::counter`].
    pub services: [ServiceCounts; SERVICES],
    /// By the index of the node.
    pub peers: [PeerCounts; NODES],
}

/// The memory of one CPU. The counters share it with the reading, so that counting needs no further lookup of a map.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct Workspace {
    /// The current packet.
    pub reading: Reading,
    /// The counters of this CPU.
    pub tally: Tally,
}

const _: () = assert!(SERVICES == 1 << u8::BITS, "a byte indexes the services");
const _: () = assert!(size_of::<Workspace>() == 80 + 40 * SERVICES + 16 * NODES, "padding");

impl Default for Tally {
    fn default() -> Self {
        Self { services: [ServiceCounts::default(); SERVICES], peers: [PeerCounts::default(); NODES] }
    }
}

/// 0 for a packet to a routed address, or else 1. It has no branch, because the verifier would follow both ways.
#[inline(always)]
fn unless_routed(slot: &Slot, reading: &Reading) -> u64 {
    const _: () = assert!(HOP_LINK & 1 == 1, "the lowest bit of `via` marks a routed address");
    u64::from(!reading.vip(slot).via & 1)
}

impl Tally {
    /// Adds the counters of another CPU.
    pub fn include(&mut self, other: &Self) {
        for (own, other) in self.services.iter_mut().zip(other.services) {
            *own = own.zip(other, u64::wrapping_add);
        }
        for (own, other) in self.peers.iter_mut().zip(other.peers) {
            *own = own.zip(other, u64::wrapping_add);
        }
    }

    /// Counts a packet that is forwarded to `node`.
    #[inline(always)]
    pub fn count_forwarded(&mut self, slot: &Slot, reading: &Reading, node: NodeIndex) {
        self.peers[usize::from(node.0) & (NODES - 1)].forwarded += unless_routed(slot, reading);
    }

    /// Counts the packet if a peer has forwarded it.
    #[inline(always)]
    pub fn count_received(&mut self, slot: &Slot, reading: &Reading) {
        if let Some((node, false)) = by(slot, reading.link(), reading.sender, &reading.source()) {
            self.peers[usize::from(node.0) & (NODES - 1)].received += unless_routed(slot, reading);
        }
    }

    /// Counts an accepted packet. `cell` returns the tag with an index below [`TAGS`].
    #[inline(always)]
    pub fn count_accepted<'t>(&mut self, reading: &Reading, cell: impl FnOnce(u32) -> Option<&'t mut u32>) {
        const _: () =
            assert!(Kind::Syn as u16 == 0 && Kind::Segment as u16 == 1 && Kind::Datagram as u16 == 2);
        if reading.kind > Kind::Datagram as u16 {
            return;
        }
        let Some(service) = reading.service() else { return };
        let counts = &mut self.services[usize::from(service.counter)];
        counts.packets += 1;
        counts.bytes += u64::from(reading.length);
        if reading.kind == Kind::Datagram as u16 {
            return;
        }
        let (index, tag) = tag(reading, service.counter);
        let Some(cell) = cell(index) else { return };
        match (reading.kind == Kind::Syn as u16, *cell == tag) {
            (true, true) => counts.repeats += 1,
            (true, false) => {
                counts.attempts += 1;
                *cell = tag;
            }
            (false, true) => {
                counts.completions += 1;
                *cell = 0;
            }
            (false, false) => {}
        }
    }
}

/// The cell and the tag of a flow. The tag is never 0, which marks an empty cell.
#[inline(always)]
fn tag(reading: &Reading, service: u8) -> (u32, u32) {
    const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
    let network = reading.client[0].wrapping_mul(FACTOR);
    let ends = u64::from(reading.client_port) | u64::from(service) << 16;
    let hash = (network ^ network >> 32 ^ reading.client[1] ^ ends).wrapping_mul(FACTOR);
    ((hash >> (u64::BITS - TAGS.ilog2())) as u32, (hash >> 20) as u32 | 1)
}
