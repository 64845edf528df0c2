//! What Farm needs from a replication engine.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use crate::Result;

/// Replicates one volume synchronously. A primary that loses a synchronized peer freezes: it acknowledges no write until
/// [`resume`](Self::resume). Dropping an engine changes nothing in the kernel.
///
/// ```text
///            attach              promote             lead
/// detached ─────────▶ secondary ─────────▶ primary ────────▶ with link ──(peer lost)──▶ frozen
///     ▲          follow │   ▲ isolate         ▲                                          │  │
///     │                 ▼   │                 └──────────────── resume ──────────────────┘  │ abort
///     │               with link                                                             ▼
///     └─────────────────────────── detach, from every state ────────────────────────── failed disk
/// ```
#[expect(clippy::missing_errors_doc, reason = "every call fails if the kernel or a tool refuses")]
pub trait Engine: Send + Sync {
    /// The state at a moment after this call began. It does not wait for other calls.
    ///
    /// If the failure of the local disk has affected the link, the state shows that failure too. Otherwise a primary would
    /// give up its peer, which then has the only good volume.
    fn state(&self) -> Result<EngineStatus>;

    /// Starts as a secondary without a link. Initializes the metadata of a new volume.
    fn attach(&self) -> Result<()>;

    /// Lets the peer write to this secondary, and resynchronize it. Only a primary can connect.
    fn follow(&self, link: &Link) -> Result<()>;

    /// Ends the link without telling the peer. When this returns, the peer cannot write here any more.
    fn isolate(&self) -> Result<()>;

    /// Makes a secondary without a link the primary, which writes alone. Without `force`, the disk must be
    /// [`Disk::Complete`]; with it, the disk becomes so.
    fn promote(&self, force: bool) -> Result<()>;

    /// Lets this primary connect to a following peer, and resynchronize it. It does not wait for the peer.
    fn lead(&self, link: &Link) -> Result<()>;

    /// Ends the link of this primary, and lets it write alone.
    fn resume(&self) -> Result<()>;

    /// Ends all I/O, so that a frozen primary can be unmounted. It first kills the processes that use the volume, because a
    /// waiting write that has reached the local disk may end with success.
    fn abort(&self) -> Result<()>;

    /// Gives up the role, the link and the volume. The device must not be mounted.
    fn detach(&self) -> Result<()>;

    /// Starts to compare all blocks of this primary with its synchronized peer, from the first one. The next
    /// resynchronization repairs the differences.
    fn verify(&self) -> Result<()>;

    /// Moves the metadata to the end of a backing device that has grown, for a volume of `size` bytes. DRBD must be attached,
    /// and enlarges its device once the peer has grown too. md must be detached, and opened again afterwards.
    fn grow(&self, size: u64) -> Result<()>;

    /// Whether the metadata at the end of the backing device must be used after an interrupted [`grow`](Self::grow).
    /// Otherwise the old metadata is still valid.
    fn has_grown(&self) -> Result<bool> {
        Ok(false)
    }

    /// Whether a write that this primary has completed may still be in a volatile cache. It does not change before
    /// [`detach`](Self::detach).
    fn needs_flushes(&self) -> bool {
        true
    }

    /// The block device that the primary mounts.
    fn device(&self) -> PathBuf;
}

/// What an engine is built from.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// The name of the module.
    pub module: String,
    /// Distinguishes the mirrors of a server. Device numbers are derived from it.
    pub slot: u16,
    /// 0 on one of the two servers, and 1 on the other.
    pub position: u8,
    /// The loop device of the volume. The file system starts at its first byte.
    pub backing: PathBuf,
    /// The file behind that device.
    pub image: PathBuf,
    /// The size of the file system in bytes. The rest of `backing` is for the engine's metadata.
    pub size: u64,
    /// A directory for files that belong to this volume.
    pub directory: PathBuf,
    /// Gets `notify_one` when the state may have changed, except for progress.
    pub changed: Arc<Notify>,
}

/// The connection between the two servers.
#[derive(Clone, PartialEq, Eq)]
pub struct Link {
    /// The address of this server.
    pub local: IpAddr,
    /// The address of the peer.
    pub peer: IpAddr,
    /// The first of two consecutive TCP ports.
    pub port: u16,
    /// Authenticates the peer.
    pub secret: [u8; 32],
    /// The peer's own address, if the link is encrypted. `local` and `peer` are then inside a tunnel on the UDP port `port`.
    pub endpoint: Option<IpAddr>,
}

/// What an engine reports.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct EngineStatus {
    /// The local volume.
    pub disk: Disk,
    /// Whether the device can be written here.
    pub primary: bool,
    /// Whether writes wait for [`Engine::resume`].
    pub frozen: bool,
    /// The link.
    pub connection: LinkState,
    /// The bytes that are known to differ from the peer.
    pub out_of_sync: u64,
    /// The verification, while one runs.
    pub verification: Option<Progress>,
    /// Whether the last verification is known to have compared every block, and the volumes are equal.
    pub verified_equal: bool,
}

/// What an engine knows about its own volume.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Disk {
    /// The engine is not started.
    #[default]
    Detached,
    /// It has never held data.
    Empty,
    /// A resynchronization has overwritten a part of it.
    Incomplete,
    /// It is consistent, but the engine knows that writes are missing.
    Outdated,
    /// It is consistent. Only the record says whether it has the latest writes.
    Complete,
    /// It had an I/O error, or [`Engine::abort`] was called. Only [`Engine::detach`] ends this state.
    Failed,
}

/// The state of the link.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum LinkState {
    /// There is no link until the next [`Engine::follow`] or [`Engine::lead`].
    #[default]
    Isolated,
    /// The peer is not connected.
    Waiting,
    /// The peer is connected, but the volumes differ and nothing is being copied.
    Degraded,
    /// The secondary is being brought up to date.
    Resynchronizing(Progress),
    /// Both volumes have every acknowledged write.
    Synchronized,
    /// This secondary has refused a primary with another history. DRBD drops the link instead.
    Diverged,
}

/// How far a resynchronization or a verification is.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Progress {
    /// The bytes that it covers.
    pub total: u64,
    /// The bytes that are left.
    pub left: u64,
    /// The recent speed, or 0 if it is unknown.
    pub bytes_per_second: u64,
}

impl Progress {
    /// The time that the rest takes at the recent speed.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        (self.bytes_per_second > 0).then(|| Duration::from_secs(self.left.div_ceil(self.bytes_per_second)))
    }
}
