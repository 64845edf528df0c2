//! Failures of the storage, in words for the operator.

use std::io;
use std::path::Path;

use farm_core::{Fact, Problem, fact};

/// The result of all calls in this crate.
pub type Result<T> = std::result::Result<T, Problem>;

/// A failure whose cause is usually in the kernel log.
pub(crate) fn failed(fact: Fact) -> Problem {
    Problem::new("mirror_storage", fact, "journalctl --dmesg --lines 50")
}

/// Adds the path to the error of a system call.
pub(crate) trait At<T> {
    fn at(self, path: impl AsRef<Path>) -> Result<T>;
}

impl<T, E: Into<io::Error>> At<T> for std::result::Result<T, E> {
    fn at(self, path: impl AsRef<Path>) -> Result<T> {
        self.map_err(|error| {
            let (path, error): (_, io::Error) = (path.as_ref().display(), error.into());
            failed(fact!("storage_access_failed", "cannot use {path}: {error}", path, error))
        })
    }
}
