//! `farmd`, the daemon of a Farm node: a library with a small `main`.
//!
//! "Parts of the daemon" in ARCHITECTURE.md lists its modules in layers. A module imports only from the layers below it.
#![forbid(unsafe_code)]

mod api;
pub mod arguments;
mod channels;
mod config;
mod daemon;
mod failover;
mod handles;
mod health;
mod membership;
mod metrics;
mod operations;
mod preflight;
mod run;
mod store;
mod tiebreak;
