//! Asks the package manager of this machine, dpkg or RPM, about the application of a mirror.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use farm_host::systemd::full_name;
use rustix::process::{Flock, FlockType, fcntl_getlk};

use crate::error::{At, Result};
use crate::tool::{self, command};

/// apt holds the first one for its whole run, also between its calls of dpkg.
const DPKG_LOCKS: [&str; 2] = ["/var/lib/dpkg/lock-frontend", "/var/lib/dpkg/lock"];
const RPM_LOCK: &str = "/var/lib/rpm/.rpm.lock";
const DATABASES: [&str; 2] = ["/var/lib/dpkg/status", "/var/lib/rpm/rpmdb.sqlite"];
/// The states from the first maintainer script of an upgrade to the end of its last one (dpkg(1)).
const IN_TRANSIT: [&str; 3] = ["half-installed", "unpacked", "half-configured"];

fn own_lock(data_dir: &Path) -> PathBuf {
    data_dir.join("packages.lock")
}

/// Makes [`is_upgrading`] true until the file is closed.
///
/// # Errors
/// Those of the file system.
pub fn lock(data_dir: &Path) -> Result<File> {
    let path = own_lock(data_dir);
    let file = farm_files::open(&path, File::options().write(true)).at(&path)?;
    file.lock().at(&path)?;
    Ok(file)
}

/// Whether a package manager runs. The kernel releases its lock, so this also ends if it crashes.
#[must_use]
pub fn is_upgrading(data_dir: &Path) -> bool {
    DPKG_LOCKS.into_iter().any(is_locked) || is_other_upgrading(data_dir)
}

fn is_other_upgrading(data_dir: &Path) -> bool {
    is_locked(RPM_LOCK) || File::open(own_lock(data_dir)).is_ok_and(|file| file.try_lock_shared().is_err())
}

/// Only asks, because a package manager fails if it finds its lock taken.
fn is_locked(path: &str) -> bool {
    let wanted = Flock::from(FlockType::ReadLock);
    File::open(path).is_ok_and(|file| matches!(fcntl_getlk(&file, &wanted), Ok(Some(_))))
}

/// When the list of installed packages was last written.
#[must_use]
pub fn changed_at() -> Option<SystemTime> {
    DATABASES.into_iter().filter_map(|path| Path::new(path).metadata().ok()?.modified().ok()).max()
}

/// The packages of an application: those that have its systemd units and, as `postgresql-15` for `postgresql.service`, those
/// with the name of a unit and a version.
#[derive(Clone, Debug)]
pub struct Packages {
    /// Names and patterns for `dpkg-query`.
    names: Vec<String>,
    unit_files: Vec<String>,
}

impl Packages {
    /// Searches the lists of files of all packages, which can take a second.
    #[must_use]
    pub fn of(units: &[String]) -> Self {
        let unit_files: Vec<String> = units.iter().map(|unit| unit_file(unit)).collect();
        let mut names = Vec::new();
        for file in &unit_files {
            let found = output(command("dpkg-query").arg("--search").arg(format!("*/systemd/system/{file}")));
            names.extend(names_for(file, &found));
        }
        Self { names, unit_files }
    }

    /// Each installed one as `NAME VERSION`, sorted.
    #[must_use]
    pub fn versions(&self) -> Vec<String> {
        let mut listed = if self.names.is_empty() { String::new() } else { self.dpkg_states() };
        if tool::find("dpkg-query").is_none() && !self.unit_files.is_empty() {
            let files = self.unit_files.iter().map(|file| format!("/usr/lib/systemd/system/{file}"));
            listed = output(command("rpm").args(["-qf", "--qf", "installed %{NAME} %{EVR}\\n"]).args(files));
        }
        installed(&listed)
    }

    /// Whether the application must not be started yet. If its packages are not known, any package counts.
    #[must_use]
    pub fn are_in_transit(&self, data_dir: &Path) -> bool {
        is_other_upgrading(data_dir) || (is_upgrading(data_dir) && in_transit(&self.dpkg_states()))
    }

    fn dpkg_states(&self) -> String {
        let format = "--showformat=${db:Status-Status} ${Package} ${Version}\\n";
        output(command("dpkg-query").args(["--show", format]).args(&self.names))
    }
}

/// Ignores the exit code, because both tools fail if one of several names is unknown.
fn output(command: &mut Command) -> String {
    command.output().map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

/// The file of an instance is that of its template.
fn unit_file(unit: &str) -> String {
    let unit = full_name(unit);
    match (unit.split_once('@'), unit.rsplit_once('.')) {
        (Some((template, _)), Some((_, kind))) => format!("{template}@.{kind}"),
        _ => unit.clone(),
    }
}

/// `found` has lines like `PACKAGE, PACKAGE: PATH`, and sentences about diversions.
fn names_for(unit_file: &str, found: &str) -> Vec<String> {
    let owners =
        found.lines().filter_map(|line| line.split_once(": ")).flat_map(|(names, _)| names.split(", "));
    let mut names: Vec<String> = owners.filter(|name| !name.contains(' ')).map(String::from).collect();
    if !names.is_empty() {
        names.extend(unit_file.split(['@', '.']).next().map(|stem| format!("{stem}-[0-9]*")));
    }
    names
}

fn states(listed: &str) -> impl Iterator<Item = (&str, &str)> {
    listed.lines().filter_map(|line| line.split_once(' '))
}

fn installed(listed: &str) -> Vec<String> {
    let present = states(listed).filter(|(state, _)| *state == "installed" || state.starts_with("triggers-"));
    let mut packages: Vec<String> = present.map(|(_, package)| package.to_owned()).collect();
    packages.sort();
    packages.dedup();
    packages
}

/// `dpkg-query` prints nothing if dpkg replaces its database at that moment.
fn in_transit(listed: &str) -> bool {
    listed.is_empty() || states(listed).any(|(state, _)| IN_TRANSIT.contains(&state))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_leads_to_its_package_and_to_the_versioned_ones() {
        let file = unit_file("postgresql@15-main");
        assert_eq!(file, "postgresql@.service");
        let found =
            "diversion by other from: /lib/x\npostgresql-common: /lib/systemd/system/postgresql@.service\n";
        assert_eq!(names_for(&file, found), ["postgresql-common", "postgresql-[0-9]*"]);
        assert!(names_for("shop.service", "").is_empty());
    }

    #[test]
    fn only_a_package_between_its_scripts_is_in_transit() {
        let done = "triggers-pending postgresql-common 248\nconfig-files postgresql-13 13.9\n\
                    not-installed postgresql-9.1 \ninstalled postgresql-15 15.8\n";
        assert_eq!(installed(done), ["postgresql-15 15.8", "postgresql-common 248"]);
        assert!(!in_transit(done) && in_transit(&done.replace("\ninstalled", "\nunpacked")));
    }

    #[test]
    fn the_packages_are_in_transit_while_a_command_holds_the_lock() {
        let data_dir = tempfile::tempdir().unwrap();
        let _held = lock(data_dir.path()).unwrap();
        assert!(is_upgrading(data_dir.path()) && Packages::of(&[]).are_in_transit(data_dir.path()));
        assert!(!is_other_upgrading(&data_dir.path().join("elsewhere")));
    }
}
