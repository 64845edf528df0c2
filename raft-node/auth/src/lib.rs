//! The cryptography of Farm. docs/operate/security.md says what it protects, and docs/protocol.md how.

#![forbid(unsafe_code)]

pub mod access;
pub mod certificate;
mod credentials;
mod files;
pub mod invitation;
mod key;
mod secret;
pub mod tls;
#[cfg(test)]
mod tls_test;
mod vault;

pub use credentials::{Credentials, LeaseKeys, PairKey};
use farm_core::{Problem, fact};
pub use files::KeyFiles;
pub use key::PrivateKey;
pub use secret::Secret;
pub use vault::{Unreadable, Vault};

/// Random bytes for ids and secrets.
///
/// # Errors
/// `no_randomness`.
pub fn random<const N: usize>() -> Result<[u8; N], Problem> {
    farm_host::random().map_err(|e| {
        Problem::new(
            "no_randomness",
            fact!("no_randomness", "the kernel provides no random numbers: {error}", error = e),
            "dmesg",
        )
    })
}
