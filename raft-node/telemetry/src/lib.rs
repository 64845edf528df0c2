//! A node's telemetry: the [`journal`] of events, which also go to journald, the [`history`] of its traffic, and
//! [`histogram`]s of durations.
//! [`redact`] keeps secrets out of everything that the node reports.
#![forbid(unsafe_code)]

pub mod histogram;
pub mod history;
pub mod journal;
mod journald;
pub mod redact;
