//! The code that creates the first administrator: 100 bits, derived from the data key, so that every server accepts it.

use data_encoding::BASE32_NOPAD;

use crate::Vault;

const GROUPS: usize = 4;
const GROUP_LEN: usize = 5;

/// The code, in groups that are easy to type; `None` if the vault is empty.
#[must_use]
pub fn of(vault: &Vault) -> Option<String> {
    let letters = BASE32_NOPAD.encode(&vault.derive("set-up code")?).to_ascii_lowercase();
    let groups: Vec<&str> = (0..GROUPS).map(|group| &letters[group * GROUP_LEN..][..GROUP_LEN]).collect();
    Some(groups.join("-"))
}

/// Whether `typed` is the code, or a link with it. Case, spaces and hyphens do not matter.
#[must_use]
pub fn matches(vault: &Vault, typed: &str) -> bool {
    let typed = typed.rsplit_once('#').map_or(typed, |(_, code)| code);
    of(vault).is_some_and(|code| digest(&code) == digest(typed))
}

/// The result compares in constant time. The code has neither 0 nor 1, so they stand for the letters that look like them.
fn digest(code: &str) -> blake3::Hash {
    let letters: String = code.chars().filter(char::is_ascii_alphanumeric).collect();
    blake3::hash(letters.to_ascii_lowercase().replace('0', "o").replace('1', "l").as_bytes())
}
