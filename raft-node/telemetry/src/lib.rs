//! A node's telemetry: the [`journal`] of events, which also go to journald, and [`histogram`]s of durations.
//! [`redact`] keeps secrets out of everything that the node reports.
#![forbid(unsafe_code)]

pub mod histogram;
pub mod journal;
mod journald;
pub mod redact;
