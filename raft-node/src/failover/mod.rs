//! Detects failed nodes, and moves their clients. The decisions are made by [`farm_core::controller`] on the leader.

pub mod clients;
pub mod driver;
pub mod effects;
pub mod election;
pub mod fencing;
pub mod prober;
pub mod resets;
pub mod routed;
