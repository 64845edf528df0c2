//! Seals the replicated directories, and gives them back.
//!
//! A sealed directory is empty and immutable, so that an application that is started on the wrong server cannot create a second
//! database there. A manifest records where the original content goes, before anything is renamed.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use farm_core::{Fact, Problem, fact};
use farm_files::{PUBLIC_DIRECTORY, quoted};
use nix::libc::{O_DIRECTORY, O_NOFOLLOW};
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
use serde::{Deserialize, Serialize};

use crate::copy::walk;
use crate::error::{At, Result};
use crate::mounts::MountTable;
use crate::users::{self, FileId};
use crate::volume::rename;
use crate::{Plan, Scratch};

/// A replicated directory, as the manifest has it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Directory {
    /// The path that the application uses.
    pub path: PathBuf,
    /// The content from before it was sealed.
    pub original: PathBuf,
    /// The content that is being moved out of the volume.
    pub outgoing: PathBuf,
}

const MANIFEST: &str = "directories.json";
/// The last manifest, if its directories got their original content back.
const RESTORED: &str = "restored.json";

fn manifest(plan: &Plan) -> PathBuf {
    plan.home.join(MANIFEST)
}

/// The directories of the manifest. There are none before the first [`seal`].
pub(crate) fn recorded(plan: &Plan) -> Result<Vec<Directory>> {
    recorded_in(&plan.home)
}

pub(crate) fn recorded_in(home: &Path) -> Result<Vec<Directory>> {
    load(&home.join(MANIFEST))
}

fn load(path: &Path) -> Result<Vec<Directory>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        read => serde_json::from_slice(&read.at(path)?).at(path),
    }
}

/// Whether the removal of a mirror, which may have had another name, has given a directory of `plan` its original content back.
pub(crate) fn were_restored(plan: &Plan) -> bool {
    let homes = fs::read_dir(plan.home.with_file_name("")).into_iter().flatten().flatten();
    let mut restored = homes.flat_map(|home| load(&home.path().join(RESTORED)).unwrap_or_default());
    restored.any(|old| {
        plan.directories.iter().any(|path| path.starts_with(&old.path) || old.path.starts_with(path))
    })
}

/// The directories of `plan` that have never been sealed.
pub(crate) fn unrecorded<'p>(plan: &'p Plan, recorded: &[Directory]) -> Vec<&'p PathBuf> {
    plan.directories.iter().filter(|path| recorded.iter().all(|known| known.path != **path)).collect()
}

/// Seals the directories on which the volume is not mounted.
pub(crate) fn seal(plan: &Plan) -> Result<Vec<Directory>> {
    let mounts = MountTable::read()?;
    let mut directories = recorded(plan)?;
    let added = unrecorded(plan, &directories);
    if !added.is_empty() {
        added.iter().try_for_each(|path| ensure_movable(path, &mounts))?;
        directories.extend(added.iter().map(|path| Directory::new(path)));
        let path = manifest(plan);
        farm_files::replace(&path, &serde_json::to_vec_pretty(&directories).at(&path)?).at(&path)?;
    }
    for directory in directories.iter().filter(|directory| mounts.device_at(&directory.path).is_none()) {
        directory.seal(&mounts)?;
    }
    Ok(directories)
}

/// Gives each directory its content from before the mirror. The manifest remains as the record of that.
pub(crate) fn restore(plan: &Plan) -> Result<()> {
    unseal(plan, |directory| &directory.original)?;
    let path = manifest(plan);
    if path.exists() { rename(&path, &plan.home.join(RESTORED)).at(&path) } else { Ok(()) }
}

/// Gives each directory the content that was moved out of the volume.
pub(crate) fn release(plan: &Plan) -> Result<()> {
    unseal(plan, |directory| &directory.outgoing)?;
    let paths = [plan.home.join(RESTORED), manifest(plan)];
    paths.iter().filter(|path| path.exists()).try_for_each(|path| farm_files::remove(path).at(path))
}

/// Renames the `content` of each directory back to its path.
fn unseal(plan: &Plan, content: impl Fn(&Directory) -> &PathBuf) -> Result<()> {
    Scratch::of(&plan.home).close()?;
    for directory in recorded(plan)? {
        let (content, path) = (content(&directory), &directory.path);
        if path.exists() {
            set_immutable(path, false).at(path)?;
        }
        if content.try_exists().at(content)? {
            rename(content, path).at(path)?;
        }
    }
    Ok(())
}

