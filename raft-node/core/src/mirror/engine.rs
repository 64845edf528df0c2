//! What a server observes of its volume and its replication engine.
//!
//! The rules rely on three properties of an engine:
//!
//! 1. Once a primary has reported [`Connection::InSync`], it acknowledges only writes that both volumes keep in a power
//!    loss. If it loses its peer, it freezes until it is resumed.
//! 2. Only a primary starts a resynchronization. It copies every block that may differ on either side.
//! 3. The target of a resynchronization, and a volume that missed a write because its disk failed, is not [`Data::Complete`], also
//!    after a power loss.

use super::VolumeId;

/// What the engine does with the volume.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum EngineRole {
    /// The volume is not attached.
    #[default]
    Down,
    /// Only the peer can write to it.
    Secondary,
    /// This server can write to it.
    Primary,
}

/// The content of a volume.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Data {
    /// It has never been promoted or received anything.
    #[default]
    Blank,
    /// A resynchronization has not finished, or the engine has marked it as outdated.
    Incomplete,
    /// It is usable. Only the record knows whether it is the latest.
    Complete,
    /// Its disk returns errors.
    Failed,
}

/// The connection to the peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Connection {
    /// The peer is refused.
    #[default]
    Off,
    /// The engine waits for the peer.
    Waiting,
    /// Connected, but the volumes differ: one is being resynchronized, or its disk has failed.
    Syncing,
    /// Connected, and nothing is left to copy.
    InSync,
    /// The engine refuses the peer, because the volumes have different histories.
    Diverged,
}

/// The state of a volume and its engine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent observations")]
pub struct EngineState {
    /// The volume; `None` until it is created.
    pub volume: Option<VolumeId>,
    /// What the engine does with it.
    pub role: EngineRole,
    /// Its content. It is ignored while the engine is down.
    pub data: Data,
    /// The connection to the peer.
    pub connection: Connection,
    /// The primary has lost its peer, and holds back all writes.
    pub frozen: bool,
    /// The volume is mounted on all replicated directories.
    pub mounted: bool,
    /// The durable mark that the volume may have acknowledged writes that the peer lacks ([`super::Step::MarkAhead`]).
    pub ahead: bool,
    /// The replicated directories contain files of their own. It matters only for a blank volume.
    pub has_files: bool,
}
