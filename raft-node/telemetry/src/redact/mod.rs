//! Removes passwords, tokens and private keys from text that Farm did not write: the output of checks and scripts, URLs,
//! logs and module files.
//!
//! A secret is recognized by its name, by its place in a URL or command, or by its format. Redacting a text again changes
//! nothing, so every node can redact what it receives. The scanner is written by hand, because compiled regular expressions
//! would stay in the daemon's locked memory.

mod line;
mod named;
mod reports;
mod text;
mod unnamed;
mod words;

pub use reports::Redact;
pub(crate) use reports::redact_fact;
pub use text::{LogRedactor, excerpt, redact, redact_file};

/// The replacement for a secret.
pub const REMOVED: &str = "[removed]";

#[cfg(test)]
mod redact_test;
