//! Atomic replacement of small files: after a power cut they have either the old or the new content.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Puts `bytes` in the place of the file at `path`, durably.
///
/// # Errors
/// The file system's; the old file is then as it was.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_by(&path.with_extension("new"), path, bytes)
}

/// Like [`replace`], with `fresh` as the temporary file in the same directory. Only the owner may read it.
///
/// # Errors
/// As [`replace`].
pub fn replace_by(fresh: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    if let Err(error) = write(fresh, bytes) {
        // The disk may be full.
        let _ = fs::remove_file(fresh);
        return Err(error);
    }
    fs::rename(fresh, path)?;
    sync_directory(path)
}

fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Removes the file at `path`, durably. None there is none to remove.
///
/// # Errors
/// The file system's.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => sync_directory(path),
    }
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()
}
