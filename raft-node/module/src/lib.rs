//! What a module is: a directory with `module.toml`, scripts in `bin/` and files of its own, judged without touching a
//! machine.
//!
//! [`Definition::parse`] reads it and tells everything that is wrong at once. [`Files::pack`] makes one piece of the
//! files for the replicated state. [`diff`] tells an operator what a new definition changes, and when.
//! [`draft`] edits files that need not be valid yet, and [`safekit`] converts the modules of SafeKit.
#![forbid(unsafe_code)]

mod action;
mod check;
mod definition;
mod diff;
pub mod draft;
mod files;
mod finding;
mod level;
mod macros;
mod process;
mod reader;
mod replicate;
mod requires;
mod rule;
pub mod safekit;
mod settings;
mod shell;
mod standby;
mod template;
mod text;
mod traffic;
mod tree;
mod units;

pub use action::Action;
pub use check::{CHECKS, Check, Probe, RangeInclusiveStatus, Target, When};
pub use definition::{Boot, Definition, Scripts, Visibility};
pub use diff::{Change, Effect, diff, needs_restart};
pub use files::{Damaged, FILE_BYTES, FILES, File, Files, PACKED_BYTES, TOTAL_BYTES};
pub use finding::{Finding, SETTINGS};
pub use process::{APPEARS_WITHIN, PROCESSES, Process, Scope, What};
pub use replicate::{EngineKind, Replicate};
pub use rule::{RULES, Rule};
pub use standby::On;
pub use template::{MIRROR_TEMPLATES, STANDBY_TEMPLATES, TEMPLATES, template, template_for};
pub use text::{text, toml_fact, unreadable_line};
pub use traffic::TrafficTables;
pub use tree::ATTRACT;
