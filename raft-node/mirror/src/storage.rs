//! The storage below the [`Executor`](crate::Executor), which tests replace.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use farm_core::Problem;
use farm_core::mirror::{Measured, VolumeId};
use farm_module::EngineKind;
use tokio::sync::Notify;

use crate::{Engine, Link, Result};

/// What one server stores for a mirror module.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The name of the module.
    pub module: String,
    /// Distinguishes the mirrors of a server.
    pub slot: u16,
    /// 0 on one of the two servers, and 1 on the other.
    pub position: u8,
    /// The directory for the volume, its mount point and its kept copies.
    pub home: PathBuf,
    /// The replicated directories: absolute, and not nested.
    pub directories: Vec<PathBuf>,
    /// The size that the volume should have in bytes, a multiple of 1 MiB.
    pub size: u64,
    /// The engine.
    pub engine: EngineKind,
}

/// The storage of a server.
pub trait Storage: Send + Sync {
    /// Checks whether this server can hold the mirror, without changing any data. `units` are the systemd units of the
    /// application.
    fn preflight(&self, plan: &Plan, units: &[String]) -> Survey;

    /// Checks that this server can encrypt a replication.
    ///
    /// # Errors
    /// What is missing.
    fn check_encryption(&self) -> Result<()>;

    /// Whether the volume exists.
    fn has_volume(&self, plan: &Plan) -> bool;

    /// Measures the files in the volume as a whole, or else those that each directory has outside it. It changes nothing.
    ///
    /// # Errors
    /// Those of the file system, or the volume has none that can be read.
    fn content(&self, plan: &Plan, in_volume: bool) -> Result<Measured>;

    /// Gives the directories their content from before Farm, for a mirror that has no volume any more.
    ///
    /// # Errors
    /// Those of the file system.
    fn restore_directories(&self, plan: &Plan) -> Result<()>;

    /// Opens the volume, and creates it if there is none. `changed` is notified when the engine's state may have changed.
    ///
    /// # Errors
    /// The engine is not installed, or the disk is full or fails.
    fn open(&self, plan: &Plan, changed: Arc<Notify>) -> Result<Arc<dyn LocalCopy>>;
}

/// One server's copy of the data: the volume, its engine, and the replicated directories.
#[expect(clippy::missing_errors_doc, reason = "every call fails if the kernel or a tool refuses")]
pub trait LocalCopy: Send + Sync {
    /// Identifies the volume. A volume that is created again has a new id.
    fn id(&self) -> VolumeId;

    /// The engine of the volume.
    fn engine(&self) -> &dyn Engine;

    /// Whether the volume may have acknowledged writes that the peer lacks.
    fn is_ahead(&self) -> bool;

    /// Stores that mark durably, also on a full disk.
    fn mark_ahead(&self, ahead: bool) -> Result<()>;

    /// The free space in the mounted volume.
    fn free_bytes(&self) -> Option<u64>;

    /// Whether an application may fail for lack of space or inodes in the mounted volume.
    fn is_full(&self) -> bool;

    /// The size of the volume. Its file system is smaller until [`extend_file_system`](Self::extend_file_system).
    fn size(&self) -> u64;

    /// Adopts the size and the directories of a new revision. It changes nothing on disk.
    fn set_plan(&self, plan: Plan);

    /// Seals the directories that the plan has added. If they are empty and the volume is mounted, it mounts them too.
    /// Otherwise the next [`mount`](Self::mount) copies their files into the volume.
    fn add_directories(&self) -> Result<()>;

    /// Gives the volume the size of the plan; see [`Engine::grow`]. While md is attached, it only checks for space.
    fn grow(&self) -> Result<()>;

    /// Makes the mounted file system fill the volume. Returns `false` if the engine still waits for the peer to grow.
    fn extend_file_system(&self) -> Result<bool>;

    /// Sets up the encryption of `link`, or removes it, before the engine connects.
    fn prepare_link(&self, link: &Link) -> Result<()>;

    /// Whether the last link was prepared with encryption, also by an earlier daemon.
    fn is_encrypted(&self) -> bool;

    /// Whether [`move_in`](Self::move_in) would find any file.
    fn has_files(&self) -> Result<bool>;

    /// Renames each directory to `NAME.before-farm`, and puts an empty, immutable one in its place. A secondary calls this
    /// before it follows.
    fn seal(&self) -> Result<()>;

    /// Seals the directories, and copies their former content to a volume that is [`Empty`](crate::Disk::Empty). The engine
    /// ends as a complete secondary. After a crash the volume is either empty or complete.
    fn move_in(&self) -> Result<()>;

    /// Mounts the volume of the primary on the directories.
    fn mount(&self) -> Result<()>;

    /// Whether the volume is mounted on all directories. It does not block on a frozen volume.
    fn is_mounted(&self) -> Result<bool>;

    /// Removes all mounts, and kills the processes that still use them. It blocks while the engine is frozen.
    fn unmount(&self) -> Result<()>;

    /// Keeps a copy of a consistent secondary before it follows, because a resynchronization makes the volume unusable until
    /// it ends. This does nothing unless the file system has reflinks and room for a second volume.
    fn keep_fallback(&self);

    /// Deletes that copy. A secondary calls this when it is synchronized.
    fn drop_fallback(&self);

    /// Keeps that copy for good, because the resynchronization will never end.
    fn set_fallback_aside(&self) -> Result<()>;

    /// Ends this copy if the engine is detached and an administrator has deleted or replaced the image, or its size has
    /// changed. Returns whether it did.
    fn close_if_replaced(&self) -> Result<bool>;

    /// The images that were set aside, and the fallback while a resynchronization is interrupted.
    fn kept(&self) -> Vec<PathBuf>;

    /// Keeps the volume under another name, and returns the path of its image. This ends the copy; the next
    /// [`Storage::open`] creates an empty volume.
    fn set_aside(&self) -> Result<PathBuf>;

    /// Makes the directories ordinary ones again, which ends the copy. If the volume is `fresh`, they get its content,
    /// and it is deleted. Otherwise they get their content from before Farm, and a volume with data is set aside.
    fn move_out(&self, fresh: bool) -> Result<Option<PathBuf>>;
}

/// The result of [`Storage::preflight`].
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Survey {
    /// The reasons why this server cannot hold the mirror.
    pub problems: Vec<Problem>,
    /// The owners of the files. The peer checks them with [`check_owners`](crate::check_owners).
    pub owners: BTreeSet<Owner>,
    /// The directories that are not replicated yet, and have files.
    pub filled: Vec<PathBuf>,
}

/// A user or a group that owns replicated files.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Owner {
    /// Whether it is a group.
    pub is_group: bool,
    /// Its name.
    pub name: String,
    /// Its uid or gid.
    pub id: u32,
}
