//! Opens the store while the daemon is stopped, and suggests a fix if that fails.

use std::path::Path;
use std::sync::Arc;

use farm_core::{Fact, Problem};
use farm_store::{OpenError, OpenOptions, Store};

use crate::config::Config;

/// The store of the node that `config` configures.
///
/// # Errors
/// `nothing_to_recover`, or why it does not open.
pub fn open(config: &Config) -> Result<Store, Problem> {
    let dir = config.store_dir();
    if !dir.exists() {
        let fact = format!("{} does not exist: there is nothing to recover", dir.display());
        return Err(Problem::new("nothing_to_recover", fact.into(), "farmctl node join PEER"));
    }
    let opened = Store::open(&dir, &options()).map(|(store, _)| store);
    opened.map_err(|e| Problem::new(e.code(), Fact::foreign(&e), store_cure(&e, &dir)))
}

/// Options for a store that no other process uses.
#[must_use]
pub fn options() -> OpenOptions {
    OpenOptions::new(Arc::new(|error| {
        eprintln!("farmd: the store failed: {error}");
        std::process::abort();
    }))
}

/// The command that takes a log out of use without losing it.
#[must_use]
pub fn set_aside(store: &Path) -> String {
    format!("mv {0} {0}.left", store.display())
}

/// The command that fixes `error`. The operator moves a damaged store aside; it is never deleted.
#[must_use]
pub fn store_cure(error: &OpenError, dir: &Path) -> String {
    let dir = dir.display();
    match error {
        OpenError::Damaged { .. } | OpenError::LostWrites { .. } => format!("mv {dir} {dir}.bad"),
        // The disk is often only temporarily slow, so do not discard a store with valid votes.
        OpenError::Hung { .. } => "systemctl restart farmd".into(),
        OpenError::Locked { .. } => "systemctl stop farmd".into(),
        OpenError::Filesystem { .. } | OpenError::DiskFull { .. } => format!("df {dir}"),
        OpenError::Io { .. } => "dmesg".into(),
        OpenError::NewerFormat { .. } => "farmd --version".into(),
    }
}
