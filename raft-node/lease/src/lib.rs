//! Leases: the daemon's real-time half.
//!
//! A dedicated SCHED_RR thread with plain UDP sockets owns the two lease machines of the core (this node's
//! holder and its elector) and the only writable view of the filter's table. Nothing it does waits for disk,
//! Raft or an allocation-heavy task, so that a busy machine does not cost its node the lease.
#![forbid(unsafe_code)]

pub mod call;
pub mod datagram;
pub mod orders;
pub mod paths;
mod peer_watch;
mod queue;
pub mod round_trips;
pub mod socket;
mod thread;

use std::io;

use datagram::Sealer;
use farm_auth::LeaseKeys;
use farm_core::time::BootTime;
use farm_dataplane::clock::boot_now;
use farm_dataplane::realtime;
pub use orders::{
    Identity, LastRenewals, LeaseHandle, LeaseReadings, LeaseState, Observation, Order, Routes,
};
pub use peer_watch::PeerWatch;
use socket::LeaseSockets;
use thread::LeaseThread;
use tokio::sync::mpsc;

/// The clock for leases: the boot clock, which cannot be set and keeps running during suspend.
#[must_use]
pub fn now() -> BootTime {
    BootTime(boot_now())
}

/// Starts the thread. It grants and renews only after [`Order::Begin`].
///
/// # Errors
/// If the thread or its wake-up socket pair cannot be created.
pub fn spawn(
    identity: Identity,
    keys: LeaseKeys,
    sockets: LeaseSockets,
) -> io::Result<(LeaseHandle, mpsc::Receiver<Observation>)> {
    let (handle, end, observations) = orders::queues()?;
    let sealer = Sealer::new(identity.cluster, identity.me, keys);
    std::thread::Builder::new().name("farm-lease".into()).spawn(move || {
        realtime::first();
        // A panic here must not leave a daemon that looks alive and no longer renews.
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            LeaseThread::new(identity, sealer, sockets, end).run();
        }));
        if outcome.is_err() {
            std::process::abort();
        }
    })?;
    Ok((handle, observations))
}
