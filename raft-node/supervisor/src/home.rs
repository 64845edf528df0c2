//! The directory of a module on this node: its files by revision, the data of its scripts, its log and its saved state.
//!
//! ```text
//! DATA/modules/NAME/memory.json                                   the saved state
//!                   token                                         authenticates the module's scripts
//!                   verification.json                             when the volumes of a mirror were compared
//!                   revision-17/module.toml, bin/start_both, …    the files of revision 17
//!                   attract/revision-17/…                           the same, while this node runs bin/attract
//!                   var/                                          for the scripts (FARM_VAR)
//!                   log/                                          the application log
//! ```

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use farm_core::model::ModuleName;
use farm_host::file::{self, PRIVATE_DIRECTORY, PUBLIC_DIRECTORY, TRAVERSABLE_DIRECTORY};
use farm_module::{Files, Visibility};

use crate::Token;

/// The directory of one module.
#[derive(Clone, Debug)]
pub struct Home(PathBuf);

impl Home {
    /// The directory of module `name` below the daemon's `data_dir`.
    #[must_use]
    pub fn of(data_dir: &Path, name: &ModuleName) -> Self {
        Self(data_dir.join("modules").join(&name.0))
    }

    /// The file with the saved state.
    #[must_use]
    pub fn memory(&self) -> PathBuf {
        self.0.join("memory.json")
    }

    /// The file with the last verification of a mirror.
    #[must_use]
    pub fn verification(&self) -> PathBuf {
        self.0.join("verification.json")
    }

