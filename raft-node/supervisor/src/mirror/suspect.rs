//! The durable mark of a volume that may be an old copy; see [`farm_core::mirror::Observation::of_suspect`].

use std::path::{Path, PathBuf};
use std::{fs, io};

use farm_core::model::ModuleName;
use farm_core::{Fact, Problem};
use farm_host::file;

use super::volumes::DIRECTORY;

const MARK: &str = "suspect";

/// Marks every volume below `data_dir`. Call it before the daemon takes part in the cluster again.
///
/// # Errors
/// `mirror_storage`.
pub fn distrust_volumes(data_dir: &Path) -> Result<(), Problem> {
    let directory = data_dir.join(DIRECTORY);
    let mark = |home: io::Result<fs::DirEntry>| {
        let home = home?.path();
        if home.is_dir() { file::replace(&home.join(MARK), b"") } else { Ok(()) }
    };
    match fs::read_dir(&directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        homes => {
            homes.and_then(|mut homes| homes.try_for_each(mark)).map_err(|error| failed(&directory, &error))
        }
    }
}

/// The mark of one volume.
pub(super) struct Suspicion(PathBuf);

impl Suspicion {
    /// `None` if the volume of `name` is trusted.
    pub fn load(data_dir: &Path, name: &ModuleName) -> Option<Self> {
        let path = data_dir.join(DIRECTORY).join(&name.0).join(MARK);
        path.try_exists().unwrap_or(true).then_some(Self(path))
    }

    pub fn end(&self) -> Result<(), Problem> {
        file::remove(&self.0).map_err(|error| failed(&self.0, &error))
    }
}

fn failed(path: &Path, error: &io::Error) -> Problem {
    let fact = Fact::foreign(format!("{}: {error}", path.display()));
    Problem::new("mirror_storage", fact, format!("df {}", path.display()))
}
