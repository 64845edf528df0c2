//! Backups of the agreed state: on demand, and on every server once a day. The file format is:
//!
//! ```text
//! "farm backup 1\n"   CRC-32C of the rest, little endian   farm.v1.Backup
//! ```

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use farm_auth::Vault;
use farm_consensus::Cluster;
use farm_core::code::EventCode;
use farm_core::id::EntryId;
use farm_core::state::ClusterState;
use farm_core::{Fact, Problem, fact};
use farm_host::file;
use farm_proto::v1;
use farm_store::Gauge;
use farm_telemetry::journal::{Journal, now_ms};
use farm_wire::{Wire, WireError, required};
use prost::Message;

use crate::config::Config;

/// The start of every file. The number is the version of the format.
const MAGIC: &[u8] = b"farm backup 1\n";
/// Length of the checksum that follows [`MAGIC`].
const CHECKSUM_BYTES: usize = 4;
/// The extension of backup files.
const SUFFIX: &str = ".farm";
/// Time between two automatic backups.
const BACKUP_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Maximum time between checks of the directory, and the retry delay after a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// How far the clock of a file server may be ahead of this node, as with a wrong time zone.
const CLOCK_SKEW: Duration = Duration::from_hours(14);

/// The content of a backup file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// When it was made, Unix time in ms.
    pub made_ms: u64,
    /// Version of the daemon that made it.
    pub version: String,
    /// The last entry that is in it.
    pub last: EntryId,
    /// The state after that entry.
    pub state: ClusterState,
    /// The keys that open its module files.
    pub vault: Vault,
}

/// Why a file cannot be decoded as a backup.
#[derive(Debug, thiserror::Error)]
pub enum InvalidBackup {
    /// The file does not start with [`MAGIC`].
    #[error("this is not a backup of a farm, or it comes from a newer version")]
    Foreign,
    /// The file was truncated or modified.
    #[error("it is damaged: its checksum is wrong")]
    Damaged,
    /// This version cannot decode the content.
    #[error("{0}")]
    Unknown(#[from] WireError),
}

impl Backup {
    /// Creates a backup of the applied state.
    ///
    /// # Errors
    /// `witness`, because its backup would lack the keys of the module files.
    pub fn of(cluster: &Cluster) -> Result<Self, Problem> {
        let snapshot = cluster.snapshot();
        cluster.ensure_server()?;
        Ok(Self {
            made_ms: now_ms(),
            version: env!("CARGO_PKG_VERSION").into(),
            last: snapshot.last_applied,
            state: snapshot.state.clone(),
            vault: cluster.vault(),
        })
    }

    /// Encodes the backup file.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let body = v1::Backup {
            made_unix_ms: self.made_ms,
            version: self.version.clone(),
            last: Some(self.last.to_wire()),
            state: Some(self.state.to_wire()),
            data_keys: self.vault.export().to_vec().into(),
        };
        let body = body.encode_to_vec();
        [MAGIC, &crc32c::crc32c(&body).to_le_bytes(), &body].concat()
    }

    /// Decodes a backup file.
    ///
    /// # Errors
    /// [`InvalidBackup`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidBackup> {
        let rest = bytes.strip_prefix(MAGIC).ok_or(InvalidBackup::Foreign)?;
        let (sum, body) = rest.split_first_chunk::<CHECKSUM_BYTES>().ok_or(InvalidBackup::Damaged)?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*sum) {
            return Err(InvalidBackup::Damaged);
        }
        let body = v1::Backup::decode(body).map_err(WireError::from)?;
        Ok(Self {
            made_ms: body.made_unix_ms,
            version: body.version,
            last: required("Backup.last", body.last)?,
            state: required("Backup.state", body.state)?,
            vault: Vault::import(&body.data_keys),
        })
    }

    /// Reads the file at `path`.
    ///
    /// # Errors
    /// `no_backup`, naming the file.
    pub fn read(path: &Path) -> Result<Self, Problem> {
        let refused = |why: &dyn std::fmt::Display| {
            Problem::new("no_backup", Fact::foreign(format!("{}: {why}", path.display())), "farmctl backup")
        };
        let bytes = fs::read(path).map_err(|e| refused(&e))?;
        Self::from_bytes(&bytes).map_err(|e| refused(&e))
    }

    /// The creation time in RFC 3339 format.
    #[must_use]
    pub fn made(&self) -> String {
        let at = SystemTime::UNIX_EPOCH + Duration::from_millis(self.made_ms);
        humantime::format_rfc3339_seconds(at).to_string()
    }

    /// Name of the file, which sorts by time.
    fn file_name(&self) -> String {
        format!("{}-{}{SUFFIX}", self.state.name, self.made().replace(':', ""))
    }
}

