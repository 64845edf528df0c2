//! Modules as people write them.

mod definition;
mod draft;
mod findings;
mod mirror;
mod ports;
mod routed;
mod safekit;
mod saved;
mod standby;
mod watchers;
