//! The tie-break prevents split brain between two voters: when they lose contact, routers decide which one continues.
//!
//! The rules are in [`farm_core::tiebreak`]. This folder sends the packets and acts on the decisions.

mod decide;
mod routers;
mod selftest;
mod start_alone;
mod status;
mod suggest;
mod watch;

use std::path::PathBuf;

use farm_consensus::{Cluster, Handle, Peers, Proposer};
use farm_lease::LeaseHandle;
use farm_telemetry::journal::Journal;
pub use routers::Routers;
pub use selftest::{RouterTest, prepare};
pub use status::TieBreakStatus;
pub use suggest::suggest;

/// The tie-break on this node.
pub struct TieBreaker {
    /// The agreed state, and the leader.
    pub cluster: Cluster,
    /// Proposes commands.
    pub proposer: Proposer,
    /// Calls nodes.
    pub peers: Peers,
    /// Records events.
    pub journal: Journal,
    /// The replicated log.
    pub raft: Handle,
    /// The lease of this node.
    pub lease: LeaseHandle,
    /// The file with the time at which this node last held the lock. It must not survive a reboot, because the time is that of
    /// the boot clock.
    pub last_held: PathBuf,
    /// The current phase, and past results.
    pub status: TieBreakStatus,
    /// Which routers answer.
    pub routers: Routers,
}
