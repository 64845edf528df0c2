//! API tokens: `farm_` and 256 random bits. They cannot be guessed, so a fast hash is enough to store them.

use data_encoding::BASE32_NOPAD;
use farm_core::Problem;
use farm_core::access::{Access, ApiToken, Caller, Denial};
use farm_core::time::UnixTime;

use crate::random;

/// The value of a new token, and the hash to store.
///
/// # Errors
/// `no_randomness`.
pub fn generate() -> Result<(String, [u8; 32]), Problem> {
    let value = format!("farm_{}", BASE32_NOPAD.encode(&random::<32>()?).to_ascii_lowercase());
    let hash = hash(&value).into();
    Ok((value, hash))
}

/// The token that has `value`, and its name.
#[must_use]
pub fn find<'a>(value: &str, access: &'a Access) -> Option<(&'a String, &'a ApiToken)> {
    let shown = hash(value);
    access.tokens.iter().find(|(_, token)| shown == token.hash)
}

pub(super) fn verify(
    value: &str,
    access: &Access,
    confidential: bool,
    now: UnixTime,
) -> Result<Caller, Denial> {
    let (name, token) = find(value, access).ok_or(Denial::TokenInvalid)?;
    if token.is_expired(now) {
        return Err(Denial::TokenExpired { at: token.expires });
    }
    Ok(Caller::Token { name: name.clone(), role: token.role, confidential })
}

fn hash(value: &str) -> blake3::Hash {
    blake3::derive_key("farm 2026 API token v1", value.as_bytes()).into()
}
