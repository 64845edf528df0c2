//! What the engine needs from the machine.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::sync::Mutex;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use farm_core::{Problem, fact};

use super::superblock::LABEL;
use crate::error::{At, Result};
use crate::preflight::load_module;
use crate::tool;

/// Longer than every timeout of the link.
const BUSY_LIMIT: Duration = Duration::from_secs(30);
const BUSY_INTERVAL: Duration = Duration::from_millis(10);

/// Loads the drivers, and prepares udev. This must precede the first loop device.
pub(crate) fn check() -> Result<()> {
    ["raid1", "nbd"].into_iter().try_for_each(load_driver)?;
    if Path::new("/run/udev/control").exists() { hide_legs_from_mdadm() } else { Ok(()) }
}

/// Every supported distribution has both drivers in the package of its kernel.
fn load_driver(driver: &str) -> Result<()> {
    load_module(driver).map_err(|cause| {
        let fact = fact!(
            "md_driver_missing",
            "the kernel cannot load the driver {driver}; install the standard kernel of the distribution with all its modules, and reboot ({cause})",
            driver,
            cause = cause.observed()
        );
        Problem::new("mirror_no_engine", fact, format!("modprobe {driver}"))
    })
}

/// The udev rules of mdadm would start an array from every leg, also on the secondary. This rule runs just before them.
fn hide_legs_from_mdadm() -> Result<()> {
    static INSTALLING: Mutex<()> = Mutex::new(());
    let directory = Path::new("/run/udev/rules.d");
    let file = directory.join("63-farm-mirror.rules");
    let rule = format!(
        "ENV{{ID_FS_TYPE}}==\"linux_raid_member\", ENV{{ID_FS_LABEL}}==\"{LABEL}\", ENV{{ID_FS_TYPE}}=\"farm_member\"\n"
    );
    let _installing = crate::lock(&INSTALLING);
    if fs::read_to_string(&file).is_ok_and(|installed| installed == rule) {
        return Ok(());
    }
    farm_files::create_directories(directory, farm_files::PUBLIC_DIRECTORY).at(directory)?;
    farm_files::recreate(&file, farm_files::PUBLIC)
        .and_then(|mut new| new.write_all(rule.as_bytes()))
        .at(&file)?;
    tool::run(tool::command("udevadm").args(["control", "--reload"])).map(drop)
}

/// Starts a thread on which writes to a mirror wait. When it or one of its own threads needs memory, the kernel must not wait
/// for those writes, or for those of another mirror whose server waits in the same way.
pub(super) fn spawn_io_thread(name: &str, job: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.into()).spawn(|| {
        if let Err(error) = rustix::process::configure_io_flusher_behavior(true) {
            tracing::warn!(%error, "farmd lacks CAP_SYS_RESOURCE, so the replication may hang when memory is short");
        }
        job();
    })
}

pub(super) fn write_attribute(path: &Path, value: &str) -> io::Result<()> {
    let written =
        File::options().write(true).open(path).and_then(|mut file| file.write_all(value.as_bytes()));
    written.map_err(|error| io::Error::new(error.kind(), format!("{}={value}: {error}", path.display())))
}

/// Repeats a step that md's thread or a probe of udev holds up. The kernel has no event for the end of either.
pub(super) fn while_busy(mut step: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    let deadline = Instant::now() + BUSY_LIMIT;
    loop {
        match step() {
            Err(error) if error.kind() == ErrorKind::ResourceBusy && Instant::now() < deadline => {
                thread::sleep(BUSY_INTERVAL)
            }
            result => return result,
        }
    }
}
