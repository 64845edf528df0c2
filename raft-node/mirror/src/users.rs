//! Finds the processes that use certain files. It compares inodes instead of paths, so that it also finds containers.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use farm_core::{Problem, fact};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};

use crate::error::{At, Result};

/// Identifies a file, whatever its names are.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct FileId {
    pub device: u64,
    pub inode: u64,
}

impl From<&Metadata> for FileId {
    fn from(metadata: &Metadata) -> Self {
        Self { device: metadata.dev(), inode: metadata.ino() }
    }
}

/// Refuses if a process uses a file that `belongs` to `directory`.
pub(crate) fn ensure_unused(directory: &Path, belongs: impl Fn(FileId) -> bool) -> Result<()> {
    let uses =
        |process: &Path| open_files(process).any(&belongs) || mapped_files(process).into_iter().any(&belongs);
    let Some((pid, process)) = processes()?.find(|(_, process)| uses(process)) else { return Ok(()) };
    let name = fs::read_to_string(process.join("comm")).unwrap_or_default();
    let fact = fact!(
        "directory_in_use",
        "{path} is in use by {name} (pid {pid}); stop that program first",
        path = directory.display(),
        name = name.trim_end(),
        pid
    );
    Err(Problem::new("mirror_directory_busy", fact, format!("systemctl status {pid}")))
}

/// Kills the processes that have a file open on the block device. One that waits for I/O ends when the I/O does, without
/// seeing the result. Mappings are not searched, because reading those of a process in a frozen page fault can block.
pub(crate) fn kill_users_of(device: &Path) -> Result<()> {
    kill_users(device.metadata().at(device)?.rdev())
}

/// Like [`kill_users_of`], for the number of the device.
pub(crate) fn kill_users(device: u64) -> Result<()> {
    let others = processes()?.filter(|(pid, _)| *pid != Pid::this());
    for (pid, process) in others.filter(|(_, process)| open_files(process).any(|file| file.device == device))
    {
        tracing::warn!(%pid, "killing a process that uses the volume of a mirror");
        match kill(pid, Signal::SIGKILL) {
            Err(Errno::ESRCH) => {}
            killed => killed.at(process)?,
        }
    }
    Ok(())
}

fn processes() -> Result<impl Iterator<Item = (Pid, PathBuf)>> {
    let entries = fs::read_dir("/proc").at("/proc")?.flatten();
    Ok(entries
        .filter_map(|entry| Some((Pid::from_raw(entry.file_name().to_str()?.parse().ok()?), entry.path())))
        .filter(|(_, process)| !is_starting_child(process)))
}

/// A child that has not loaded its program yet has copies of this process's descriptors, which it is about to close.
fn is_starting_child(process: &Path) -> bool {
    const PF_FORKNOEXEC: u64 = 0x40;
    let stat = fs::read_to_string(process.join("stat")).unwrap_or_default();
    // Numbered as in proc_pid_stat(5). The second field is in parentheses, and may contain anything.
    let field = |number: usize| stat.rsplit_once(") ")?.1.split(' ').nth(number - 3)?.parse::<u64>().ok();
    let [Some(parent), Some(flags), Some(code_address)] = [4, 9, 26].map(field) else { return false };
    parent == u64::from(std::process::id()) && (flags & PF_FORKNOEXEC != 0 || code_address == 0)
}

fn open_files(process: &Path) -> impl Iterator<Item = FileId> {
    let descriptors =
        fs::read_dir(process.join("fd")).into_iter().flatten().flatten().map(|entry| entry.path());
    descriptors.chain(["cwd", "root", "exe"].map(|link| process.join(link))).filter_map(|link| {
        // Cached attributes suffice, and the file may be on a network share that does not respond.
        let file = statx(CWD, link, AtFlags::STATX_DONT_SYNC, StatxFlags::INO).ok()?;
        Some(FileId { device: makedev(file.stx_dev_major, file.stx_dev_minor), inode: file.stx_ino })
    })
}

fn mapped_files(process: &Path) -> Vec<FileId> {
    let parse = |line: &str| {
        let mut fields = line.split(' ');
        let (major, minor) = fields.nth(3)?.split_once(':')?;
        let device = makedev(u32::from_str_radix(major, 16).ok()?, u32::from_str_radix(minor, 16).ok()?);
        Some(FileId { device, inode: fields.next()?.parse().ok()? })
    };
    String::from_utf8_lossy(&fs::read(process.join("maps")).unwrap_or_default())
        .lines()
        .filter_map(parse)
        .collect()
}
