//! The kernel module: whether it exists, its version, and what all of its resources share.

use std::fs;
use std::path::Path;

use farm_core::{Problem, fact};

use crate::error::{At, Result, failed};
use crate::preflight::{has_apt, load_module, require_tool};

pub(super) const PROC: &str = "/proc/drbd";

/// The minor of slot 0. People count from 0, and LINSTOR counts from 1000.
pub(super) const FIRST_MINOR: u32 = 7700;

const HELPER_PARAMETER: &str = "/sys/module/drbd/parameters/usermode_helper";

/// Exit code 0 permits a resynchronization, and leaves a frozen primary frozen.
const NO_HELPER: &str = "/bin/true";

/// The two interfaces of DRBD, each with its own format of the metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Version {
    V8,
    V9,
}

impl Version {
    pub fn loaded() -> Result<Self> {
        Self::parse(&fs::read_to_string(PROC).at(PROC)?)
    }

    fn parse(proc: &str) -> Result<Self> {
        let version = proc.split_whitespace().nth(1).unwrap_or_default();
        let numbers: Vec<u32> = version.split(['.', '-']).map_while(|number| number.parse().ok()).collect();
        match numbers[..] {
            [8, 4, ..] => Ok(Self::V8),
            // Earlier releases can complete requests too early after a freeze.
            [9, minor, patch, ..] if (minor, patch) >= (1, 7) => Ok(Self::V9),
            _ => {
                let fact = fact!(
                    "drbd_unsupported",
                    "DRBD {version} is not supported; install 8.4, or 9.1.7 or later",
                    version
                );
                Err(Problem::new("mirror_no_engine", fact, "modinfo drbd"))
            }
        }
    }
}

/// As `uname -r` prints it; empty if it is unknown.
pub(super) fn release() -> String {
    fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned()
}

/// Loads the module, and checks that Farm can use it.
pub(crate) fn check() -> Result<()> {
    if let Err(cause) = load_module("drbd") {
        let (system, release) = (fs::read_to_string("/etc/os-release").unwrap_or_default(), release());
        let (installer, package) = module_package(&system, &release);
        let fact = fact!(
            "drbd_missing",
            "the kernel {release} cannot load DRBD; install the package {package}, or set engine = \"md\" in module.toml ({cause})",
            release,
            package,
            cause = cause.observed()
        );
        return Err(Problem::new("mirror_no_engine", fact, format!("{installer} install {package}")));
    }
    let package = if has_apt() { "drbd-utils" } else { "drbd9x-utils" };
    require_tool("drbdsetup", package)?;
    require_tool("drbdmeta", package)?;
    Version::loaded()?;
    if is_helper_disabled()? { Ok(()) } else { ensure_no_other_users() }
}

/// The package manager, and the package that has the module for the kernel `release`.
fn module_package(os_release: &str, release: &str) -> (&'static str, String) {
    let is = |name| os_release.lines().any(|line| line.starts_with("ID") && line.contains(name));
    if is("ubuntu") {
        ("apt", format!("linux-modules-extra-{release}"))
    } else if is("debian") {
        ("apt", format!("linux-image-{}", if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }))
    } else {
        ("dnf install elrepo-release && dnf", "kmod-drbd9x".into())
    }
}

/// Replaces `drbdadm` as the helper, because it fails for a resource without a configuration file.
pub(super) fn disable_helper() -> Result<()> {
    if is_helper_disabled()? {
        return Ok(());
    }
    ensure_no_other_users()?;
    fs::write(HELPER_PARAMETER, NO_HELPER).at(HELPER_PARAMETER)
}

fn is_helper_disabled() -> Result<bool> {
    Ok(fs::read_to_string(HELPER_PARAMETER).at(HELPER_PARAMETER)?.trim() == NO_HELPER)
}

/// All resources share one helper, and those of other software may depend on it.
fn ensure_no_other_users() -> Result<()> {
    let devices = fs::read_dir("/sys/block").at("/sys/block")?.flatten();
    let mut minors =
        devices.filter_map(|device| device.file_name().to_str()?.strip_prefix("drbd")?.parse::<u32>().ok());
    let Some(minor) = minors.find(|minor| *minor < FIRST_MINOR) else { return Ok(()) };
    let fact = fact!(
        "drbd_shared",
        "other software uses /dev/drbd{minor}, and Farm would disable its handlers; stop that resource, or set engine = \"md\" in module.toml",
        minor
    );
    Err(Problem::new("mirror_no_engine", fact, "drbdsetup status"))
}

/// Refuses a device that replicates something other than `backing`.
pub(super) fn ensure_minor_is_ours(minor: u32, backing: &Path) -> Result<()> {
    let mut disks = fs::read_dir(format!("/sys/block/drbd{minor}/slaves")).into_iter().flatten().flatten();
    if disks.all(|disk| backing.ends_with(disk.file_name())) {
        return Ok(());
    }
    Err(failed(fact!("drbd_minor_taken", "/dev/drbd{minor} is in use for another volume", minor)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_that_freeze_reliably_are_accepted() {
        let parse = |version| Version::parse(&format!("version: {version} (api:2/proto:86-121)\n")).ok();
        assert_eq!(parse("8.4.11"), Some(Version::V8));
        assert_eq!(["9.1.7", "9.2.0-rc.8", "9.3.3"].map(parse), [Some(Version::V9); 3]);
        assert_eq!(["8.3.16", "9.0.32-1", "9.1.6", ""].map(parse), [None; 4]);
    }

    #[test]
    fn the_package_suits_the_distribution() {
        let package = |os_release| module_package(os_release, "6.8.0-45-generic").1;
        assert_eq!(package("ID=ubuntu\nID_LIKE=debian\n"), "linux-modules-extra-6.8.0-45-generic");
        assert!(package("ID=debian\n").starts_with("linux-image-a"));
        assert_eq!(package("ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\n"), "kmod-drbd9x");
    }
}
