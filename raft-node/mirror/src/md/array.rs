//! The array of the primary, driven through sysfs (`Documentation/admin-guide/md.rst` in the kernel). The attributes that are
//! read here never block. Writing one blocks while the array is frozen.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use super::bitmap::Bitmap;
use super::leg::Leg;
use super::remote::Remote;
use super::superblock::SECTOR;
use super::system::{while_busy, write_attribute};
use crate::error::{At, Result};
use crate::{Progress, tool};

/// In KiB/s. md yields to the application only above this rate. Its default of 1000 would leave a busy primary without a
/// secondary for hours.
const SLOWEST_RESYNC: &str = "4096";
/// Ample time for a thread to start and to queue for md's lock.
const QUEUE_TIME: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(super) struct Array {
    name: String,
    /// The kernel's name for the loop device.
    local: String,
    remote: Remote,
}

impl Array {
    pub fn new(slot: u16, backing: &Path) -> Self {
        let local = backing.file_name().unwrap_or_default().display().to_string();
        Self { name: format!("md_farm{slot}"), local, remote: Remote::new(slot) }
    }

    pub fn device(&self) -> PathBuf {
        Path::new("/dev").join(&self.name)
    }

    pub fn remote(&self) -> Remote {
        self.remote
    }

    pub fn is_running(&self) -> bool {
        !matches!(self.get("array_state").as_str(), "" | "clear" | "inactive")
    }

    /// Starts with the local leg alone.
    pub fn start(&self) -> io::Result<()> {
        self.stop()?;
        // The kernel deletes a stopped array in the background.
        while_busy(|| {
            let created = write_attribute(Path::new("/sys/module/md_mod/parameters/new_array"), &self.name);
            unless(ErrorKind::AlreadyExists, created)?;
            self.set("metadata_version", "1.0")
                .map_err(|error| io::Error::new(ErrorKind::ResourceBusy, error))
        })?;
        while_busy(|| self.set("new_dev", &device_number(&self.local)?))?;
        self.set("fail_last_dev", "0")?;
        self.set("array_state", "active")?;
        self.tune()
    }

    /// The last part of a start, which may be repeated.
    pub fn tune(&self) -> io::Result<()> {
        self.make_writable()?;
        // Otherwise each write after 200 ms of rest would first update both superblocks. The bitmap has the same information.
        self.set("safe_mode_delay", "0")?;
        // A page that changed while it was written would differ between the legs.
        self.set("../queue/stable_writes", "1")
    }

    pub fn stop(&self) -> io::Result<()> {
        self.make_writable()?;
        while_busy(|| match self.get("array_state").as_str() {
            "" | "clear" => Ok(()),
            _ => self.set("array_state", "clear"),
        })
    }

    /// With Debian's package of mdadm, an array is read-only until its first write. Linux 6.12 would stop such an array
    /// while udev reads from it, and then panic.
    fn make_writable(&self) -> io::Result<()> {
        if self.get("array_state") == "read-auto" { self.set("array_state", "active") } else { Ok(()) }
    }

    /// Fails if the array is mounted, in any namespace.
    pub fn ensure_unused(&self) -> io::Result<()> {
        File::options().read(true).custom_flags(nix::libc::O_EXCL).open(self.device()).map(drop)
    }

    /// Adds the connected NBD device, and starts to copy the chunks that either leg has marked. Returns those.
    pub fn add_remote(&self, local: &Leg, marked_by_peer: &Bitmap) -> io::Result<Bitmap> {
        let name = self.remote.name();
        self.set("sync_speed_min", SLOWEST_RESYNC)?;
        self.set("sync_action", "frozen")?;
        // First, because md overwrites the peer's bitmap once the leg has a slot.
        self.mark(marked_by_peer)?;
        self.set_by_child("new_dev", &device_number(&name)?)?;
        self.set_by_child(&state(&name), "writemostly")?;
        // A leg that is `insync` when it gets its slot is recovered from the bitmap instead of completely.
        self.set_by_child(&state(&name), "insync")?;
        self.set_by_child(&format!("dev-{name}/slot"), "1")?;
        // Again for the peer's bitmap, so that it keeps each bit until the peer has flushed the chunk.
        let marked = local.bitmap()?;
        self.mark(&marked)?;
        // Marking has also scheduled a second pass.
        self.set_by_child("resync_start", "none")?;
        self.set_by_child("sync_action", "idle")?;
        Ok(marked)
    }

    fn mark(&self, bitmap: &Bitmap) -> io::Result<()> {
        bitmap.range_lists().iter().try_for_each(|list| self.set_by_child("bitmap_set_bits", list))
    }

