//! Creates the files and directories of `farmd` and `farmctl`.
//!
//! Both run as root, so a symbolic link at the name of a new file could make them overwrite any file. Nothing here follows
//! such a link, and no mode depends on the umask. Links to existing directories are followed, because administrators move
//! data to other disks that way.
#![forbid(unsafe_code)]

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use nix::libc::{O_DIRECTORY, O_NOFOLLOW};
use nix::sys::stat::{Mode, umask};
use nix::unistd::geteuid;

/// The mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;
/// The mode of a file that every user may read.
pub const PUBLIC: u32 = 0o644;
/// The mode of a directory that only its owner may enter.
pub const PRIVATE_DIRECTORY: u32 = 0o700;
/// The mode of a directory that every user may pass through, but not list.
pub const TRAVERSABLE_DIRECTORY: u32 = 0o711;
/// The mode of a directory that every user may list.
pub const PUBLIC_DIRECTORY: u32 = 0o755;

/// The kind of the error for a link that is not followed.
pub const LINK_REFUSED: ErrorKind = ErrorKind::InvalidFilename;

/// Replaces the umask of this process, so that sockets and the files that libraries create are private from the start.
pub fn set_private_umask() {
    umask(Mode::S_IRWXG | Mode::S_IRWXO);
}

/// Creates a file for writing.
///
/// # Errors
/// `AlreadyExists` if anything has that name, even a dangling link; otherwise those of the file system.
pub fn create(path: &Path, mode: u32) -> io::Result<File> {
    let file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    set_mode(&file, mode)?;
    Ok(file)
}

/// Like [`create`], but first removes the file or link of that name. For temporary files, which a crash leaves behind.
///
/// # Errors
/// Those of the file system.
pub fn recreate(path: &Path, mode: u32) -> io::Result<File> {
    unlink(path)?;
    create(path, mode)
}

/// Opens or creates a file, and makes it [`PRIVATE`]. `options` must allow writing.
///
/// # Errors
/// `path` is a symbolic link; otherwise those of the file system.
pub fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    let opened = options.create(true).mode(PRIVATE).custom_flags(O_NOFOLLOW).open(path);
    let file = opened.map_err(|error| if path.is_symlink() { link_refused(path) } else { error })?;
    // A device such as /dev/null keeps its mode.
    if file.metadata()?.is_file() {
        set_mode(&file, PRIVATE)?;
    }
    Ok(file)
}

/// Replaces the file at `path` with a [`PRIVATE`] one. After a power failure it has either the old or the new content.
///
/// # Errors
/// Those of the file system; the old file is then unchanged.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_by(&path.with_extension("new"), path, bytes)
}

/// Like [`replace`], with `fresh` as the temporary file in the same directory.
///
/// # Errors
/// As [`replace`].
pub fn replace_by(fresh: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = recreate(fresh, PRIVATE)?;
    if let Err(error) = file.write_all(bytes).and_then(|()| file.sync_all()) {
        // The disk may be full.
        let _ = fs::remove_file(fresh);
        return Err(error);
    }
    fs::rename(fresh, path)?;
    sync_parent(path)
}

/// Removes the file at `path` durably, if it exists.
///
/// # Errors
/// Those of the file system.
pub fn remove(path: &Path) -> io::Result<()> {
    unlink(path)?;
    sync_parent(path)
}

/// Creates one directory.
///
/// # Errors
/// As [`create`].
pub fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    DirBuilder::new().mode(mode).create(path)?;
    set_directory_mode(path, mode)
}

/// Creates a directory with `mode`, and its missing parents as [`PUBLIC_DIRECTORY`]. An existing directory keeps its mode,
/// because the administrator may have chosen it.
///
/// # Errors
/// Those of the file system.
pub fn create_directories(path: &Path, mode: u32) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
        create_directories(parent, PUBLIC_DIRECTORY)?;
    }
    match create_directory(path, mode) {
        Err(_) if path.is_symlink() => Err(link_refused(path)),
        // Another thread was faster.
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        created => created,
    }
}

