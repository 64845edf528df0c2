//! Extends the mounted file system of a volume that has grown, and tells when it is full.

use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use nix::errno::Errno;
use rustix::fs::statvfs;

use crate::error::{At, Result};
use crate::mounts::BLOCK_SIZE;
use crate::tool::{command, run};
use crate::volume::{MIB, image_size};

/// ext4 leaves the end of a device unused if it is too short for the tables of a block group, which need less than this.
const UNUSED_MAX: u64 = 16 * MIB;
/// A database fails before the last byte is used, because it needs whole files, such as PostgreSQL's of 16 MiB.
const FREE_MIN: u64 = 64 * MIB;
/// The same for inodes: a start creates a few files.
const FREE_INODES_MIN: u64 = 16;

/// Where ext4 has its superblock, and where that has its magic number and its number of blocks.
const SUPERBLOCK: u64 = 1024;
const MAGIC: usize = 56;
const BLOCKS: usize = 4;

/// Whether an application may fail for lack of space in the volume of `size` bytes that is mounted at `root`.
pub(crate) fn is_full(root: &Path, size: u64) -> bool {
    statvfs(root).is_ok_and(|free| {
        free.f_bavail * free.f_frsize < FREE_MIN.min(size / 10) || free.f_favail < FREE_INODES_MIN
    })
}

/// Makes the file system on `device`, which is mounted at `root`, fill `size` bytes. Returns `false` if the device is too
/// small for that. It can be interrupted at any point, and repeated on either server.
///
/// The tools inherit a lock on the directory `lock`, because they may outlive the daemon. The next one would otherwise
/// clear blocks that the file system has taken in the meantime.
pub(crate) fn extend(device: &Path, root: &Path, size: u64, lock: &Path) -> Result<bool> {
    let locked = File::open(lock).and_then(|file| file.lock().map(|()| file)).at(lock)?;
    let run_locked = |tool: &mut Command| run(tool.stdin(locked.try_clone().at(lock)?)).map(drop);
    // While this is open, the engine cannot hand the volume to the peer.
    let mut opened = File::open(device).at(device)?;
    let end = end_of_file_system(&opened, device)?;
    if end >= size {
        return Ok(true);
    }
    if opened.seek(SeekFrom::End(0)).at(device)? < size {
        return Ok(false);
    }
    // The engine's old metadata is now inside the volume, and differs between the servers. The rest reads as zeros.
    let (first, last) = (end.div_ceil(MIB), size.min(image_size(end + UNUSED_MAX)) / MIB);
    let mut dd = command("dd");
    dd.args(["if=/dev/zero", "bs=1M", "oflag=direct", "conv=nocreat,notrunc"]);
    dd.args([format!("of={}", device.display()), format!("seek={first}"), format!("count={}", last - first)]);
    // A kernel may forbid writes to a mounted device. ext4 does not rely on these zeros.
    if let Err(problem) = run_locked(&mut dd) {
        tracing::warn!(%problem, "the next verification may find differences in the new part of the volume");
    }
    drop(opened);
    run_locked(command("resize2fs").arg(device).arg(format!("{}K", size / 1024)))?;
    run_locked(command("sync").arg("--file-system").arg(root)).map(|()| true)
}

/// Reads through the cache of the device, which a mounted ext4 shares. The disk itself may lag behind the journal.
fn end_of_file_system(opened: &File, device: &Path) -> Result<u64> {
    let mut head = [0_u8; 64];
    opened.read_exact_at(&mut head, SUPERBLOCK).at(device)?;
    if head[MAGIC..MAGIC + 2] != [0x53, 0xef] {
        return Err(Errno::EUCLEAN).at(device);
    }
    // The largest volume has fewer than 2^32 blocks.
    let blocks = u32::from_le_bytes(std::array::from_fn(|at| head[BLOCKS + at]));
    Ok(u64::from(blocks) * BLOCK_SIZE)
}
