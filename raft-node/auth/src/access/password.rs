//! Stored passwords. Both functions need 19 MiB and block for tens of milliseconds.
//!
//! ```text
//! sealed for the user's name   format (1) │ salt (16) │ Argon2id (32)
//! ```

use std::ops::RangeInclusive;
use std::sync::Arc;

use argon2::{Algorithm, Argon2, Params, Version};
use farm_core::{Problem, fact};

use crate::{Vault, random};

/// Characters of a password.
const LENGTH: RangeInclusive<usize> = 10..=1024;
/// Stands for the parameters below, which OWASP recommends. Other parameters need another number.
const FORMAT: u8 = 1;
const MEMORY_KIB: u32 = 19 * 1024;
const PASSES: u32 = 2;

type Salt = [u8; 16];

/// The stored form of `password` for the user `name`; `None` if the vault is empty.
///
/// # Errors
/// `bad_password`, `no_randomness`, `hash_failed`.
pub fn seal(vault: &Vault, name: &str, password: &str) -> Result<Option<Arc<[u8]>>, Problem> {
    if !LENGTH.contains(&password.chars().count()) {
        let fact = fact!(
            "bad_password",
            "a password must have {least} to {most} characters",
            least = LENGTH.start(),
            most = LENGTH.end()
        );
        return Err(Problem::new("bad_password", fact, "farmctl help bad_password"));
    }
    let salt: Salt = random()?;
    let clear = [&[FORMAT][..], &salt, hash(password, &salt)?.as_bytes()].concat();
    Ok(vault.seal(&purpose(name), &clear).map(Arc::from))
}

/// Whether `password` is the `stored` one. It takes as long if there is none, so the time does not show which users exist.
///
/// # Errors
/// `hash_failed`.
pub fn verify(vault: &Vault, name: &str, stored: Option<&[u8]>, password: &str) -> Result<bool, Problem> {
    let clear = stored.and_then(|stored| vault.open(&purpose(name), stored).ok()).unwrap_or_default();
    let parts = clear.strip_prefix(&[FORMAT]).and_then(<[u8]>::split_first_chunk);
    let (salt, expected) = parts.unwrap_or((&[0; _], &[]));
    Ok(std::hint::black_box(hash(password, salt)?) == *expected)
}

fn purpose(name: &str) -> String {
    format!("password of {name}")
}

/// The type of the result compares in constant time.
fn hash(password: &str, salt: &Salt) -> Result<blake3::Hash, Problem> {
    let failed = |error: argon2::Error| {
        Problem::new(
            "hash_failed",
            fact!("hash_failed", "cannot hash the password: {error}", error),
            "free -m",
        )
    };
    let params = Params::new(MEMORY_KIB, PASSES, 1, None).map_err(failed)?;
    let (argon2, mut hash) = (Argon2::new(Algorithm::Argon2id, Version::V0x13, params), [0; 32]);
    argon2.hash_password_into(password.as_bytes(), salt, &mut hash).map_err(failed)?;
    Ok(hash.into())
}
