//! Creates, mounts and unmounts the file system of a volume.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, umount2};
use nix::sys::stat::{self, makedev};

use crate::error::{At, Result};
use crate::retry::retry;
use crate::tool::{command, run};
use crate::users;

pub(crate) const BLOCK_SIZE: u64 = 4096;

/// Twice as many inodes as usual, because file shares and mail stores have many small files.
pub(crate) const BYTES_PER_INODE: u64 = 8192;

/// A new image reads as zeros, so ext4 need not clear its inode tables. Without discards, each attempt would log an error.
const OPTIONS: &str = "errors=remount-ro,noinit_itable";

/// The mount points of this thread with their devices. Reading them touches no file system, so it cannot freeze.
pub(crate) struct MountTable(Vec<(PathBuf, u64)>);

impl MountTable {
    pub fn read() -> Result<Self> {
        const PATH: &str = "/proc/thread-self/mountinfo";
        Ok(Self(String::from_utf8_lossy(&fs::read(PATH).at(PATH)?).lines().filter_map(parse).collect()))
    }

    /// The device that is visible at the mount point `path`.
    pub fn device_at(&self, path: &Path) -> Option<u64> {
        self.0.iter().rev().find(|(point, _)| point == path).map(|(_, device)| *device)
    }

    /// A mount point at or below `path`.
    pub fn within(&self, path: &Path) -> Option<&Path> {
        self.0.iter().map(|(point, _)| point.as_path()).find(|point| point.starts_with(path))
    }
}

/// The bytes that were written to the device of the volume in `home`; `None` unless it is mounted. It cannot freeze.
#[must_use]
pub fn written_bytes(home: &Path) -> Option<u64> {
    let device = MountTable::read().ok()?.device_at(&home.canonicalize().ok()?.join("mount"))?;
    let statistics =
        fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", stat::major(device), stat::minor(device)))
            .ok()?;
    // The seventh field counts sectors of 512 bytes (Documentation/block/stat.rst).
    statistics.split_whitespace().nth(6)?.parse::<u64>().ok()?.checked_mul(512)
}

fn parse(line: &str) -> Option<(PathBuf, u64)> {
    let mut fields = line.split(' ');
    let (major, minor) = fields.nth(2)?.split_once(':')?;
    let mut pieces = fields.nth(1)?.split('\\');
    let mut point = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        let (octal, rest) = piece.split_at_checked(3)?;
        point.push(u8::from_str_radix(octal, 8).ok()?);
        point.extend(rest.bytes());
    }
    Some((OsString::from_vec(point).into(), makedev(major.parse().ok()?, minor.parse().ok()?)))
}

/// Creates a file system in the first `size` bytes of `device`.
pub(crate) fn format(device: &Path, size: u64) -> Result<()> {
    let mut mkfs = command("mkfs.ext4");
    mkfs.args([
        "-q",
        "-F",
        "-m0",
        "-Enodiscard",
        &format!("-b{BLOCK_SIZE}"),
        &format!("-i{BYTES_PER_INODE}"),
    ]);
    run(mkfs.arg(device).arg((size / BLOCK_SIZE).to_string())).map(drop)
}

pub(crate) fn mount(device: &Path, point: &Path) -> Result<()> {
    mount_with(device, point, OPTIONS)
}

/// Only for a device on which every completed write is durable.
pub(crate) fn mount_without_flushes(device: &Path, point: &Path) -> Result<()> {
    mount_with(device, point, &format!("{OPTIONS},nobarrier"))
}

fn mount_with(device: &Path, point: &Path, options: &str) -> Result<()> {
    farm_files::create_directories(point, farm_files::PRIVATE_DIRECTORY).at(point)?;
    nix::mount::mount(Some(device), point, Some("ext4"), MsFlags::empty(), Some(options)).at(device)
}

pub(crate) fn bind(source: &Path, point: &Path) -> Result<()> {
    nix::mount::mount(Some(source), point, None::<&str>, MsFlags::MS_BIND, None::<&str>).at(point)
}

/// Unmounts the file system at `root` everywhere. `root` is the last, so that an interrupted call can be repeated.
pub(crate) fn unmount_all(root: &Path) -> Result<()> {
    let table = MountTable::read()?;
    let Some(device) = table.device_at(root) else { return Ok(()) };
    let binds = table.0.iter().rev().filter(|(point, other)| *other == device && point != root);
    for point in binds.map(|(point, _)| point.as_path()).chain([root]) {
        // Propagation may have removed it together with an earlier one.
        if MountTable::read()?.device_at(point) != Some(device) {
            continue;
        }
        if let Err(problem) = retry(|| unmount(point, device)) {
            return users::ensure_unused(point, |file| file.device == device).and(Err(problem));
        }
    }
    Ok(())
}

/// The application has stopped by now, so a forgotten shell or a backup must not keep the peer from taking over.
fn unmount(point: &Path, device: u64) -> Result<()> {
    let unmounted = umount2(point, MntFlags::UMOUNT_NOFOLLOW);
    if unmounted == Err(Errno::EBUSY) {
        users::kill_users(device)?;
    }
    unmounted.at(point)
}