/// Whether the directories had any content before they were sealed.
pub(crate) fn have_files(plan: &Plan) -> Result<bool> {
    let (recorded, mounts) = (recorded(plan)?, MountTable::read()?);
    let unmounted =
        plan.directories.iter().filter(|path| recorded.is_empty() || mounts.device_at(path).is_none());
    let mut paths = recorded.iter().map(|directory| &directory.original).chain(unmounted);
    paths.try_fold(false, |found, path| Ok(found || has_entries(path)?))
}

impl Directory {
    fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            original: unused_name(path, "before-farm"),
            outgoing: unused_name(path, "from-farm"),
        }
    }

    /// Its place in the volume that is mounted at `root`.
    pub fn within(&self, root: &Path) -> PathBuf {
        root.join(self.path.strip_prefix("/").unwrap_or(&self.path))
    }

    fn seal(&self, mounts: &MountTable) -> Result<()> {
        let path = &self.path;
        let create = || farm_files::create_directories(path, PUBLIC_DIRECTORY).at(path);
        create()?;
        if !is_immutable(path).at(path)? && !self.original.try_exists().at(&self.original)? {
            ensure_movable(path, mounts)?;
            rename(path, &self.original).at(path)?;
            create()?;
        }
        if has_entries(path)? {
            let fact = fact!(
                "directory_not_empty",
                "{path} has files that are not in the volume; move them elsewhere",
                path = path.display()
            );
            return Err(unsuitable(fact, "ls -la", path));
        }
        set_immutable(path, true).at(path)
    }
}

/// Checks that the directory at `path` can be renamed and sealed. It need not exist.
pub(crate) fn ensure_movable(path: &Path, mounts: &MountTable) -> Result<()> {
    if let Some(link) = path.ancestors().find(|path| path.is_symlink()) {
        let fact = fact!(
            "directory_is_link",
            "{path} is a symbolic link; use the real path in module.toml",
            path = link.display()
        );
        return Err(unsuitable(fact, "realpath -m", path));
    }
    let existing = path.ancestors().find(|path| path.exists()).unwrap_or(path);
    if !existing.is_dir() {
        let fact = fact!(
            "directory_is_file",
            "{path} is not a directory; only directories can be replicated",
            path = existing.display()
        );
        return Err(unsuitable(fact, "ls -l", existing));
    }
    if let Some(point) = mounts.within(path) {
        let fact = fact!(
            "directory_is_mounted",
            "{path} is a mount point; unmount it, or replicate a directory below it",
            path = point.display()
        );
        return Err(unsuitable(fact, "findmnt", point));
    }
    if !matches!(is_immutable(existing), Ok(false)) {
        let fact = fact!(
            "directory_cannot_seal",
            "{path} is already immutable, for example for another mirror, or its file system lacks that attribute",
            path = existing.display()
        );
        return Err(unsuitable(fact, "lsattr -d", existing));
    }
    let mut files = HashSet::new();
    walk(path, |_, metadata| {
        files.insert(FileId::from(&metadata));
        Ok(())
    })?;
    users::ensure_unused(path, |file| files.contains(&file))
}

pub(crate) fn unsuitable(fact: Fact, tool: &str, path: &Path) -> Problem {
    Problem::new("mirror_directory_unsuitable", fact, format!("{tool} {}", quoted(path)))
}

/// `PATH.suffix`, with a number if an earlier mirror has left that name behind.
fn unused_name(path: &Path, suffix: &str) -> PathBuf {
    let (mut name, mut number) = (path.with_added_extension(suffix), 1);
    while name.symlink_metadata().is_ok() {
        number += 1;
        name = path.with_added_extension(format!("{suffix}-{number}"));
    }
    name
}

pub(crate) fn has_entries(path: &Path) -> Result<bool> {
    match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        entries => Ok(entries.at(path)?.next().is_some()),
    }
}

fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(O_DIRECTORY | O_NOFOLLOW).open(path)
}

pub(crate) fn is_immutable(path: &Path) -> io::Result<bool> {
    Ok(ioctl_getflags(open(path)?)?.contains(IFlags::IMMUTABLE))
}

fn set_immutable(path: &Path, immutable: bool) -> io::Result<()> {
    let directory = open(path)?;
    let flags = ioctl_getflags(&directory)?;
    if flags.contains(IFlags::IMMUTABLE) == immutable {
        return Ok(());
    }
    ioctl_setflags(&directory, flags ^ IFlags::IMMUTABLE)?;
    directory.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_of_the_first_version_opens() {
        let stored = r#"[{"path": "/srv", "original": "/srv.before-farm", "outgoing": "/srv.from-farm"}]"#;
        let [directory]: [Directory; 1] = serde_json::from_str(stored).unwrap();
        assert_eq!(directory.original, Path::new("/srv.before-farm"));
        assert_eq!(directory.within(Path::new("/mount")), Path::new("/mount/srv"));
    }
}
