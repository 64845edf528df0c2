//! Makes a block device of the image.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::libc::O_DIRECT;

use crate::error::{At, Result};
use crate::tool::{command, run};

/// The loop device of an image. It stays attached when this is dropped.
pub(crate) struct LoopDevice {
    name: String,
    is_new: bool,
}

impl LoopDevice {
    /// Finds the writable loop device of `image`, which is a canonical path.
    pub fn find(image: &Path) -> Result<Option<Self>> {
        let entries = fs::read_dir("/sys/block").at("/sys/block")?.flatten();
        let mut devices = entries
            .map(|entry| Self { name: entry.file_name().to_string_lossy().into_owned(), is_new: false });
        Ok(devices.find(|device| {
            device.read("loop/backing_file").is_ok_and(|file| Path::new(&file) == image)
                && device.read("ro").is_ok_and(|read_only| read_only == "0")
        }))
    }

    /// Finds or creates the loop device of `image`.
    pub fn attach(image: &Path) -> Result<Self> {
        let device = Self::find(image)?.map_or_else(|| Self::create(image), Ok)?;
        // A discard, for example by the weekly fstrim, would give the reserved space back to the system disk.
        device.limit_discards("0")?;
        Ok(device)
    }

    fn create(image: &Path) -> Result<Self> {
        // Both servers need the same sector size, whatever their disks have.
        let path = run(command("losetup")
            .args(["--find", "--show", "--nooverlap", "--sector-size=512"])
            .arg(image))?;
        let device = Self { name: path.trim().trim_start_matches("/dev/").to_owned(), is_new: true };
        // Direct I/O avoids a second page cache. It is a step of its own, because only then does the kernel refuse it on a
        // disk with larger sectors, instead of creating a device that rejects single sectors.
        if let Err(problem) = run(command("losetup").arg("--direct-io=on").arg(device.path())) {
            tracing::info!(%problem, image = %image.display(), "using the page cache for the image");
        }
        Ok(device)
    }

    /// Whether an earlier daemon has created it, and did not get direct I/O.
    pub fn is_inherited_with_cache(&self) -> bool {
        !self.is_new && self.read("loop/dio").is_ok_and(|direct| direct == "0")
    }

    /// Whether it reads its last 4 KiB, but not its last sector. A block that was never written can always be read.
    pub fn rejects_sectors(&self) -> bool {
        #[repr(align(4096))]
        struct Block([u8; 4096]);
        let reads = |length: u16| {
            let mut device = File::options().read(true).custom_flags(O_DIRECT).open(self.path())?;
            device.seek(SeekFrom::End(-i64::from(length)))?;
            device.read_exact(&mut Block([0; 4096]).0[..length.into()])
        };
        reads(512).is_err() && reads(4096).is_ok()
    }

    pub fn path(&self) -> PathBuf {
        Path::new("/dev").join(&self.name)
    }

    /// Adopts the new length of the image.
    pub fn set_capacity(&self) -> Result<()> {
        run(command("losetup").arg("--set-capacity").arg(self.path())).map(drop)
    }

    pub fn detach(&self) -> Result<()> {
        // Newer kernels keep the limit for the next user of the device. Older ones reset it, and may refuse this value.
        let _ = self.read("queue/discard_max_hw_bytes").and_then(|limit| self.limit_discards(&limit));
        run(command("losetup").arg("--detach").arg(self.path())).map(drop)
    }

    fn limit_discards(&self, bytes: &str) -> Result<()> {
        const LIMIT: &str = "queue/discard_max_bytes";
        if self.read(LIMIT)? == bytes {
            return Ok(());
        }
        fs::write(self.attribute(LIMIT), bytes).at(self.attribute(LIMIT))
    }

    fn read(&self, attribute: &str) -> Result<String> {
        let path = self.attribute(attribute);
        Ok(fs::read_to_string(&path).at(&path)?.trim_end().to_owned())
    }

    fn attribute(&self, name: &str) -> PathBuf {
        Path::new("/sys/block").join(&self.name).join(name)
    }
}
