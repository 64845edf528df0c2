//! The interface through which the tie-break runs on the lease thread.

use std::os::fd::BorrowedFd;

use farm_core::id::NodeId;
use farm_core::time::BootTime;

/// Watches the only other voter. It runs on the lease thread, because its decisions depend on the exact order of renewals
/// and grants. No method may block.
pub trait PeerWatch: Send {
    /// The other voter.
    fn peer(&self) -> NodeId;

    /// When [`PeerWatch::step`] must run next.
    fn due(&self, now: BootTime) -> Option<BootTime>;

    /// Descriptors that wake the thread.
    fn fds(&self) -> Vec<BorrowedFd<'_>>;

    /// Reads the descriptors, and does what is due.
    fn step(&mut self, now: BootTime);

    /// A new renewal of the peer arrived.
    fn heard(&mut self, now: BootTime);

    /// The peer answered the renewal that was `sent` then.
    fn answered(&mut self, sent: BootTime, now: BootTime);

    /// Whether renewals of the peer must stay unanswered.
    fn mutes_peer(&self) -> bool;

    /// The decision to continue alone is durable.
    fn recorded(&mut self, now: BootTime);

    /// The decision was refused or withdrawn.
    fn refused(&mut self);

    /// The watch is replaced or removed.
    fn end(&self);
}