    /// Removes the NBD device, which must be disconnected.
    pub fn remove_remote(&self) -> io::Result<()> {
        let name = self.remote.name();
        if self.path(&state(&name)).exists() {
            if !self.is_local_healthy() {
                self.set("fail_last_dev", "1")?;
            }
            while_busy(|| {
                // After an interrupted `add_remote`, md would take a leg without a slot for the last one, and break the array.
                if self.get(&format!("dev-{name}/slot")) != "none" {
                    self.fail(&name)?;
                }
                self.set(&state(&name), "remove")
            })?;
        }
        while_busy(|| if self.remote.exists() { Err(ErrorKind::ResourceBusy.into()) } else { Ok(()) })
    }

    /// Fails the local leg. A frozen array may hold md's lock, so the request queues for it before `unfreeze` is called.
    pub fn fail_local(&self, unfreeze: impl FnOnce() -> Result<()>) -> Result<()> {
        self.set("fail_last_dev", "1").at(self.device())?;
        let (array, (sender, receiver)) = (self.clone(), mpsc::channel());
        thread::spawn(move || sender.send(array.fail(&array.local)));
        let early = receiver.recv_timeout(QUEUE_TIME);
        unfreeze()?;
        early.or_else(|_| receiver.recv()).map_err(io::Error::other).flatten().at(self.device())
    }

    /// md reports `EBUSY` when it has failed the last leg.
    fn fail(&self, leg: &str) -> io::Result<()> {
        unless(ErrorKind::ResourceBusy, self.set(&state(leg), "faulty"))
    }

    pub fn is_local_healthy(&self) -> bool {
        self.has_flag(&self.local, "in_sync")
            && !self.has_flag(&self.local, "write_error")
            && self.get("array_state") != "broken"
    }

    /// Whether `add_remote` has completed.
    pub fn has_remote(&self) -> bool {
        self.get(&format!("dev-{}/slot", self.remote.name())) == "1" && self.get("sync_action") != "frozen"
    }

    pub fn has_remote_failed(&self) -> bool {
        self.has_flag(&self.remote.name(), "faulty")
    }

    /// Not by the leg's flag `in_sync`, because `add_remote` sets that for a moment.
    pub fn is_remote_in_sync(&self) -> bool {
        self.get("degraded") == "0"
    }

    /// How many bytes a running resynchronization or verification has passed.
    pub fn position(&self) -> Option<u64> {
        self.number("sync_completed").map(|sectors| sectors * SECTOR)
    }

    /// Differences are repaired at once from the local leg, because md does not say where they are.
    pub fn verify(&self, size: u64) -> io::Result<()> {
        while_busy(|| {
            // Otherwise md would continue where an interrupted run has ended.
            self.set("sync_min", "0")?;
            self.set("sync_max", &(size / SECTOR).to_string())?;
            self.set("sync_action", "repair")
        })
    }

    /// md removes the limit that `verify` has set only if it was not interrupted.
    pub fn has_verified_everything(&self) -> bool {
        self.get("last_sync_action") == "repair" && self.get("sync_max") == "max"
    }

    pub fn is_verifying(&self) -> bool {
        self.get("sync_action") == "repair"
    }

    pub fn verification(&self, total: u64) -> Option<Progress> {
        self.is_verifying().then(|| Progress {
            total,
            left: total.saturating_sub(self.position().unwrap_or(0)),
            bytes_per_second: self.number("sync_speed").unwrap_or(0) * 1024,
        })
    }

    /// What the last verification has found, unless a resynchronization has followed.
    pub fn mismatched_bytes(&self) -> u64 {
        let sectors = self.number("mismatch_cnt").filter(|_| self.get("last_sync_action") == "repair");
        sectors.unwrap_or(0) * SECTOR
    }

    fn has_flag(&self, leg: &str, flag: &str) -> bool {
        self.get(&state(leg)).split(',').any(|set| set == flag)
    }

    fn number(&self, attribute: &str) -> Option<u64> {
        self.get(attribute).split(' ').next()?.parse().ok()
    }

    /// Empty if the array or the leg does not exist.
    fn get(&self, attribute: &str) -> String {
        fs::read_to_string(self.path(attribute)).unwrap_or_default().trim_end().to_owned()
    }

    fn set(&self, attribute: &str, value: &str) -> io::Result<()> {
        write_attribute(&self.path(attribute), value)
    }

    /// For writes that wait for the peer. Such a wait cannot be interrupted, and would keep the daemon from exiting.
    fn set_by_child(&self, attribute: &str, value: &str) -> io::Result<()> {
        let mut shell = tool::command("sh");
        shell.args(["-c", r#"echo "$1" >"$2""#, attribute, value]).arg(self.path(attribute));
        tool::run(&mut shell).map(drop).map_err(io::Error::other)
    }

    fn path(&self, attribute: &str) -> PathBuf {
        ["/sys/block", &self.name, "md", attribute].iter().collect()
    }
}

fn state(leg: &str) -> String {
    format!("dev-{leg}/state")
}

fn device_number(name: &str) -> io::Result<String> {
    Ok(fs::read_to_string(format!("/sys/block/{name}/dev"))?.trim_end().to_owned())
}

fn unless(harmless: ErrorKind, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == harmless { Ok(()) } else { Err(error) })
}
