//! Leases: a node's right to accept, granted by a majority of electors (docs/protocol.md, L1–L8).
//!
//! [`holder::Holder`] runs on every node, [`elector::Elector`] on every node that may grant. Both are pure state
//! machines that take the time as an argument, and both belong to the real-time thread.

pub mod elector;
pub mod holder;
pub mod timing;

use crate::id::{Epoch, Generation, Incarnation, NodeId, Seq};
use crate::time::Span;

pub use elector::{AppliedFences, Ask, Elector, Expiry, Heard, Refused};
pub use holder::Holder;
pub use timing::Timing;

/// A node's request to extend its lease.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Renewal {
    /// The sender's view of the generation.
    pub generation: Generation,
    /// The sender.
    pub node: NodeId,
    /// Which run of its daemon.
    pub incarnation: Incarnation,
    /// Number within that run.
    pub seq: Seq,
    /// The epoch of its filter, reported after the slot switch and its grace period.
    pub applied: Epoch,
    /// Whether the sender held a lease. A node can renew and still not serve, if grants do not reach it or too few
    /// electors answer.
    pub leased: bool,
    /// Length of the lease that it asks for.
    pub lease: Span,
}

/// An elector's answer to exactly one renewal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Grant {
    /// The elector's view of the generation.
    pub generation: Generation,
    /// The granting elector.
    pub elector: NodeId,
    /// The node that gets the lease.
    pub node: NodeId,
    /// The run of the renewal that is answered.
    pub incarnation: Incarnation,
    /// The renewal that is answered.
    pub seq: Seq,
    /// Length of the lease, counted from the *sending* of that renewal.
    pub lease: Span,
    /// Highest epoch that the elector has seen applied: a hint for a node that lags.
    pub epoch: Epoch,
}