/// Like [`create_directories`], but also corrects the mode of an existing directory. The target of a link keeps its mode.
///
/// # Errors
/// `path` is a link that belongs to neither root nor this user; otherwise those of the file system.
pub fn ensure_directory(path: &Path, mode: u32) -> io::Result<()> {
    create_directories(path, mode)?;
    let entry = fs::symlink_metadata(path)?;
    if !entry.is_symlink() {
        return set_directory_mode(path, mode);
    }
    if [0, geteuid().as_raw()].contains(&entry.uid()) { Ok(()) } else { Err(link_refused(path)) }
}

/// Checks a directory in which a library is about to create files.
///
/// # Errors
/// It contains a symbolic link, or cannot be read.
pub fn ensure_no_links(directory: &Path) -> io::Result<()> {
    fs::read_dir(directory)?.try_for_each(|entry| {
        let path = entry?.path();
        if path.is_symlink() { Err(link_refused(&path)) } else { Ok(()) }
    })
}

fn link_refused(path: &Path) -> io::Error {
    let fact = format!("{} is a symbolic link, which Farm does not follow", path.display());
    io::Error::new(LINK_REFUSED, fact)
}

fn set_directory_mode(path: &Path, mode: u32) -> io::Result<()> {
    set_mode(&File::options().read(true).custom_flags(O_DIRECTORY | O_NOFOLLOW).open(path)?, mode)
}

fn set_mode(file: &File, mode: u32) -> io::Result<()> {
    if file.metadata()?.mode() & 0o777 == mode {
        return Ok(());
    }
    match file.set_permissions(Permissions::from_mode(mode)) {
        // FAT and some network shares have no modes, and people write backups to them.
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported) => Ok(()),
        done => done,
    }
}

fn unlink(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

/// Quotes a path or a name for the command that fixes a problem.
#[must_use]
pub fn quoted(word: impl AsRef<Path>) -> String {
    let word = word.as_ref().to_string_lossy();
    let plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "/._-@".contains(c));
    if plain { word.into_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{lchown, symlink};

    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn no_file_is_written_through_a_link() {
        let scratch = tempfile::tempdir().unwrap();
        let [other, missing, path] = ["other", "missing", "file"].map(|name| scratch.path().join(name));
        create(&other, PUBLIC).unwrap().write_all(b"other").unwrap();
        for target in [&other, &missing] {
            symlink(target, &path).unwrap();
            symlink(target, path.with_extension("new")).unwrap();
            assert_eq!(create(&path, PRIVATE).unwrap_err().kind(), ErrorKind::AlreadyExists);
            let refusals = [
                open(&path, File::options().write(true).truncate(true)).map(drop),
                create_directories(&path, PRIVATE_DIRECTORY),
                ensure_no_links(scratch.path()),
            ];
            for refusal in refusals {
                assert!(refusal.unwrap_err().to_string().contains("is a symbolic link"));
            }
            replace(&path, b"new").unwrap();
            assert_eq!((fs::read(&path).unwrap(), mode(&path)), (b"new".into(), PRIVATE));
            remove(&path).unwrap();
        }
        assert_eq!((fs::read(&other).unwrap(), mode(&other)), (b"other".into(), PUBLIC));
        assert!(!missing.exists());
    }

    #[test]
    fn a_file_of_an_earlier_version_becomes_private() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("log");
        create(&path, 0o666).unwrap();
        assert_eq!(mode(&path), 0o666);
        open(&path, File::options().append(true)).unwrap();
        assert_eq!(mode(&path), PRIVATE);
    }

    #[test]
    fn only_an_administrator_can_move_a_directory_with_a_link() {
        let scratch = tempfile::tempdir().unwrap();
        let [disk, link] = ["mnt/disk", "log"].map(|name| scratch.path().join(name));
        create_directories(&disk, 0o770).unwrap();
        symlink(&disk, &link).unwrap();
        ensure_directory(&link, PUBLIC_DIRECTORY).unwrap();
        assert_eq!(mode(&disk), 0o770);
        lchown(&link, Some(65_534), None).unwrap();
        assert!(ensure_directory(&link, PUBLIC_DIRECTORY).is_err());
    }
}
