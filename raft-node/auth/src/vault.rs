//! Encrypts what the log must not show to a witness.
//!
//! ```text
//! sealed data    0xE1 │ number of the data key (4) │ nonce (12) │ ChaCha20-Poly1305
//! wrapped keys   ephemeral X25519 key (32) │ nonce (12) │ ChaCha20-Poly1305 of all data keys
//! ```

use std::fmt;
use std::sync::Arc;

use farm_core::id::NodeId;
use farm_core::keyring::{DataKeys, Keyring, NodeKey, SecretUse};
use farm_core::model::{Module, Revision};
use farm_core::{Fact, Problem, fact};
use farm_module::{Damaged, Files};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use x25519_dalek::{PublicKey, StaticSecret};

use crate::key::{PrivateKey, agree};
use crate::random;

/// The first byte of sealed data. Packed files start with another one.
const SEALED: u8 = 0xe1;
const MODULE_FILES: &str = "module files";

type Key = [u8; 32];

/// The data keys, oldest first. It is empty on a witness, and in a cluster that only has its shared secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Vault(Arc<[Key]>);

impl fmt::Debug for Vault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Vault({} keys)", self.count())
    }
}

/// Why stored data cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_fact())]
pub enum Unreadable {
    /// This node lacks the data key.
    NoKey,
    /// It was modified, or sealed for another purpose.
    Modified,
    /// It does not contain the files of a module.
    #[error(transparent)]
    Files(#[from] Damaged),
}

impl Unreadable {
    /// The message, with its code and values.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        match self {
            Self::NoKey => fact!("vault_without_key", "it is encrypted, and only servers have the key"),
            Self::Modified => fact!("vault_modified", "it does not match its key"),
            Self::Files(damaged) => Fact::foreign(damaged),
        }
    }
}

