//! Routed addresses: packets are forwarded through a tunnel, the *hop*, instead of on the link that they arrived on.
//!
//! The decision is that of directed mode. A routed address has a cell for each of its service links and one for
//! [`HOP_LINK`], on which the nodes have secret MACs. A packet leaves a service link by [`divert`]. On the hop itself it is
//! forwarded like on any other link.

use crate::bytes::BytesMut;
use crate::hash::mac_cell;
use crate::layout::{HOP_LINK, MAC_CELLS, Slot, Vip};
use crate::read::Reading;
use crate::verdict::NodeIndex;

impl Vip {
    /// Whether this is the cell of a routed address on the hop.
    #[inline(always)]
    #[must_use]
    pub fn is_on_hop(&self) -> bool {
        self.via & self.link == HOP_LINK
    }

    /// Whether this is the cell of a routed address on a service link.
    #[inline(always)]
    #[must_use]
    pub fn enters_hop(&self) -> bool {
        self.via > self.link
    }
}

impl Reading {
    /// Whether the packet came through the hop from a MAC that no member has there. A member's MAC on a service link does not
    /// count, because it is public.
    #[inline(always)]
    #[must_use]
    pub fn is_from_stranger(&self, slot: &Slot) -> bool {
        if !self.vip(slot).is_on_hop() {
            return false;
        }
        let cell = slot.macs[mac_cell(slot.head.mac_seed, self.sender) & (MAC_CELLS - 1)];
        cell.mac() != self.sender || cell.link() != HOP_LINK
    }

    /// Whether [`divert`] must follow if the packet is forwarded.
    #[inline(always)]
    #[must_use]
    pub fn enters_hop(&self, slot: &Slot) -> bool {
        self.vip(slot).enters_hop()
    }
}

/// Gives a frame that is forwarded to `node` the MACs of the hop. The filter then passes it, and an nftables rule sends it
/// into the tunnel. It has no proof of passage, so it is dropped if that rule is missing.
#[inline(always)]
#[must_use]
pub fn divert(slot: &Slot, node: NodeIndex, frame: &mut (impl BytesMut + ?Sized)) -> Option<()> {
    frame.set(0, slot.node(HOP_LINK, node).mac)?;
    frame.set(6, slot.node(HOP_LINK, NodeIndex(slot.head.me)).mac)
}