/// Whether `path` matches [`Backup::file_name`] for `cluster`.
fn is_daily_backup(path: &Path, cluster: &str) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    let made = name.and_then(|name| name.strip_prefix(cluster)?.strip_prefix('-')?.strip_suffix(SUFFIX));
    let stamp = "2026-01-31T060000Z".len();
    made.is_some_and(|made| {
        made.len() == stamp && made.bytes().all(|b| b.is_ascii_digit() || b"-TZ".contains(&b))
    })
}

/// Writes a local backup once a day.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DailyBackups {
    /// The directory of the backups.
    pub directory: PathBuf,
    /// How many are kept; 0: none is made.
    pub keep: usize,
}

impl DailyBackups {
    /// Takes the settings from `config`.
    #[must_use]
    pub fn of(config: &Config) -> Self {
        Self { directory: config.backups.clone(), keep: config.backups_kept }
    }

    /// All backups of `cluster`, oldest first. Other files are ignored, and so are backups that a wrong clock dated in the
    /// future: they would count as the newest for ever.
    fn all(&self, cluster: &str, now: SystemTime) -> io::Result<Vec<PathBuf>> {
        if !self.directory.exists() {
            return Ok(Vec::new());
        }
        let paths = fs::read_dir(&self.directory)?.filter_map(|entry| Some(entry.ok()?.path()));
        let mut files: Vec<(SystemTime, PathBuf)> = paths
            .filter(|path| is_daily_backup(path, cluster))
            .map(|path| Ok((fs::metadata(&path)?.modified()?, path)))
            .collect::<io::Result<_>>()?;
        files.retain(|(modified, _)| *modified <= now + CLOCK_SKEW);
        files.sort();
        Ok(files.into_iter().map(|(_, path)| path).collect())
    }

    /// Time until the next backup.
    fn due_in(&self, cluster: &str, now: SystemTime) -> io::Result<Duration> {
        let Some(newest) = self.all(cluster, now)?.pop() else { return Ok(Duration::ZERO) };
        let age = now.duration_since(fs::metadata(newest)?.modified()?).unwrap_or_default();
        Ok(BACKUP_INTERVAL.saturating_sub(age))
    }

    /// Writes a backup atomically, and removes the oldest ones beyond `keep`.
    fn write(&self, backup: &Backup) -> io::Result<PathBuf> {
        file::create_directories(&self.directory, file::PRIVATE_DIRECTORY)?;
        let path = self.directory.join(backup.file_name());
        // The temporary name is fixed, so a partial file left by a power failure is overwritten.
        file::replace_by(&self.directory.join("partial"), &path, &backup.to_bytes())?;
        let all = self.all(&backup.state.name, SystemTime::now())?;
        all[..all.len().saturating_sub(self.keep)].iter().try_for_each(fs::remove_file)?;
        Ok(path)
    }

    /// Writes a backup if one is due. Returns the time until the next check.
    fn write_if_due(&self, backup: &Backup, disk: &Gauge) -> io::Result<Duration> {
        let rest = self.due_in(&backup.state.name, SystemTime::now())?;
        if rest.is_zero() {
            if !disk.has_room() {
                return Err(io::Error::other(fact!(
                    "backup_disk_full",
                    "the disk is almost full: the last {mib} MiB are reserved for the log",
                    mib = disk.low_water() >> 20
                )));
            }
            let path = self.write(backup)?;
            tracing::info!(path = %path.display(), "backed up the state of the cluster");
        }
        Ok(if rest.is_zero() { CHECK_INTERVAL } else { rest.min(CHECK_INTERVAL) })
    }

