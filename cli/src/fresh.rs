//! A new file that is written completely or not at all.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::error::Problem;
use crate::exit::Exit;

/// It has another name until [`Fresh::finish`], and is removed without that.
#[derive(Debug)]
pub struct Fresh {
    path: PathBuf,
    partial: PathBuf,
    file: File,
    finished: bool,
}

impl Fresh {
    /// Begins the file at `path`. Only its owner may read it, because it contains scripts or logs of applications.
    /// `command` is the command that creates it.
    ///
    /// # Errors
    /// `exists`, `unwritable`.
    pub fn create(path: &Path, command: &str) -> Result<Self, Problem> {
        if path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/") {
            let fact = format!("{} names a directory: name a file in it", path.display());
            return Err(Problem::new(Exit::Local, "exists", fact, command));
        }
        if path.symlink_metadata().is_ok() {
            let fact = format!("{} already exists", path.display());
            return Err(Problem::new(Exit::Local, "exists", fact, command));
        }
        let mut partial = path.as_os_str().to_owned();
        partial.push(".partial");
        let partial = PathBuf::from(partial);
        let file = farm_files::recreate(&partial, farm_files::PRIVATE);
        let file = file.map_err(|error| Problem::unwritable(path, &error))?;
        Ok(Self { path: path.to_owned(), partial, file, finished: false })
    }

    /// Completes the file and gives it its name.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn finish(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.partial, &self.path)?;
        self.finished = true;
        Ok(())
    }
}

impl Write for Fresh {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for Fresh {
    fn drop(&mut self) {
        if !self.finished {
            // If the incomplete file cannot be removed, its name shows that it is one.
            let _ = fs::remove_file(&self.partial);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_missing_directory_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("old files/backup");
        let problem = Fresh::create(&path, "farmctl backup").err().unwrap();
        assert_eq!(problem.cure, format!("mkdir -p '{}/old files'", directory.path().display()));
        for path in [directory.path(), &directory.path().join("missing/")] {
            assert!(Fresh::create(path, "farmctl backup").err().unwrap().fact.contains("names a directory"));
        }
    }

    #[test]
    fn a_link_in_place_of_the_partial_file_is_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let [other, backup, partial] =
            ["other", "backup", "backup.partial"].map(|name| directory.path().join(name));
        fs::write(&other, "kept").unwrap();
        std::os::unix::fs::symlink(&other, partial).unwrap();
        let mut file = Fresh::create(&backup, "farmctl backup").unwrap();
        file.write_all(b"new").and_then(|()| file.finish()).unwrap();
        assert_eq!([&other, &backup].map(|path| fs::read_to_string(path).unwrap()), ["kept", "new"]);
        assert_eq!(backup.symlink_metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}
