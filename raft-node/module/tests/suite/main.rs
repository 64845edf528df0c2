//! Modules as people write them.

mod definition;
mod draft;
mod findings;
mod safekit;
mod saved;