    /// Writes a backup every day, until it is cancelled.
    pub async fn run(self, cluster: Cluster, disk: Gauge, journal: Journal) {
        if self.keep == 0 {
            return;
        }
        // There is nothing to back up until this node has received the state.
        if cluster.states().wait_for(|s| s.state.nodes.contains_key(&cluster.me())).await.is_err() {
            return;
        }
        loop {
            let Ok(backup) = Backup::of(&cluster) else { return };
            let (backups, disk) = (self.clone(), disk.clone());
            let result = tokio::task::spawn_blocking(move || backups.write_if_due(&backup, &disk)).await;
            let rest = match result.map_err(io::Error::other).flatten() {
                Ok(rest) => rest,
                Err(error) => {
                    let text = fact!(
                        "backup_failed",
                        "no backup was written to {path}: {error}",
                        path = self.directory.display(),
                        error = Fact::of_error(&error)
                    );
                    journal.note(EventCode::BackupFailed, text);
                    CHECK_INTERVAL
                }
            };
            tokio::time::sleep(rest).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup(made_ms: u64) -> Backup {
        let state = ClusterState { name: "farm".into(), ..ClusterState::default() };
        Backup {
            made_ms,
            version: "0.1.0".into(),
            last: EntryId::default(),
            state,
            vault: Vault::import(&[7; 64]),
        }
    }

    #[test]
    fn round_trips_and_detects_corruption_and_truncation() {
        let kept = backup(1_795_500_000_000);
        let bytes = kept.to_bytes();
        assert_eq!(Backup::from_bytes(&bytes).unwrap(), kept);
        for at in 0..bytes.len() {
            let mut other = bytes.clone();
            other[at] ^= 1;
            assert!(Backup::from_bytes(&other).is_err(), "byte {at}");
            assert!(Backup::from_bytes(&bytes[..at]).is_err(), "{at} bytes");
        }
    }

    #[test]
    fn a_backup_from_the_future_does_not_displace_the_others() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let backups = DailyBackups { directory: directory.path().into(), keep: 1 };
        let future = backups.write(&backup(0))?;
        fs::File::open(future)?.set_modified(SystemTime::now() + BACKUP_INTERVAL * 365)?;
        assert!(backups.write(&backup(86_400_000))?.exists());
        assert!(backups.due_in("farm", SystemTime::now())? > CHECK_INTERVAL);
        Ok(())
    }

    #[test]
    fn backups_are_daily_and_the_oldest_are_removed() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let backups = DailyBackups { directory: directory.path().join("backups"), keep: 2 };
        let due_in = |now| backups.due_in("farm", now);
        assert_eq!(due_in(SystemTime::now())?, Duration::ZERO, "there is none");
        fs::create_dir(&backups.directory)?;
        let others =
            ["farm-backup-farm-2026-01-31T060000Z.farm", "farm-2-2026-01-31T060000Z.farm", "farm-.txt"];
        others.iter().try_for_each(|name| fs::write(backups.directory.join(name), ""))?;
        assert_eq!(due_in(SystemTime::now())?, Duration::ZERO, "these are somebody else's");
        let made =
            (1..=3).map(|day| backups.write(&backup(day * 86_400_000))).collect::<io::Result<Vec<_>>>()?;
        assert_eq!(backups.all("farm", SystemTime::now())?, made[1..]);
        assert!(others.iter().all(|name| backups.directory.join(name).exists()));
        let newest = fs::metadata(&made[2])?.modified()?;
        assert_eq!(due_in(newest)?, BACKUP_INTERVAL);
        assert_eq!(due_in(newest + BACKUP_INTERVAL)?, Duration::ZERO);
        assert_eq!(due_in(newest - BACKUP_INTERVAL)?, Duration::ZERO, "a clock that was wrong");
        fs::create_dir(backups.directory.join("partial"))?;
        assert!(backups.write(&backup(4 * 86_400_000)).is_err());
        assert_eq!(
            backups.all("farm", SystemTime::now())?,
            made[1..],
            "one that fails costs none of the others"
        );
        let mode = std::os::unix::fs::PermissionsExt::mode(&fs::metadata(&made[2])?.permissions());
        assert_eq!(mode & 0o777, 0o600);
        Ok(())
    }
}
