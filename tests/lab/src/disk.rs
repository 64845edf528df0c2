//! Gives a node a small file system of its own, which a test can fill without affecting the machine.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};

use crate::lab::{Lab, Spec};
use crate::names::Place;
use crate::record::Directory;
use crate::shell;

/// Room for the store, its 64 MiB of ballast and the 64 MiB that it wants free. The image is a sparse file.
const BYTES: u64 = 320 << 20;

impl Lab {
    /// The data directory of a node's daemon.
    ///
    /// # Errors
    /// The directory of the node cannot be made.
    pub fn data(&self, node: Place) -> Result<PathBuf> {
        Ok(self.directory(node)?.join("data"))
    }

    /// Mounts an empty ext4 file system as the data directory of `node`, in place of an earlier one. Its daemon must not run.
    ///
    /// # Errors
    /// There is no free loop device, or `mkfs.ext4` is missing.
    pub fn mount_disk(&self, node: Place) -> Result<()> {
        unmount(&self.spec, node)?;
        // A new file each time, because the kernel may still write to the previous one.
        let image = tempfile::NamedTempFile::new_in(self.directory(node)?)?;
        File::set_len(image.as_file(), BYTES)?;
        shell::run(Command::new("mkfs.ext4").args(["-q", "-m", "0", "-b", "4096"]).arg(image.path()))?;
        let data = self.data(node)?;
        std::fs::create_dir_all(&data)?;
        shell::run(Command::new("mount").args(["-o", "loop,noinit_itable"]).arg(image.path()).arg(data))
            .map(drop)
    }
}

/// Unmounts what [`Lab::mount_disk`] has mounted. The kernel then frees the loop devices and their images.
pub(crate) fn unmount_all(spec: &Spec) -> Result<()> {
    Place::nodes(spec.nodes).try_for_each(|node| unmount(spec, node))
}

fn unmount(spec: &Spec, node: Place) -> Result<()> {
    let data = Directory::of(&spec.name).path().join(node.to_string()).join("data");
    match umount2(&data, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(error) => Err(error).with_context(|| format!("unmounting {}", data.display())),
    }
}
