//! A node's telemetry: the [`journal`] of events, which also go to journald, and [`histogram`]s of durations.
#![forbid(unsafe_code)]

pub mod histogram;
pub mod journal;
mod journald;