    /// The application log.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.0.join("log")
    }

    /// The directory that scripts may write to.
    #[must_use]
    pub fn var(&self) -> PathBuf {
        self.0.join("var")
    }

    /// The files of a revision.
    #[must_use]
    pub fn revision(&self, number: u64) -> PathBuf {
        self.0.join(format!("revision-{number}"))
    }

    /// Creates the directories and sets their permissions. Applications must reach their files after they drop privileges.
    ///
    /// # Errors
    /// If a file system operation fails.
    pub fn make(&self) -> io::Result<()> {
        let all = self.0.parent().unwrap_or(&self.0);
        file::create_directories(all, TRAVERSABLE_DIRECTORY)?;
        if let Some(data) = all.parent() {
            // The other files in the data directory are protected by their own permissions.
            let mode = fs::metadata(data)?.permissions().mode();
            fs::set_permissions(data, Permissions::from_mode(mode | 0o011))?;
        }
        for (directory, mode) in [
            (all, TRAVERSABLE_DIRECTORY),
            (self.0.as_path(), TRAVERSABLE_DIRECTORY),
            (self.log().as_path(), PRIVATE_DIRECTORY),
            (self.var().as_path(), PUBLIC_DIRECTORY),
        ] {
            file::ensure_directory(directory, mode)?;
        }
        Ok(())
    }

    /// The place of the files from which the script `attract` runs.
    pub(crate) fn for_attract(&self) -> Self {
        Self(self.0.join("attract"))
    }

    /// Creates the directories, with that of [`Home::for_attract`], and returns that one.
    pub(crate) fn make_for_attract(&self) -> io::Result<Self> {
        let own = self.for_attract();
        self.make()?;
        file::ensure_directory(&own.0, TRAVERSABLE_DIRECTORY)?;
        Ok(own)
    }

    /// Reads or creates the token that authenticates the module's scripts. It is stored, because scripts can outlive the
    /// daemon.
    ///
    /// # Errors
    /// If a file system operation fails, or no random numbers are available.
    pub fn token(&self) -> io::Result<Token> {
        let path = self.0.join("token");
        match fs::read(&path).map(Token::try_from) {
            Ok(Ok(token)) => return Ok(token),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            // No script has received a token that is missing or truncated.
            Ok(Err(_)) | Err(_) => {}
        }
        let token: Token = farm_host::random()?;
        file::replace(&path, &token)?;
        Ok(token)
    }

    /// Writes the files of a revision atomically: the directory gets its final name only when it is complete.
    ///
    /// # Errors
    /// If a file system operation fails.
    pub fn write(&self, number: u64, files: &Files, visibility: Visibility) -> io::Result<PathBuf> {
        let place = self.revision(number);
        if matches_on_disk(&place, files, visibility) {
            return Ok(place);
        }
        let fresh = place.with_extension("new");
        remove_directory(&fresh)?;
        let directory_mode = mode_of(visibility, true);
        file::create_directory(&fresh, directory_mode)?;
        for (path, file) in &files.0 {
            let at = fresh.join(path);
            let above: Vec<&Path> = at.ancestors().skip(1).take_while(|above| *above != fresh).collect();
            above
                .into_iter()
                .rev()
                .try_for_each(|directory| file::create_directories(directory, directory_mode))?;
            let mut written = file::create(&at, mode_of(visibility, file.executable))?;
            written.write_all(&file.bytes)?;
            // Without this, the file could exist but be empty after a power failure.
            written.sync_all()?;
        }
        remove_directory(&place)?;
        fs::rename(&fresh, &place)?;
        File::open(&self.0)?.sync_all()?;
        Ok(place)
    }

    /// Why scripts cannot write to their directory, if so. A directory that is missing is created before the next script.
    #[must_use]
    pub fn write_error(&self) -> Option<io::Error> {
        let path = self.var().join(".farm-write-test");
        let written = file::recreate(&path, 0o600).and_then(|mut file| file.write_all(b"test"));
        let _ = fs::remove_file(&path);
        written.err().filter(|error| error.kind() != io::ErrorKind::NotFound)
    }

    /// Removes all revisions except `keep`: the running one, and those that the cluster still stores.
    pub fn prune_revisions(&self, keep: &[u64]) {
        let Ok(entries) = fs::read_dir(&self.0) else { return };
        let number = |name: &std::ffi::OsStr| name.to_str()?.strip_prefix("revision-")?.parse::<u64>().ok();
        for entry in entries.flatten() {
            if number(&entry.file_name()).is_some_and(|number| !keep.contains(&number)) {
                // A failure only wastes disk space.
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }

    /// Removes everything except the log and the saved state, after the module was removed.
    pub fn forget(&self) {
        let _ = fs::remove_file(self.verification());
        let _ = fs::remove_file(self.0.join("token"));
        self.prune_revisions(&[]);
        let _ = fs::remove_dir_all(self.var());
    }
}

/// The mode of a file of a revision. Directories count as executable.
fn mode_of(visibility: Visibility, executable: bool) -> u32 {
    match (visibility, executable) {
        (Visibility::Private, false) => 0o600,
        (Visibility::Private, true) => 0o700,
        (Visibility::Public, false) => 0o644,
        (Visibility::Public, true) => 0o755,
    }
}

fn remove_directory(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Whether all files are intact. The disk may have lost one, or an operator may have edited one.
fn matches_on_disk(place: &Path, files: &Files, visibility: Visibility) -> bool {
    files.0.iter().all(|(path, file)| {
        let at = place.join(path);
        let mode = fs::symlink_metadata(&at).map(|m| m.permissions().mode() & 0o777);
        mode.is_ok_and(|mode| mode == mode_of(visibility, file.executable))
            && fs::read(&at).is_ok_and(|bytes| bytes == file.bytes)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(script: &str) -> Files {
        let file = |text: &str, executable| farm_module::File { bytes: text.into(), executable };
        let all = [("module.toml", file("kind = \"light\"\n", false)), ("bin/lib/start", file(script, true))];
        Files(all.into_iter().map(|(path, file)| (path.to_owned(), file)).collect())
    }

    #[test]
    fn a_damaged_revision_is_rewritten() {
        let data = tempfile::tempdir().unwrap();
        let home = Home::of(data.path(), &ModuleName("web".into()));
        home.make().unwrap();
        let place = home.write(7, &files("one"), Visibility::Public).unwrap();
        let script = place.join("bin/lib/start");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&script), mode(&place.join("bin/lib")), mode(&place)), (0o755, 0o755, 0o755));
        assert_eq!(mode(&home.log()), 0o700, "logs are nobody else's business");
        fs::write(&script, "").unwrap();
        home.write(7, &files("one"), Visibility::Public).unwrap();
        assert_eq!(
            fs::read_to_string(&script).unwrap(),
            "one",
            "what a power cut has emptied is written again"
        );
        fs::set_permissions(&script, Permissions::from_mode(0o644)).unwrap();
        home.write(7, &files("one"), Visibility::Public).unwrap();
        assert_eq!(mode(&script), 0o755);
    }

    #[test]
    fn the_token_is_persistent_and_private() {
        let data = tempfile::tempdir().unwrap();
        let home = Home::of(data.path(), &ModuleName("web".into()));
        home.make().unwrap();
        let token = home.token().unwrap();
        assert_eq!(home.token().unwrap(), token);
        let path = data.path().join("modules/web/token");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        fs::write(&path, "short").unwrap();
        assert_ne!(home.token().unwrap(), token);
    }
}
