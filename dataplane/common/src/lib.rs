//! What kernel and user space share, written once: the layout of the maps, the keyed hash, the parser, and
//! the decision about one frame.
//!
//! The XDP program calls [`read::read`], then [`judge::conclude`] or [`judge::solicited`]. [`judge::judge`] joins these
//! halves for the tests and for `farmctl explain`; the simulator calls [`decide::decide`].
//!
//! | module | what |
//! |---|---|
//! | [`layout`] | maps as bytes |
//! | [`hash`] | client -> bucket, and the one-probe tables |
//! | [`table`] | look-ups in a [`layout::Slot`], and filling one |
//! | [`ranges`] | services with a range of ports |
//! | [`bytes`], [`parse`], [`flow`], [`vlan`] | frame -> [`flow::Flow`], and the network it came in on |
//! | [`fragment`] | fragments of one packet |
//! | [`memory`] | flows without a socket on this node |
//! | [`verdict`], [`mod@decide`] | [`flow::Flow`] + table entry -> [`verdict::Verdict`] |
//! | [`mod@read`], [`judge`] | all of the above for one frame, in two halves |
//! | [`hop`] | routed addresses, and the tunnel between the nodes |
//! | [`mod@asker`] | who has asked for a virtual IP |
//! | [`tally`] | counters for each service and peer |
//! | `image` | building a table outside of the kernel |
//! | [`rewrite`] | what a verdict does to the frame |
#![no_std]
#![forbid(unsafe_code)]

#[cfg(not(target_arch = "bpf"))]
extern crate alloc;

pub mod asker;
pub mod bytes;
pub mod decide;
pub mod flow;
pub mod fragment;
pub mod hash;
pub mod hop;
#[cfg(not(target_arch = "bpf"))]
pub mod image;
pub mod judge;
pub mod layout;
pub mod memory;
pub mod parse;
pub mod ranges;
pub mod read;
pub mod rewrite;
pub mod table;
pub mod tally;
pub mod verdict;
pub mod vlan;
