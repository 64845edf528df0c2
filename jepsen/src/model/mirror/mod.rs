//! Two servers of a mirror: every interleaving of their steps with a bounded number of faults.
//!
//! The decisions are the core's own [`farm_core::mirror::Replica`], and the entries are applied by its
//! [`farm_core::mirror::Ledger`]. The engine, the log, the leader and the operator are modelled. docs/model.md says how.

mod engine;
mod search;
mod world;

use farm_core::planted::Bug;
pub use search::{Found, search};

/// The replication engine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Engine {
    /// It refuses a second primary and a newer target. A frozen primary continues by itself if its peer returns.
    Drbd,
    /// It refuses nothing. A frozen primary stays frozen.
    Md,
}

/// What may happen to a server at any time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The replication connection breaks.
    Cut,
    /// It loses power, and its disk loses the writes that were not flushed.
    PowerLoss,
    /// Its daemon is killed, or loses a tie-break and rejoins. The engine and the application continue.
    DaemonCrash,
    /// It stops applying the log without noticing.
    Lag,
    /// It notices that it has no quorum.
    NoQuorum,
    /// Its proposal times out, and may be committed at any later time.
    Timeout,
    /// The leader takes it for lost although it runs.
    Suspicion,
    /// An operator asks it to hand over.
    Swap,
    /// An operator stops the module there.
    Stop,
    /// It reaches its restart limit.
    RestartLimit,
    /// Its disk returns errors until the next boot.
    DiskFailure,
    /// The primary boots, and its disk has kept no trace of a failure that the log knows of.
    ForgetFailure,
    /// It is switched off and gets an empty disk. Not during the first start, when that may erase every trace of the data.
    NewDisk,
    /// It is recovered from its own log, while the peer may continue with the old one.
    Recover,
    /// The same from a backup that was made at the start.
    Restore,
    /// An operator forces it to be the primary while the peer is off.
    Force,
}

/// What to search.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The engine.
    pub engine: Engine,
    /// Start with the first start of the module, instead of a primary and a fresh secondary.
    pub first_start: bool,
    /// The kinds of faults.
    pub faults: &'static [Fault],
    /// The number of faults in one run.
    pub budget: u8,
    /// The rule that is taken away.
    pub bug: Option<Bug>,
}

/// A promise that does not hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Broken {
    /// Both servers acknowledge writes.
    TwoWriters,
    /// A primary serves without an acknowledged write.
    LostWrite,
    /// The record calls a volume fresh that lacks an acknowledged write.
    FalselyFresh,
    /// The engine says "in sync", but the volumes differ.
    FalselyInSync,
    /// The application runs without its volume.
    Unmounted,
    /// The copy that lost against a forced primary is overwritten.
    LoserOverwritten,
    /// A fresh server does not serve while its peer is off.
    NoFailover,
    /// All faults are repaired, but nothing leads to a primary and a fresh secondary.
    Stuck,
    /// The servers can take steps forever without another fault.
    Endless,
}
