//! The content of sled's file, for tests that simulate a power cut between two syncs.
//!
//! sled truncates free segments on its own thread, and syncs that before the file grows again. A disk therefore never holds
//! a file that ends inside such a segment, and sled cannot recover one.

use std::fs;
use std::io;
use std::path::Path;

pub const SEGMENT: usize = 512 << 10;

/// Reads the file, without the segments that sled truncates meanwhile.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = fs::read(path)?;
    content.truncate(fs::metadata(path)?.len() as usize);
    Ok(content)
}

/// The part of `synced` that the disk can still hold once the file contains `written`.
pub fn surviving<'a>(synced: &'a [u8], written: &[u8]) -> &'a [u8] {
    if written.len() < synced.len() { &synced[..written.len() / SEGMENT * SEGMENT] } else { synced }
}
