//! md's metadata in version 1.0: `mdp_superblock_1` and `bitmap_super_t` of the kernel.
//!
//! Farm writes both again whenever a leg joins an array, and keeps only the bits of the bitmap. md's event counters, which
//! mean nothing across two servers, therefore decide nothing.
//!
//! ```text
//! | file system | ledger | bitmap header, bits | unused | superblock |
//! ```

use std::io;

use serde::{Deserialize, Serialize};

use super::bitmap;

/// The unit of all I/O on the metadata.
pub(super) const BLOCK: usize = 4096;
pub(super) const BITMAP_HEADER: usize = 256;
pub(super) const SECTOR: u64 = 512;
/// The name of every array. udev reports it as the label of a leg.
pub(super) const LABEL: &str = "farm-mirror";

const UUID: &[u8; 16] = b"farm-mirror-raid";
const CHECKSUM: usize = 216;
/// Where the slot of each device is stored, in two bytes.
const SLOTS: usize = 256;
/// md clears the bit of a chunk two such periods after the last write.
const CLEAN_SECONDS: u32 = 5;

/// A leg as the primary sees it. The value is its device number and its slot.
#[derive(Clone, Copy)]
pub(super) enum Role {
    Local = 0,
    Remote = 1,
}

/// Sizes and offsets of a leg, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Layout {
    pub data: u64,
    pub device: u64,
}

impl Layout {
    pub fn ledger(self) -> u64 {
        self.data
    }

    pub fn bitmap(self) -> u64 {
        self.ledger() + BLOCK as u64
    }

    pub fn superblock(self) -> u64 {
        (self.device / BLOCK as u64 - 2) * BLOCK as u64
    }

    /// The superblock of a clean array that lacks its remote leg.
    pub fn encode_superblock(self, role: Role) -> io::Result<Vec<u8>> {
        let distance =
            i32::try_from((self.superblock() - self.bitmap()) / SECTOR).map_err(io::Error::other)?;
        let sectors = (self.data / SECTOR).to_le_bytes();
        let mut block = with_fields(
            BLOCK,
            &[
                (0, &0xa92b_4efc_u32.to_le_bytes()),                // magic
                (4, &[1]),                                          // major_version
                (8, &[1]),                                          // feature_map: has a bitmap
                (16, UUID),                                         // set_uuid
                (32, LABEL.as_bytes()),                             // set_name
                (72, &[1]),                                         // level
                (80, &sectors),                                     // size
                (92, &[2]),                                         // raid_disks
                (96, &(-distance).to_le_bytes()),                   // bitmap_offset
                (136, &sectors),                                    // data_size
                (144, &(self.superblock() / SECTOR).to_le_bytes()), // super_offset
                (160, &[role as u8]),                               // dev_number
                (200, &[1]),                                        // events
                (208, &u64::MAX.to_le_bytes()),                     // resync_offset: clean
                (220, &[2]),                                        // max_dev
                (SLOTS, &[0, 0, 0xff, 0xff]),                       // dev_roles: active, spare
            ],
        );
        let checksum = block.as_chunks().0.iter().fold(0_u32, |sum, word| {
            let (sum, carry) = sum.overflowing_add(u32::from_le_bytes(*word));
            sum + u32::from(carry)
        });
        block[CHECKSUM..][..4].copy_from_slice(&checksum.to_le_bytes());
        Ok(block)
    }

    /// `events_cleared` stays below `events`, so that md keeps all bits for the missing leg.
    pub fn encode_bitmap_header(self) -> io::Result<Vec<u8>> {
        let chunk = u32::try_from(bitmap::chunk_size(self.data)).map_err(io::Error::other)?;
        Ok(with_fields(
            BITMAP_HEADER,
            &[
                (0, b"bitm"),                              // magic
                (4, &[4]),                                 // version: little-endian
                (8, UUID),                                 // uuid
                (24, &[1]),                                // events
                (40, &(self.data / SECTOR).to_le_bytes()), // sync_size
                (52, &chunk.to_le_bytes()),                // chunksize
                (56, &CLEAN_SECONDS.to_le_bytes()),        // daemon_sleep
            ],
        ))
    }

    /// Whether a write records that the array continues without the primary's own leg.
    pub fn drops_local_leg(self, offset: u64, data: &[u8]) -> bool {
        let slots = (self.superblock() + SLOTS as u64).checked_sub(offset);
        let slot = slots.and_then(|at| data.get(usize::try_from(at).ok()?..)?.first_chunk());
        slot.is_some_and(|slot| u16::from_le_bytes(*slot) != Role::Local as u16)
    }
}

fn with_fields(length: usize, fields: &[(usize, &[u8])]) -> Vec<u8> {
    let mut bytes = vec![0; length];
    for (offset, value) in fields {
        bytes[*offset..][..value.len()].copy_from_slice(value);
    }
    bytes
}
