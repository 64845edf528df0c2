//! Lets the scripts of a package write to the sealed directories of a secondary, which they expect to own.
//!
//! Each directory is covered by a file system in memory, which is discarded after the upgrade and before the volume is
//! mounted. Meanwhile a marker exists, and systemd skips the units of the application.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use farm_files::{PUBLIC, PUBLIC_DIRECTORY};
use farm_host::systemd;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::major;

use crate::error::{At, Result};
use crate::mounts::MountTable;
use crate::tool::{command, run};
use crate::{directories, packages, users};

/// The package of MariaDB creates a database of about 150 MiB in an empty directory.
const OPTIONS: &str = "mode=0755,size=256m";
/// dpkg runs its hook before it takes its lock.
const LOCK_DELAY: Duration = Duration::from_secs(5);
const RUNTIME_UNITS: &str = "/run/systemd/system";

/// The temporary directories of one mirror.
#[derive(Clone, Debug)]
pub struct Scratch {
    home: PathBuf,
}

#[expect(clippy::missing_errors_doc, reason = "every call fails if the kernel or systemd refuses")]
impl Scratch {
    /// `home` is that of the mirror's [`Plan`](crate::Plan).
    #[must_use]
    pub fn of(home: &Path) -> Self {
        Self { home: home.to_owned() }
    }

    /// Stores the units of the application for [`open`](Self::open), which runs without the daemon.
    pub fn set_units(&self, units: &[String]) -> Result<()> {
        if !self.home.exists() || self.units() == units {
            return Ok(());
        }
        let path = self.home.join("units");
        farm_files::replace(&path, units.join("\n").as_bytes()).at(&path)
    }

    fn units(&self) -> Vec<String> {
        fs::read_to_string(self.home.join("units")).unwrap_or_default().lines().map(String::from).collect()
    }

    fn marker(&self) -> PathBuf {
        self.home.join("scratch")
    }

    /// Covers the sealed directories. It does nothing while the volume is mounted.
    pub fn open(&self) -> Result<()> {
        // Outside the lock, because a takeover must not wait for systemd.
        if !self.uncovered()?.is_empty() {
            self.guard_units()?;
        }
        let _lock = self.lock()?;
        let uncovered = self.uncovered()?;
        if uncovered.is_empty() && self.covered()?.is_empty() {
            return Ok(());
        }
        let marker = self.marker();
        farm_files::open(&marker, File::options().write(true).truncate(true)).at(&marker)?;
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        for path in uncovered {
            mount(Some("farm-scratch"), &path, Some("tmpfs"), flags, Some(OPTIONS)).at(&path)?;
        }
        Ok(())
    }

    /// Discards the directories once the package manager has ended.
    pub fn close_if_idle(&self, data_dir: &Path) -> Result<()> {
        if !self.marker().exists() {
            return Ok(());
        }
        let _lock = self.lock()?;
        let age = self.marker().metadata().ok().and_then(|marker| marker.modified().ok()?.elapsed().ok());
        if age.is_some_and(|age| age < LOCK_DELAY) || packages::is_upgrading(data_dir) {
            return Ok(());
        }
        self.discard()
    }

    /// Discards the directories now.
    pub(crate) fn close(&self) -> Result<()> {
        let _lock = self.lock()?;
        self.discard()
    }

    fn discard(&self) -> Result<()> {
        if !self.marker().exists() {
            return Ok(());
        }
        for (path, device) in self.covered()? {
            // While this is open, no other file system can get the number of the device.
            let _directory = File::open(&path).at(&path)?;
            umount2(&path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW).at(&path)?;
            // A process that has begun to fill the directory would continue in the volume.
            users::kill_users(device)?;
        }
        fs::remove_file(self.marker()).at(self.marker())
    }

    /// Orders the daemon and the hook of the package manager. Without a home there is nothing to cover.
    fn lock(&self) -> Result<Option<File>> {
        match File::open(&self.home) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            opened => opened.and_then(|home| home.lock().map(|()| Some(home))).at(&self.home),
        }
    }

    fn uncovered(&self) -> Result<Vec<PathBuf>> {
        let mounts = MountTable::read()?;
        if mounts.device_at(&self.home.canonicalize().at(&self.home)?.join("mount")).is_some() {
            return Ok(Vec::new());
        }
        let paths = directories::recorded_in(&self.home)?.into_iter().map(|directory| directory.path);
        let is_sealed = |path: &PathBuf| matches!(directories::is_immutable(path), Ok(true));
        Ok(paths.filter(|path| mounts.device_at(path).is_none() && is_sealed(path)).collect())
    }

    /// Unlike a volume, a file system in memory has the major number 0.
    fn covered(&self) -> Result<Vec<(PathBuf, u64)>> {
        let mounts = MountTable::read()?;
        let covered = directories::recorded_in(&self.home)?.into_iter().filter_map(|directory| {
            let device = mounts.device_at(&directory.path).filter(|device| major(*device) == 0)?;
            Some((directory.path, device))
        });
        Ok(covered.collect())
    }

    /// The drop-ins stay until the next boot. Without the marker they have no effect.
    fn guard_units(&self) -> Result<()> {
        let units = guarded(&self.units());
        if units.is_empty() || !systemd::manages() {
            return Ok(());
        }
        // A condition, because an assertion would fail a package's script that starts the unit.
        let marker = self.marker().display().to_string().replace('%', "%%");
        let text = format!("[Unit]\nConditionPathExists=!{marker}\n");
        let name = format!("farm-{}.conf", self.home.file_name().unwrap_or_default().display());
        for unit in units {
            let directory = Path::new(RUNTIME_UNITS).join(format!("{unit}.d"));
            farm_files::create_directories(&directory, PUBLIC_DIRECTORY).at(&directory)?;
            let path = directory.join(&name);
            farm_files::recreate(&path, PUBLIC)
                .and_then(|mut file| file.write_all(text.as_bytes()))
                .at(&path)?;
        }
        run(command("systemctl").arg("daemon-reload")).map(drop)
    }
}

/// Each unit, and the template with its name: on Debian, `postgresql@.service` runs the server of `postgresql.service`.
fn guarded(units: &[String]) -> Vec<String> {
    let with_template = |unit: String| {
        let template = unit.strip_suffix(".service").filter(|stem| !stem.contains('@'));
        template.map(|stem| format!("{stem}@.service")).into_iter().chain([unit])
    };
    let names = units.iter().filter(|unit| !unit.contains('/')).map(|unit| systemd::full_name(unit));
    names.flat_map(with_template).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_units_of_the_first_version_opens() {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join("units"), "db\ndb@one.service\ndb.socket").unwrap();
        let units = Scratch::of(home.path()).units();
        assert_eq!(guarded(&units), ["db@.service", "db.service", "db@one.service", "db.socket"]);
    }
}
