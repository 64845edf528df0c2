//! Newtypes for all ids of the core, so that they cannot be confused.

use core::fmt;

use crate::{Fact, fact};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty), $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub $inner);
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { write!(f, concat!($prefix, "{}"), self.0) }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { write!(f, "{}", self.0) }
        }
    };
}

number!(
    /// A member of the cluster: its Raft id, the log index of the entry that admitted it, never reused.
    NodeId(u64),
    "n"
);
number!(
    /// Number of one committed assignment of the whole cluster; only grows.
    Epoch(u64),
    "e"
);
number!(
    /// Hash class of clients, `0..BUCKETS`.
    Bucket(u16),
    "b"
);
number!(
    /// Counter of renewals within one incarnation of a daemon.
    Seq(u64),
    "s"
);
number!(
    /// Version of the rules that the members share.
    FeatureLevel(u32),
    "f"
);

impl FeatureLevel {
    /// Keys for each node, users and API tokens.
    pub const KEYS: Self = Self(3);
    /// Virtual IPs of other subnets, and the rules for UDP answers and for programs on the servers.
    pub const ADDRESSES: Self = Self(5);
    /// Mirror modules.
    pub const MIRRORS: Self = Self(4);
    /// Standby modules and priorities.
    pub const STANDBY: Self = Self(5);
    /// Lists and ranges of ports.
    pub const PORT_RANGES: Self = Self(5);
    /// Mirrors that are encrypted, grow, or are mounted without their application.
    pub const VOLUMES: Self = Self(5);
    /// Routed addresses.
    pub const ROUTED: Self = Self(5);
    /// A takeover continues the removal of the peer, and cancels that of the last server.
    pub const REMOVALS_IN_TAKEOVER: Self = Self(5);
}

impl Epoch {
    /// The epoch after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.checked_add(1).expect("2^64 epochs are never reached"))
    }
}

/// Identity of the cluster, drawn at `cluster init`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ClusterId(pub [u8; 16]);

/// One run of a daemon on a node; a restart draws a new one, so that answers to an older run are dropped.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Incarnation(pub [u8; 16]);

/// Grows when a survivor took over without a majority. Of two that did so by themselves the higher one holds, whatever it
/// is in that tells them apart: both know it by the first word.
///
/// The order of the fields is that of their weight.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Generation {
    /// Grows at each take-over.
    pub number: u64,
    /// Grows when a server starts alone. It cannot know whether its peer took over, so a takeover ranks higher.
    pub lonely: u64,
    /// The node that took over.
    pub survivor: NodeId,
    /// Tells two take-overs by the same node apart.
    pub nonce: u64,
}

impl Generation {
    /// A manual recovery raises the number to the next multiple of this, to outrank any concurrent automatic takeover.
    const BY_HAND: u64 = 1_000;

    /// Whether people began it.
    #[must_use]
    pub const fn is_by_hand(self) -> bool {
        self.number > 0 && self.number.is_multiple_of(Self::BY_HAND) && self.lonely == 0
    }

    /// The generation that `survivor` begins when it takes over.
    #[must_use]
    pub const fn next(self, by: Decided, survivor: NodeId, nonce: u64) -> Self {
        let (number, lonely) = match by {
            Decided::TieBreak => (self.number + 1, 0),
            Decided::StartAlone => (self.number, self.lonely + 1),
            Decided::People => ((self.number / Self::BY_HAND + 1) * Self::BY_HAND, 0),
        };
        Self { number, lonely, survivor, nonce }
    }
}

/// What allows a server to take over without a quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decided {
    /// It won the tie-break against its peer.
    TieBreak,
    /// It started alone, and held the lock for long enough.
    StartAlone,
    /// `farmctl recover`.
    People,
}

impl Generation {
    /// Its number and its origin, for people.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        let Self { number, lonely, survivor, .. } = self;
        match lonely {
            0 => fact!("generation", "{number} (begun by node {survivor})", number, survivor),
            _ => fact!(
                "generation_lonely",
                "{number}.{lonely} (begun by node {survivor}, which had started alone)",
                number,
                lonely,
                survivor
            ),
        }
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_fact())
    }
}

/// A leadership: a Raft term and who leads in it (a term alone may have had several leaders in openraft).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Leadership {
    /// Raft term.
    pub term: u64,
    /// The leader.
    pub leader: NodeId,
}

/// One entry of the replicated log: evidence names exactly the entry, never only its epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EntryId {
    /// The leadership that appended it.
    pub by: Leadership,
    /// Its index.
    pub index: u64,
}
