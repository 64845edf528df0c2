//! How enum values and bytes are written in JSON. `build.rs` assigns these functions to the fields.

use std::fmt::Debug;

use serde::Serializer;

/// The word for a value of the enum `E`: `SourceAddress` is `source-address`. A value of a newer version is `unknown-N`.
#[must_use]
pub fn word<E: TryFrom<i32> + Debug>(value: i32) -> String {
    let Ok(known) = E::try_from(value) else { return format!("unknown-{value}") };
    let mut word = String::new();
    for letter in format!("{known:?}").chars() {
        if letter.is_ascii_uppercase() && !word.is_empty() {
            word.push('-');
        }
        word.push(letter.to_ascii_lowercase());
    }
    word
}

/// A link address, as `ip` writes it.
#[must_use]
pub fn mac(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect::<Vec<_>>().join(":")
}

/// Bytes as lower-case hexadecimal.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

pub(crate) fn as_word<E: TryFrom<i32> + Debug, S: Serializer>(value: &i32, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&word::<E>(*value))
}

pub(crate) fn as_mac<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&mac(bytes))
}

pub(crate) fn as_hex<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&hex(bytes))
}

/// For 64 random bits, because many JSON parsers keep only 53 bits of a number.
pub(crate) fn as_hex64<S: Serializer>(value: &u64, to: S) -> Result<S::Ok, S::Error> {
    as_hex(&value.to_be_bytes(), to)
}
