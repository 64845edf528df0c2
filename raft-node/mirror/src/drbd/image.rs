//! Makes each write durable before DRBD confirms it, with the attribute `S` of the image (ADR 33).
//!
//! DRBD mishandles a flush without data, such as that of `fdatasync` after an overwrite:
//!
//! * It completes the flush before its peer has flushed. So a secondary must keep nothing in a cache.
//! * DRBD 8.4 never completes it if the local disk does so during a freeze. So the primary's file system must send none.

use std::fs::File;
use std::io;
use std::path::Path;

use farm_core::{Problem, fact};
use farm_files::quoted;
use nix::errno::Errno;
use rustix::fs::{IFlags, Mode, OFlags, ioctl_getflags, ioctl_setflags};

use crate::error::{At, Result};
use crate::tool::{command, run};

/// Makes the loop device `backing` use the page cache, if its direct writes would ignore the attribute.
pub(super) fn avoid_unsafe_direct_io(backing: &Path) -> Result<()> {
    if direct_io_is_synchronous(&super::kernel::release()) {
        return Ok(());
    }
    run(command("losetup").arg("--direct-io=off").arg(backing)).map(drop)
}

/// Since Linux 6.0 (91b94c5d6ae5). The version decides, because the kernel does not report whether a write was flushed.
fn direct_io_is_synchronous(release: &str) -> bool {
    release.split('.').next().and_then(|major| major.parse::<u32>().ok()).is_some_and(|major| major >= 6)
}

/// Flushes `image`, and makes each later write wait for the disk. This also affects a loop device that has it open.
pub(super) fn make_synchronous(image: &Path) -> Result<()> {
    let file = File::open(image).at(image)?;
    require_attribute(&file, image)?;
    file.sync_all().at(image)
}

pub(super) fn is_synchronous(image: &Path) -> bool {
    File::open(image).is_ok_and(|file| ioctl_getflags(file).is_ok_and(|flags| flags.contains(IFlags::SYNC)))
}

/// Lets the disk cache writes again, for a copy into the volume. A failure costs only speed, so it must not stop a failover.
pub(super) fn allow_caching(image: &Path) {
    if let Err(error) = File::open(image).and_then(|file| set_attribute(&file, false)) {
        tracing::warn!(%error, image = %image.display(), "writes to the image remain synchronous");
    }
}

/// Checks that an image in `home`, which need not exist yet, can be made synchronous.
pub(crate) fn check_file_system(home: &Path) -> Result<()> {
    let directory = home.ancestors().find(|path| path.exists()).unwrap_or(home);
    let nameless = rustix::fs::open(directory, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR);
    match nameless.map_err(io::Error::from) {
        Err(error) if is_unsupported(&error) => Err(unsupported(directory)),
        nameless => require_attribute(&nameless.at(directory)?.into(), directory),
    }
}

fn require_attribute(file: &File, path: &Path) -> Result<()> {
    match set_attribute(file, true) {
        Err(error) if is_unsupported(&error) => Err(unsupported(path)),
        result => result.at(path),
    }
}

fn set_attribute(file: &File, synchronous: bool) -> io::Result<()> {
    let flags = ioctl_getflags(file)?;
    if flags.contains(IFlags::SYNC) != synchronous {
        ioctl_setflags(file, flags ^ IFlags::SYNC)?;
    }
    // A file system may ignore an attribute that it does not know.
    let is_set = ioctl_getflags(file)?.contains(IFlags::SYNC);
    if is_set == synchronous { Ok(()) } else { Err(Errno::EOPNOTSUPP.into()) }
}

fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::EOPNOTSUPP | Errno::ENOTTY))
}

fn unsupported(path: &Path) -> Problem {
    let fact = fact!(
        "drbd_no_synchronous_writes",
        "the file system of {path} lacks the attribute for synchronous writes (chattr +S), so DRBD could lose writes in a power cut; move data_dir to ext4 or XFS, or set engine = \"md\" in module.toml",
        path = path.display()
    );
    Problem::new("mirror_no_engine", fact, format!("findmnt --target {}", quoted(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_io_is_trusted_from_linux_6_on() {
        assert_eq!(
            ["5.15.0-91-generic", "5.14.0-503.el9.x86_64", ""].map(direct_io_is_synchronous),
            [false; 3]
        );
        assert_eq!(["6.0.0", "6.1.0-40-amd64", "10.2"].map(direct_io_is_synchronous), [true; 3]);
    }
}
