//! Copies directory trees with owners, modes, times, holes, hard links and extended attributes, which include ACLs and
//! security labels.
//!
//! This is not left to `cp`, because `cp` ignores attributes that it cannot set, and would outlive a killed daemon.

use std::collections::HashMap;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Read, Seek};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use farm_files::{PRIVATE, PRIVATE_DIRECTORY};
use nix::libc::{O_NOFOLLOW, O_NONBLOCK};
use rustix::fs::{self as sys, AtFlags, CWD, FileType, Mode, SeekFrom, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;

use crate::error::{At, Result};
use crate::users::FileId;

/// The kernel's limit for the value of an extended attribute, and for the list of their names.
const XATTR_MAX: usize = 65536;

/// Calls `visit` for `root` and everything below it, parents first, without following links. Missing files are skipped.
pub(crate) fn walk(root: &Path, mut visit: impl FnMut(&Path, Metadata) -> Result<()>) -> Result<()> {
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let metadata = match path.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            found => found.at(&path)?,
        };
        if metadata.is_dir() {
            let entries = match fs::read_dir(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                found => found.at(&path)?,
            };
            for entry in entries {
                pending.push(entry.at(&path)?.path());
            }
        }
        visit(&path, metadata)?;
    }
    Ok(())
}

/// Copies each source directory durably to its target, which must not exist. Hard links between the trees are kept if their
/// targets are on the same mount.
pub(crate) fn copy_trees(trees: &[(PathBuf, PathBuf)]) -> Result<()> {
    let mut linked = HashMap::new();
    let mut directories = Vec::new();
    for (source_root, target_root) in trees {
        walk(source_root, |source, metadata| {
            let mut target = target_root.clone();
            target.extend(source.components().skip(source_root.components().count()));
            if !metadata.is_dir() {
                return copy_or_link(source, &target, &metadata, &mut linked).at(&target);
            }
            create_directory(&target).at(&target)?;
            directories.push((source.to_owned(), target, metadata));
            Ok(())
        })?;
    }
    // Directories come last: new entries would change their times and inherit their ACLs, and their owners could interfere.
    for (source, target, metadata) in directories.iter().rev() {
        copy_attributes(source, target, metadata).at(target)?;
    }
    trees.iter().try_for_each(|(_, target)| sys::syncfs(File::open(target).at(target)?).at(target))
}

/// Creates a directory without the ACLs of its parent.
fn create_directory(path: &Path) -> io::Result<()> {
    farm_files::create_directories(path, PRIVATE_DIRECTORY)?;
    for acl in ["system.posix_acl_default", "system.posix_acl_access"] {
        match sys::lremovexattr(path, acl) {
            Err(Errno::NODATA | Errno::NOTSUP) => {}
            removed => removed?,
        }
    }
    Ok(())
}

fn copy_or_link(
    source: &Path,
    target: &Path,
    metadata: &Metadata,
    linked: &mut HashMap<FileId, PathBuf>,
) -> io::Result<()> {
    if metadata.nlink() > 1
        && let Some(earlier) = linked.insert(metadata.into(), target.to_owned())
    {
        match fs::hard_link(earlier, target) {
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {}
            done => return done,
        }
    }
    match FileType::from_raw_mode(metadata.mode()) {
        FileType::RegularFile => copy_content(source, target, metadata)?,
        FileType::Symlink => symlink(fs::read_link(source)?, target)?,
        special => sys::mknodat(CWD, target, special, Mode::empty(), metadata.rdev())?,
    }
    copy_attributes(source, target, metadata)
}

fn copy_content(source: &Path, target: &Path, metadata: &Metadata) -> io::Result<()> {
    let mut source = File::options().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK).open(source)?;
    // The owner of a directory could have replaced the file, to get a copy of one that only root may read.
    if FileId::from(&source.metadata()?) != metadata.into() {
        return Err(Errno::STALE.into());
    }
    let mut target = farm_files::create(target, PRIVATE)?;
    let mut end = 0;
    loop {
        let start = match sys::seek(&source, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return target.set_len(metadata.len()),
            found => found?,
        };
        end = sys::seek(&source, SeekFrom::Hole(start))?;
        source.seek(io::SeekFrom::Start(start))?;
        target.seek(io::SeekFrom::Start(start))?;
        io::copy(&mut (&source).take(end - start), &mut target)?;
    }
}

fn copy_attributes(source: &Path, target: &Path, metadata: &Metadata) -> io::Result<()> {
    // The owner comes first, because changing it clears the setuid bit and file capabilities.
    lchown(target, Some(metadata.uid()), Some(metadata.gid()))?;
    for (name, value) in extended_attributes(source)? {
        sys::lsetxattr(target, name, &value, XattrFlags::empty())?;
    }
    if !metadata.is_symlink() {
        fs::set_permissions(target, Permissions::from_mode(metadata.mode()))?;
    }
    let times = Timestamps {
        last_access: Timespec { tv_sec: metadata.atime(), tv_nsec: metadata.atime_nsec() },
        last_modification: Timespec { tv_sec: metadata.mtime(), tv_nsec: metadata.mtime_nsec() },
    };
    Ok(sys::utimensat(CWD, target, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

fn extended_attributes(path: &Path) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let mut buffer = vec![0_u8; XATTR_MAX];
    let length = match sys::llistxattr(path, &mut buffer[..]) {
        Err(Errno::NOTSUP) => 0,
        listed => listed?,
    };
    let names = buffer[..length].to_vec();
    let read = |name: &[u8]| {
        let length = sys::lgetxattr(path, name, &mut buffer[..])?;
        Ok((name.to_vec(), buffer[..length].to_vec()))
    };
    // XFS lists each ACL a second time in its own format, and Btrfs lists its properties. Neither suits ext4.
    let is_portable = |name: &&[u8]| !name.starts_with(b"trusted.SGI_") && !name.starts_with(b"btrfs.");
    names.split(|byte| *byte == 0).filter(|name| !name.is_empty()).filter(is_portable).map(read).collect()
}
