//! Reads what DRBD's state does not show from its metadata.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::libc::O_DIRECT;

use super::kernel::Version;
use crate::error::{At, Result};

/// The generation identifier of a volume that has never held data.
const JUST_CREATED: u64 = 4;

/// The activity log has this many blocks, directly before the superblock.
const ACTIVITY_LOG_BLOCKS: i64 = 8;

/// The last block of the volume, aligned for direct I/O. The fields that are read here are the same in DRBD 8.4 and 9.
#[repr(align(4096))]
pub(super) struct Superblock([u8; 4096]);

impl Superblock {
    pub fn read(backing: &Path) -> Result<Self> {
        Self::read_before(backing, 0)
    }

    /// Whether DRBD has moved its metadata to the end of a device that has grown. It holds back all writes, and writes the
    /// superblock, the activity log and the bitmap in this order (`drbd_determine_dev_size`). If the bitmap is incomplete, the
    /// superblock says so, and DRBD copies everything.
    pub fn has_moved(backing: &Path) -> Result<bool> {
        (0..=ACTIVITY_LOG_BLOCKS)
            .try_fold(true, |moved, blocks| Ok(moved && !Self::read_before(backing, blocks)?.is_blank()))
    }

    /// The block that lies `blocks` before the last one.
    fn read_before(backing: &Path, blocks: i64) -> Result<Self> {
        // DRBD writes past the page cache.
        let mut device = File::options().read(true).custom_flags(O_DIRECT).open(backing).at(backing)?;
        let mut block = Self([0; 4096]);
        device
            .seek(SeekFrom::End(-4096 * (blocks + 1)))
            .and_then(|_| device.read_exact(&mut block.0))
            .at(backing)?;
        Ok(block)
    }

    /// Whether there is no metadata. Damaged metadata is not blank, so it is never overwritten.
    pub fn is_blank(&self) -> bool {
        self.0 == [0; 4096]
    }

    /// The format by its magic number. DRBD 8.4 has a second one for a volume whose activity log was not applied.
    pub fn format(&self) -> Option<Version> {
        match self.0[60..64] {
            [0x83, 0x74, 0x02, 0x6b | 0x6c] => Some(Version::V8),
            [0x83, 0x74, 0x02, 0x6d] => Some(Version::V9),
            _ => None,
        }
    }

    pub fn is_new(&self) -> bool {
        self.0[8..16] == JUST_CREATED.to_be_bytes()
    }

    /// The flag `MDF_CONSISTENT`.
    pub fn is_consistent(&self) -> bool {
        self.0[59] & 1 != 0
    }
}
