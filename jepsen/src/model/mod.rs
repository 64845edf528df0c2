//! Explicit-state model checking of the production code in small configurations.

pub mod mirror;
pub mod protocol;
pub mod two;
