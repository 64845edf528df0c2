//! Explicit-state model checking of the production code in small configurations.

pub mod mirror;
pub mod protocol;
mod search;
pub mod standby;
pub mod store;
pub mod two;
