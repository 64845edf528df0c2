//! The value of a login cookie. Every server can check it without asking another, also after a restart.
//!
//! ```text
//! base64url of   MAC (32) │ began (8) │ renewed (8) │ name
//! ```
//!
//! The MAC also covers the stored password, so a new password ends the login. It covers the client's address, because browsers
//! send the cookie to the applications on all other ports of the host.

use std::net::IpAddr;

use data_encoding::BASE64URL_NOPAD;
use farm_core::access::{Access, Caller};
use farm_core::time::{Span, UnixTime};

use crate::Vault;

/// A login ends after this time without an action: one shift.
pub const VALID_FOR: Span = Span::seconds(8 * 3600);

/// What a cookie stands for.
pub struct Login<'a> {
    /// The user.
    pub name: &'a str,
    /// The stored password that the user has proved to know.
    pub password: &'a [u8],
    /// The address of the client.
    pub address: IpAddr,
    /// When the user entered the password. It identifies the login.
    pub began: UnixTime,
}

impl Login<'_> {
    /// A value that is valid from `now` on; `None` if the vault is empty.
    #[must_use]
    pub fn cookie(&self, vault: &Vault, now: UnixTime) -> Option<String> {
        let claims = [&self.began.0.to_be_bytes(), &now.0.to_be_bytes(), self.name.as_bytes()].concat();
        let mac = mac(vault, &claims, self.password, self.address)?;
        Some(BASE64URL_NOPAD.encode(&[mac.as_bytes(), &claims[..]].concat()))
    }
}

pub(super) fn verify(
    value: &str,
    access: &Access,
    vault: &Vault,
    address: IpAddr,
    now: UnixTime,
) -> Option<Caller> {
    let bytes = BASE64URL_NOPAD.decode(value.as_bytes()).ok()?;
    let (shown, claims) = bytes.split_first_chunk::<32>()?;
    let (began, rest) = split_time(claims)?;
    let (renewed, name) = split_time(rest)?;
    let name = str::from_utf8(name).ok()?;
    let user = access.users.get(name);
    // Computed for unknown names, too, so that the time does not show which users exist.
    let is_genuine = mac(vault, claims, user.map_or(&[], |user| &user.password), address)? == *shown;
    // In both directions, so that a clock that was far ahead has not issued cookies for years.
    let is_fresh = now.0.abs_diff(renewed.0) < VALID_FOR.as_millis();
    let user = user.filter(|user| is_genuine && is_fresh && !user.has_logged_out(began))?;
    Some(Caller::User { name: name.into(), role: user.role, began })
}

fn split_time(bytes: &[u8]) -> Option<(UnixTime, &[u8])> {
    bytes.split_first_chunk().map(|(time, rest)| (UnixTime(u64::from_be_bytes(*time)), rest))
}

/// The result compares in constant time.
fn mac(vault: &Vault, claims: &[u8], password: &[u8], address: IpAddr) -> Option<blake3::Hash> {
    let mut mac = blake3::Hasher::new_keyed(&vault.derive("login cookie")?);
    for part in [claims, password, address.to_string().as_bytes()] {
        mac.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    Some(mac.finalize())
}
