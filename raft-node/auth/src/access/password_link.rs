//! The code of a link with which a user chooses a password.
//!
//! ```text
//! base32 of   MAC (32) │ expires (8) │ name
//! ```
//!
//! Nothing is stored. The MAC also covers the stored password, so the new password ends the link. Base32 has no punctuation,
//! which a mail program could leave out at the end of a link.

use data_encoding::BASE32_NOPAD;
use farm_core::access::Access;
use farm_core::time::{Span, UnixTime};

use crate::Vault;

/// Long enough to reach a colleague on another shift.
pub const VALID_FOR: Span = Span::seconds(24 * 3600);

/// The code for the user `name`, whose stored password is `password`; `None` if the vault is empty.
#[must_use]
pub fn code(vault: &Vault, name: &str, password: &[u8], expires: UnixTime) -> Option<String> {
    let claims = [&expires.0.to_be_bytes(), name.as_bytes()].concat();
    let mac = mac(vault, &claims, password)?;
    Some(BASE32_NOPAD.encode(&[mac.as_bytes(), &claims[..]].concat()).to_ascii_lowercase())
}

/// The user whose password `typed` may set now. It is the code, or a link with it.
#[must_use]
pub fn verify(typed: &str, access: &Access, vault: &Vault, now: UnixTime) -> Option<String> {
    let code: String = typed.rsplit('#').next()?.chars().filter(char::is_ascii_alphanumeric).collect();
    let bytes = BASE32_NOPAD.decode(code.to_ascii_uppercase().as_bytes()).ok()?;
    let (shown, claims) = bytes.split_first_chunk::<32>()?;
    let (expires, name) = claims.split_first_chunk()?;
    let name = str::from_utf8(name).ok()?;
    let user = access.users.get(name);
    // Computed for unknown names, too, so that the time does not show which users exist.
    let is_genuine = mac(vault, claims, user.map_or(&[], |user| &user.password))? == *shown;
    user.filter(|_| is_genuine && now.0 < u64::from_be_bytes(*expires)).map(|_| name.into())
}

/// The result compares in constant time.
fn mac(vault: &Vault, claims: &[u8], password: &[u8]) -> Option<blake3::Hash> {
    let mut mac = blake3::Hasher::new_keyed(&vault.derive("password link")?);
    Some(mac.update(blake3::hash(password).as_bytes()).update(claims).finalize())
}
