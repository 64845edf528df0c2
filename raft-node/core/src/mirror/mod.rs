//! Mirror modules: the application runs on one server, and a second server has every acknowledged write.
//!
//! The log decides which server may write ([`Ledger`]). Each server compares that with its replication engine, and takes one step
//! at a time ([`Replica`]). The leader only says when the other server should take over; the data does not depend on that, on a
//! lease or on a clock. docs/protocol.md has the rules.

mod content;
mod decide;
mod engine;
mod event;
mod growth;
mod ledger;
mod remarks;
mod request;
mod suspect;
mod upgrade;

use core::fmt;
use core::ops::{Index, IndexMut};

pub use content::{Content, Measured, Objection};
pub use decide::{Application, Decision, Observation, Replica, Step, Wait, Wish};
pub use engine::{Connection, Data, EngineRole, EngineState};
pub use event::MirrorEvent;
pub use ledger::{Entry, Ledger, Reason, Record, Report, Void};
pub use remarks::{Failures, MountFollower, Remarks, Sight};
pub use upgrade::Excuses;

use crate::command::{Body, Command};
use crate::id::{Generation, NodeId};
use crate::model::ModuleName;

/// Identity of a volume: random, and stored with it. A replaced disk has a new one; a server that rejoins keeps its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct VolumeId(pub u64);

impl fmt::Display for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Names the log entry that last chose the primary, or cast doubt on it. A restore starts the numbers again, so only equality has
/// a meaning.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct MirrorGeneration {
    /// The generation of the cluster, which tells two lines of the log apart.
    pub cluster: Generation,
    /// The index of the entry.
    pub index: u64,
}

/// One of the two servers of a mirror. It indexes arrays of two.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Side {
    /// The first of [`Pair::servers`].
    A,
    /// The second.
    B,
}

impl Side {
    /// Both sides.
    pub const BOTH: [Self; 2] = [Self::A, Self::B];

    /// The other side.
    #[must_use]
    pub const fn peer(self) -> Self {
        match self {
            Self::A => Self::B,
            Self::B => Self::A,
        }
    }
}

impl<T> Index<Side> for [T; 2] {
    type Output = T;

    fn index(&self, side: Side) -> &T {
        &self.as_slice()[side as usize]
    }
}

impl<T> IndexMut<Side> for [T; 2] {
    fn index_mut(&mut self, side: Side) -> &mut T {
        &mut self.as_mut_slice()[side as usize]
    }
}

/// The servers that hold the data.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Pair {
    /// Their names, which unlike their ids survive a rejoin. A server keeps its side when the other one is replaced.
    pub servers: [String; 2],
    /// The preferred primary.
    pub prefer: Option<Side>,
}

impl Pair {
    /// The side of `server`; `None` if it holds no data.
    #[must_use]
    pub fn side_of(&self, server: &str) -> Option<Side> {
        Side::BOTH.into_iter().find(|side| self.servers[*side].eq_ignore_ascii_case(server))
    }
}

/// The replicated state of a mirror module.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Mirror {
    /// Its servers.
    pub pair: Pair,
    /// What is agreed about their volumes.
    pub ledger: Ledger,
}

impl Mirror {
    /// The name of the primary, whether or not the application runs.
    #[must_use]
    pub fn primary(&self) -> Option<&str> {
        self.ledger.record.map(|record| self.pair.servers[record.primary].as_str())
    }

    /// Whether `server` is known to have every acknowledged write.
    #[must_use]
    pub fn is_fresh(&self, server: &str) -> bool {
        let is_forced = self.ledger.record.is_some_and(|record| record.declared == Some(Data::Incomplete));
        let is_whole = |side| is_forced || !self.ledger.has_reported(side, Data::Incomplete);
        self.pair.side_of(server).is_some_and(|side| self.ledger.is_fresh(side) && is_whole(side))
    }

    /// Whether `server` would run the application, by its last report.
    #[must_use]
    pub fn is_willing(&self, server: &str) -> bool {
        self.pair
            .side_of(server)
            .and_then(|side| self.ledger.reports[side])
            .is_some_and(|report| report.willing)
    }

    /// The name of the secondary, if it could take over.
    #[must_use]
    pub fn successor(&self) -> Option<&str> {
        self.ledger.successor().map(|side| self.pair.servers[side].as_str())
    }
}

/// An entry, with the generation that it was made for. It is void in any other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Proposal {
    /// The generation that its author saw.
    pub generation: MirrorGeneration,
    /// The server that it is about.
    pub side: Side,
    /// What it says.
    pub entry: Entry,
}

impl Proposal {
    /// An entry that is always void. A server that has applied it has caught up with the log.
    pub const BARRIER: Self = Self {
        generation: MirrorGeneration {
            cluster: Generation { number: 0, lonely: 0, survivor: NodeId(0), nonce: 0 },
            index: u64::MAX,
        },
        side: Side::A,
        entry: Entry::Stable,
    };

    /// The command for the log.
    #[must_use]
    pub fn command(self, module: &ModuleName) -> Command {
        Command::any(Body::Mirror { module: module.clone(), proposal: self })
    }
}
