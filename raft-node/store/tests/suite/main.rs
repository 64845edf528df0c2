//! The durable log.

mod behaviour;
mod common;
mod disk;
mod large_batch;
