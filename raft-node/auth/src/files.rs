//! The key and the roster of a node, in its data directory. They are outside of the log, so that a node whose log is lost can
//! rejoin without an invitation.

use std::fmt::Display;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use farm_core::keyring::Roster;
use farm_core::{Fact, Problem, fact};
use farm_host::file;

use crate::{PrivateKey, random};

const KEY: &str = "node.key";
/// The key of a join that has not succeeded yet. A retry shows the same key, and a failure leaves [`KEY`] alone.
const NEXT_KEY: &str = "joining.key";
const ROSTER: &str = "roster";
/// Each file is this line, a BLAKE3 hash of the content, and the content. The number is the version of the format.
const MAGIC: &[u8] = b"farm keys 1\n";

/// The files with keys in one data directory. Every method fails with `data_dir` or `key_damaged`.
#[derive(Clone, Debug)]
pub struct KeyFiles(PathBuf);

impl KeyFiles {
    /// The files in `data_dir`.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        Self(data_dir.to_owned())
    }

    /// The key of this node. It is created if there is none.
    pub fn key(&self) -> Result<PrivateKey, Problem> {
        self.seed(KEY).map(|seed| PrivateKey::from_seed(&seed))
    }

    /// The key for a new membership.
    pub fn next_key(&self) -> Result<PrivateKey, Problem> {
        self.seed(NEXT_KEY).map(|seed| PrivateKey::from_seed(&seed))
    }

    /// Makes [`KeyFiles::next_key`] the key of this node.
    pub fn use_next_key(&self) -> Result<(), Problem> {
        self.set_key(&self.seed(NEXT_KEY)?)
    }

    /// Gives this node the key of [`PrivateKey::from_seed`].
    pub fn set_key(&self, seed: &[u8; 32]) -> Result<(), Problem> {
        self.write(KEY, seed)?;
        self.remove(NEXT_KEY)
    }

    /// The saved roster, if there is one.
    pub fn roster(&self) -> Result<Option<Roster>, Problem> {
        self.read(ROSTER)?
            .map(|bytes| farm_wire::decode(&bytes).map_err(|_| self.damaged(ROSTER)))
            .transpose()
    }

    /// Saves `roster` durably. One without keys leaves no file.
    pub fn save(&self, roster: &Roster) -> Result<(), Problem> {
        if roster.members.is_empty() {
            self.remove(ROSTER)
        } else {
            self.write(ROSTER, &farm_wire::encode(roster))
        }
    }

    /// Deletes the key and the roster of a node that has left.
    pub fn forget(&self) -> Result<(), Problem> {
        [ROSTER, KEY].into_iter().try_for_each(|name| self.remove(name))
    }

    fn seed(&self, name: &str) -> Result<[u8; 32], Problem> {
        if let Some(bytes) = self.read(name)? {
            return bytes.try_into().map_err(|_| self.damaged(name));
        }
        let seed = random()?;
        self.write(name, &seed).map(|()| seed)
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, Problem> {
        let bytes = match std::fs::read(self.0.join(name)) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.failed(name, &error)),
        };
        match bytes.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk::<32>) {
            Some((hash, content)) if blake3::hash(content) == *hash => Ok(Some(content.to_vec())),
            Some(_) | None => Err(self.damaged(name)),
        }
    }

    fn write(&self, name: &str, content: &[u8]) -> Result<(), Problem> {
        let bytes = [MAGIC, blake3::hash(content).as_bytes(), content].concat();
        file::replace(&self.0.join(name), &bytes).map_err(|error| self.failed(name, &error))
    }

    fn remove(&self, name: &str) -> Result<(), Problem> {
        file::remove(&self.0.join(name)).map_err(|error| self.failed(name, &error))
    }

    fn failed(&self, name: &str, error: &dyn Display) -> Problem {
        Problem::new(
            "data_dir",
            Fact::foreign(format!("{}: {error}", self.0.join(name).display())),
            format!("df {}", self.0.display()),
        )
    }

    fn damaged(&self, name: &str) -> Problem {
        let path = self.0.join(name);
        let fact =
            fact!("key_damaged", "{path} is damaged, or comes from a newer version", path = path.display());
        Problem::new("key_damaged", fact, format!("mv {0} {0}.bad", path.display()))
    }
}
