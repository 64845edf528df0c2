//! Farm as an administrator installs it: on Debian with systemd.

mod ansible;
mod clients;
mod packages;
mod readme;
mod setup;
mod shutdown;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::Result;
use farm_lab::machine::Container;
use farm_lab::{Lab, Place, shell};
use farm_tests::builds;

/// Each test needs all processors.
fn take_turn() -> MutexGuard<'static, ()> {
    static HOST: Mutex<()> = Mutex::new(());
    HOST.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a script in the checkout, and returns its output.
fn in_checkout(script: &str) -> Result<String> {
    let checkout = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    Ok(shell::run(Command::new("bash").args(["-ec", script]).current_dir(checkout))?.trim().to_owned())
}

/// A new server with Debian 12. `prepare` gets its root directory before the first boot.
fn fresh_server(lab: &Lab, number: u8, prepare: fn(&Path) -> Result<()>) -> Result<Container> {
    let debian = PathBuf::from(in_checkout("scripts/debian.sh bookworm")?);
    Container::boot(lab, Place::Node(number), &debian, prepare)
}

/// The package that `FARM_PACKAGE` names. Without that, a new one in `directory`, with the optimised programs.
fn debian_package(directory: &Path) -> Result<PathBuf> {
    if std::env::var_os("FARM_PACKAGE").is_some() {
        return in_checkout(r#"realpath -e "$FARM_PACKAGE""#).map(PathBuf::from);
    }
    builds::package(&builds::optimised()?.join("farmd"), directory)
}
