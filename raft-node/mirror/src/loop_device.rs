//! Makes a block device of the image.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::{At, Result};
use crate::tool::{command, run};

/// The loop device of an image. It stays attached when this is dropped.
pub(crate) struct LoopDevice {
    name: String,
}

impl LoopDevice {
    /// Finds the writable loop device of `image`, which is a canonical path.
    pub fn find(image: &Path) -> Result<Option<Self>> {
        let entries = fs::read_dir("/sys/block").at("/sys/block")?.flatten();
        let mut devices =
            entries.map(|entry| Self { name: entry.file_name().to_string_lossy().into_owned() });
        Ok(devices.find(|device| {
            device.read("loop/backing_file").is_ok_and(|file| Path::new(&file) == image)
                && device.read("ro").is_ok_and(|read_only| read_only == "0")
        }))
    }

    /// Finds or creates the loop device of `image`.
    pub fn attach(image: &Path) -> Result<Self> {
        let device = match Self::find(image)? {
            Some(device) => device,
            // Direct I/O avoids a second page cache, but not every file system has it.
            None => {
                Self::create(image, "--direct-io=on").or_else(|_| Self::create(image, "--direct-io=off"))?
            }
        };
        // A discard, for example by the weekly fstrim, would give the reserved space back to the system disk.
        device.limit_discards("0")?;
        Ok(device)
    }

    fn create(image: &Path, cache: &str) -> Result<Self> {
        // Both servers need the same sector size, whatever their disks have.
        let path = run(command("losetup")
            .args(["--find", "--show", "--nooverlap", "--sector-size=512", cache])
            .arg(image))?;
        Ok(Self { name: path.trim().trim_start_matches("/dev/").to_owned() })
    }

    pub fn path(&self) -> PathBuf {
        Path::new("/dev").join(&self.name)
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