impl Vault {
    /// The number of keys. It rises when a server is removed.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.0.len() as u32
    }

    /// These keys and a new one.
    ///
    /// # Errors
    /// `no_randomness`.
    pub fn with_new_key(&self) -> Result<Self, Problem> {
        Ok(Self(self.0.iter().copied().chain([random()?]).collect()))
    }

    /// The keys in clear, for a backup.
    #[must_use]
    pub fn export(&self) -> &[u8] {
        self.0.as_flattened()
    }

    /// Reads the result of [`Vault::export`].
    #[must_use]
    pub fn import(bytes: &[u8]) -> Self {
        Self(bytes.as_chunks().0.into())
    }

    /// Encrypts the keys for each of `owners`. An owner with an invalid key is left out.
    #[must_use]
    pub fn wrap_for(&self, owners: impl IntoIterator<Item = NodeKey>) -> DataKeys {
        let wrap = |owner: NodeKey| {
            let seed = blake3::derive_key(
                "farm 2026 wrapping ephemeral v1",
                &[self.export(), &owner.exchange].concat(),
            );
            let ephemeral = StaticSecret::from(seed);
            let shown = PublicKey::from(&ephemeral).to_bytes();
            let key = wrapping_key(&agree(&ephemeral, &owner.exchange)?, &shown, &owner);
            Some((owner, [&shown[..], &encrypt(&key, self.export())].concat().into()))
        };
        DataKeys { count: self.count(), wrapped: owners.into_iter().filter_map(wrap).collect() }
    }

    /// The keys that `data` has for the owner of `own`.
    pub(crate) fn unwrap(data: &DataKeys, own: &PrivateKey) -> Option<Self> {
        let (shown, rest) = data.wrapped.get(&own.public())?.split_first_chunk()?;
        let key = wrapping_key(&own.agree(shown)?, shown, &own.public());
        decrypt(&key, rest).map(|keys| Self::import(&keys))
    }

    /// The keyring of a cluster whose only member is `founder`, with these data keys and a new one.
    ///
    /// # Errors
    /// `no_randomness`.
    pub fn first_keyring(
        &self,
        founder: NodeId,
        key: NodeKey,
        secret: SecretUse,
    ) -> Result<Keyring, Problem> {
        let data = self.with_new_key()?.wrap_for([key]);
        Ok(Keyring { secret, nodes: [(founder, key)].into(), data, clear_until: 0 })
    }

    /// A key for `purpose` that all servers share, and that changes when one is removed. `None` if the vault is empty.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> Option<[u8; 32]> {
        self.0.last().map(|key| subkey(key, purpose))
    }

    /// Encrypts `clear` with the newest key; `None` if the vault is empty. Equal input gives equal output, so that a repeated
    /// command is recognised.
    #[must_use]
    pub fn seal(&self, purpose: &str, clear: &[u8]) -> Option<Vec<u8>> {
        Some([&[SEALED][..], &self.count().to_be_bytes(), &encrypt(&self.derive(purpose)?, clear)].concat())
    }

    /// Decrypts what was sealed for `purpose`.
    ///
    /// # Errors
    /// [`Unreadable`].
    pub fn open(&self, purpose: &str, sealed: &[u8]) -> Result<Vec<u8>, Unreadable> {
        let parts = sealed.strip_prefix(&[SEALED]).and_then(<[u8]>::split_first_chunk);
        let (number, rest) = parts.ok_or(Unreadable::Modified)?;
        let at = u32::from_be_bytes(*number).checked_sub(1).ok_or(Unreadable::Modified)?;
        let key = self.0.get(at as usize).ok_or(Unreadable::NoKey)?;
        decrypt(&subkey(key, purpose), rest).ok_or(Unreadable::Modified)
    }

    /// The content of a revision with these `packed` files; `None` if the vault is empty, or they are already sealed.
    #[must_use]
    pub fn seal_files(&self, packed: &[u8]) -> Option<Vec<u8>> {
        if packed.starts_with(&[SEALED]) { None } else { self.seal(MODULE_FILES, packed) }
    }

    /// The files of `revision`, which may be from before the cluster had keys.
    ///
    /// # Errors
    /// [`Unreadable`].
    pub fn files(&self, revision: &Revision) -> Result<Files, Unreadable> {
        if !revision.content.starts_with(&[SEALED]) {
            return Ok(Files::unpack(&revision.content)?);
        }
        Ok(Files::unpack(&self.open(MODULE_FILES, &revision.content)?)?)
    }

    /// The files of the newest revision of `module`, if it has one and this node can read it.
    #[must_use]
    pub fn newest_files(&self, module: &Module) -> Option<Files> {
        self.files(module.definition.as_ref()?.revisions.last()?).ok()
    }
}

fn subkey(key: &Key, purpose: &str) -> Key {
    blake3::keyed_hash(key, purpose.as_bytes()).into()
}

fn wrapping_key(shared: &Key, ephemeral: &Key, owner: &NodeKey) -> Key {
    blake3::derive_key("farm 2026 wrapping key v1", [*shared, *ephemeral, owner.exchange].as_flattened())
}

fn cipher(key: &Key) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &subkey(key, "cipher")).expect("32 bytes"))
}

/// The nonce is a keyed hash of the content, so it repeats only together with the content.
fn encrypt(key: &Key, clear: &[u8]) -> Vec<u8> {
    let hash = blake3::keyed_hash(&subkey(key, "nonce"), clear);
    let nonce: [u8; NONCE_LEN] = std::array::from_fn(|at| hash.as_bytes()[at]);
    let mut body = clear.to_vec();
    let sealed =
        cipher(key).seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut body);
    sealed.expect("it is shorter than 256 GiB");
    [&nonce[..], &body].concat()
}

fn decrypt(key: &Key, sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, body) = sealed.split_first_chunk()?;
    let mut body = body.to_vec();
    let clear = cipher(key).open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut body);
    clear.ok().map(|clear| clear.to_vec())
}
