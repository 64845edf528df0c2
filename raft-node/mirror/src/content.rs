//! Measures the files of a server, in its directories or in its volume.
//!
//! A volume is read as a file, because its engine owns the device, and a mount would write to it. The offsets are those of
//! `Documentation/filesystems/ext4` in the kernel. The journal is not replayed, so the last seconds before a crash are missing.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use farm_core::mirror::Content;
use nix::libc::{S_IFMT, S_IFREG};

use crate::copy::walk;
use crate::error::{At, Result};
use crate::mounts::BLOCK_SIZE;
use crate::{Plan, directories};

const SUPERBLOCK: u64 = 1024;
const MAGIC: u64 = 0xEF53;
/// With this feature, the descriptors of the groups are spread over the volume.
const META_BG: u64 = 0x10;
const HAS_64_BITS: u64 = 0x80;
const INODE_UNINIT: u64 = 0x1;

/// Each replicated directory, with the files that a first start would copy into the volume.
pub(crate) fn of_directories(plan: &Plan) -> Result<Vec<Content>> {
    let recorded = directories::recorded(plan)?;
    let measured = plan.directories.iter().map(|path| {
        let sealed = recorded.iter().find(|directory| directory.path == *path && directory.original.exists());
        of_directory(sealed.map_or(path, |directory| &directory.original))
    });
    measured.collect()
}

fn of_directory(path: &Path) -> Result<Content> {
    let mut content = Content::default();
    walk(path, |_, file| {
        if file.is_file() {
            content =
                content.with(Content { bytes: file.len(), changed_s: file.mtime().try_into().unwrap_or(0) });
        }
        Ok(())
    })?;
    Ok(content)
}

pub(crate) fn of_image(path: &Path) -> Result<Content> {
    File::open(path).and_then(|image| read_inodes(&image)).at(path)
}

fn read_inodes(image: &File) -> io::Result<Content> {
    let superblock = read(image, SUPERBLOCK, 1024)?;
    let field = |at, length| number(&superblock, at, length);
    let (inodes, per_group, first_inode) = (field(0x0, 4), field(0x28, 4), field(0x54, 4));
    let (inode_size, features, orphan_file) = (field(0x58, 2), field(0x60, 4), field(0x280, 4));
    let descriptor_size = if features & HAS_64_BITS == 0 { 32 } else { field(0xFE, 2) };
    // An interrupted resynchronization may have left anything here.
    let is_known = field(0x38, 2) == MAGIC
        && features & META_BG == 0
        && (1..=8 * BLOCK_SIZE).contains(&per_group)
        && (128..=1024).contains(&inode_size)
        && descriptor_size >= 32;
    if !is_known {
        return Err(ErrorKind::InvalidData.into());
    }
    let mut content = Content::default();
    for group in 0..inodes / per_group {
        let descriptor = read(image, BLOCK_SIZE + group * descriptor_size, descriptor_size)?;
        if number(&descriptor, 0x12, 2) & INODE_UNINIT != 0 {
            continue;
        }
        let block = number(&descriptor, 0x8, 4) | (number(&descriptor, 0x28, 4) << 32);
        let used = per_group.saturating_sub(number(&descriptor, 0x1C, 2));
        let table = read(image, block.saturating_mul(BLOCK_SIZE), used * inode_size)?;
        let entries = table.chunks_exact(usize::try_from(inode_size).map_err(io::Error::other)?);
        let files =
            (group * per_group + 1..).zip(entries).filter(|(id, _)| *id >= first_inode && *id != orphan_file);
        content = files.filter_map(|(_, inode)| regular_file(inode)).fold(content, Content::with);
    }
    Ok(content)
}

fn regular_file(inode: &[u8]) -> Option<Content> {
    let (mode, links) = (number(inode, 0x0, 2), number(inode, 0x1A, 2));
    let bytes = number(inode, 0x4, 4) | (number(inode, 0x6C, 4) << 32);
    (mode & u64::from(S_IFMT) == u64::from(S_IFREG) && links > 0)
        .then(|| Content { bytes, changed_s: number(inode, 0x10, 4) })
}

fn read(image: &File, at: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    image.read_exact_at(&mut bytes, at)?;
    Ok(bytes)
}

/// A little-endian field, which is 0 if the structure is too short to have it.
fn number(bytes: &[u8], at: usize, length: usize) -> u64 {
    bytes.iter().skip(at).take(length).rev().fold(0, |number, byte| (number << 8) | u64::from(*byte))
}
