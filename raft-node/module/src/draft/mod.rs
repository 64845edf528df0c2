//! Editing the files of a module, which need not be valid yet.

mod interruption;
mod lines;
mod merge;
mod settings;

pub use interruption::Interruption;
pub use lines::{Hunk, hunks};
pub use merge::{Merged, merge};
pub use settings::{Key, SettingsText, TablePath};
