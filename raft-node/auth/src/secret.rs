//! The shared secret file, and the keys derived from it. [`farm_core::keyring::SecretUse`] says what it is still good for.

use std::fmt;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use farm_core::id::NodeId;
use farm_core::keyring::NodeKey;
use farm_core::{Problem, fact};
use farm_host::file;

use crate::invitation::JoinKey;

/// Minimum length of a secret, in bytes.
const SECRET_MIN: usize = 16;

/// The cluster secret.
#[derive(Clone)]
pub struct Secret(Vec<u8>);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl From<&[u8]> for Secret {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }
}

impl Secret {
    /// Reads the secret; the file must be readable by its owner only, or be systemd's own copy.
    ///
    /// # Errors
    /// `secret_missing`, `secret_open` or `secret_short`, naming the file.
    pub fn load(path: &Path) -> Result<Self, Problem> {
        let shown = path.display();
        let bytes = std::fs::read(path).map_err(|e| {
            let fact = fact!(
                "secret_missing",
                "cannot read the cluster secret {shown}: {error}; every node needs a copy of the same file",
                shown,
                error = e
            );
            Problem::new("secret_missing", fact, format!("scp PEER:{shown} {shown}"))
        })?;
        // systemd lets the group of a service read its credentials since version 254 (systemd.exec(5)).
        let credentials = std::env::var_os("CREDENTIALS_DIRECTORY");
        let is_credential = credentials.is_some_and(|directory| path.starts_with(directory));
        let others = if is_credential { 0o037 } else { 0o077 };
        let mode = std::fs::metadata(path).map(|m| m.permissions().mode()).unwrap_or(0);
        if mode & others != 0 {
            let fact =
                fact!("secret_open", "other users than root can read the cluster secret {shown}", shown);
            return Err(Problem::new("secret_open", fact, format!("chmod 600 {shown}")));
        }
        // An editor may have saved the file with a byte-order mark, or in UTF-16. A binary secret is not converted.
        let text = farm_module::text(&bytes);
        let trimmed = if text.is_ascii() { text.as_bytes() } else { &bytes[..] }.trim_ascii().to_vec();
        if trimmed.len() < SECRET_MIN {
            let fact = fact!(
                "secret_short",
                "the cluster secret {shown} has {bytes} bytes; it needs at least {least}",
                shown,
                bytes = trimmed.len(),
                least = SECRET_MIN
            );
            return Err(Problem::new("secret_short", fact, format!("scp PEER:{shown} {shown}")));
        }
        Ok(Self(trimmed))
    }

    /// Reads the secret, or creates it if it is missing. Only `cluster init` and `restore` may create one.
    ///
    /// # Errors
    /// As [`Secret::load`]; `secret_write` when it cannot be written.
    pub fn load_or_create(path: &Path) -> Result<Self, Problem> {
        match create(path) {
            Ok(()) => Self::load(path),
            Err(e) if e.kind() == ErrorKind::AlreadyExists => Self::load(path),
            Err(e) => {
                let fact = fact!(
                    "secret_not_written",
                    "cannot write the cluster secret {path}: {error}",
                    path = path.display(),
                    error = e
                );
                Err(Problem::new(
                    "secret_write",
                    fact,
                    format!("df {}", path.parent().unwrap_or(path).display()),
                ))
            }
        }
    }

    /// The key with which a node joins without an invitation.
    #[must_use]
    pub fn join_key(&self) -> JoinKey {
        JoinKey(blake3::derive_key("farm 2026 join by secret v1", &self.0))
    }

    /// Proves that `key` comes from a node with the secret. [`Secret::peer_proof`] cannot, because it is sent in clear.
    #[must_use]
    pub fn key_proof(&self, node: NodeId, key: &NodeKey) -> blake3::Hash {
        let message = [&node.0.to_be_bytes()[..], &key.tls, &key.exchange].concat();
        blake3::keyed_hash(&blake3::derive_key("farm 2026 node key proof v1", &self.0), &message)
    }

    /// Key for lease datagrams.
    #[must_use]
    pub fn lease_key(&self) -> [u8; 32] {
        blake3::derive_key("farm 2026 lease datagram v1", &self.0)
    }

    /// Proof that a peer knows the secret, as hex.
    #[must_use]
    pub fn peer_proof(&self) -> String {
        blake3::Hash::from(blake3::derive_key("farm 2026 peer proof v1", &self.0)).to_hex().to_string()
    }
}

fn create(path: &Path) -> std::io::Result<()> {
    if let Some(parent) = path.parent() {
        file::create_directories(parent, file::PUBLIC_DIRECTORY)?;
    }
    let mut file = file::create(path, file::PRIVATE)?;
    let random: [u8; 32] = farm_host::random()?;
    writeln!(file, "{}", blake3::Hash::from(random).to_hex())?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_made_once_and_kept_private() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("secret");
        assert_eq!(Secret::load(&path).expect_err("none yet").code, "secret_missing");
        let first = Secret::load_or_create(&path).expect("made").peer_proof();
        assert_eq!(Secret::load_or_create(&path).expect("kept").peer_proof(), first);
        let text = std::fs::read_to_string(&path).expect("hex");
        let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        for saved in [format!("\u{feff}{text}\r\n").into_bytes(), utf16(&format!("\u{feff}{text}"))] {
            std::fs::write(&path, saved).expect("written");
            assert_eq!(Secret::load(&path).expect("the same").peer_proof(), first);
        }
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).expect("chmod");
        assert_eq!(Secret::load(&path).expect_err("open to others").code, "secret_open");
    }
}
