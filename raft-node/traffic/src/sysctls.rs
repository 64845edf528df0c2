//! The sysctls that farmd has changed. The original values are saved in a file, because a later daemon may have to restore
//! them after a planned restart or a crash.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use farm_host::Error;
use farm_host::sysctl::{self, Change, Restore};

/// The path of the file. Like the sysctls, it does not survive a reboot.
#[derive(Debug)]
pub struct Sysctls(PathBuf);

impl Sysctls {
    /// Places the file beside the daemon's socket.
    pub fn beside(socket: &Path) -> Self {
        Self(socket.with_extension("sysctls"))
    }

    /// Makes an interface ready for virtual IPs.
    ///
    /// # Errors
    /// If a sysctl cannot be read or set.
    pub fn prepare(&self, interface: &str) -> Result<(), Error> {
        let new = sysctl::prepare(interface)?;
        if new.changes.is_empty() {
            return Ok(());
        }
        let noted = self.read().and_then(|mut all| {
            all.changes.extend(new.changes);
            farm_host::file::replace(&self.0, text(&all).as_bytes())
        });
        if let Err(error) = noted {
            tracing::warn!(%error, "kernel settings will not be put back: {} was not written", self.0.display());
        }
        Ok(())
    }

    /// Restores all sysctls that farmd has changed since boot.
    ///
    /// # Errors
    /// If a sysctl cannot be set, or the file cannot be read or removed.
    pub fn restore(&self) -> io::Result<()> {
        self.read()?.restore().map_err(io::Error::other)?;
        match fs::remove_file(&self.0) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn read(&self) -> io::Result<Restore> {
        match fs::read_to_string(&self.0) {
            Ok(text) => Ok(Restore { changes: text.lines().filter_map(change).collect() }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Restore::default()),
            Err(error) => Err(error),
        }
    }
}

/// `BEFORE AFTER PATH` for each change.
fn text(all: &Restore) -> String {
    all.changes.iter().fold(String::new(), |mut text, change| {
        let Change { path, before, after } = change;
        writeln!(text, "{before} {after} {}", path.display()).expect("writing to a string cannot fail");
        text
    })
}

fn change(line: &str) -> Option<Change> {
    let mut words = line.splitn(3, ' ');
    let (before, after) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    Some(Change { path: words.next()?.into(), before, after })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_run_puts_back_what_an_earlier_one_changed() {
        let directory = tempfile::tempdir().unwrap();
        let setting = directory.path().join("arp ignore");
        let settings = Sysctls::beside(&directory.path().join("farmd.sock"));
        let changes = vec![Change { path: setting.clone(), before: 0, after: 1 }];
        fs::write(&setting, "1").unwrap();
        fs::write(&settings.0, text(&Restore { changes })).unwrap();
        settings.restore().unwrap();
        assert_eq!(fs::read_to_string(&setting).unwrap(), "0");
        assert!(!settings.0.exists());
        settings.restore().unwrap();
    }
}
