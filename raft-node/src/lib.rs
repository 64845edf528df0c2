//! `farmd`, the daemon of a Farm node: a library with a small `main`.
//!
//! "Parts of the daemon" in ARCHITECTURE.md lists its modules from top to bottom. None imports what stands above it.
#![forbid(unsafe_code)]

pub mod api;
pub mod arguments;
pub mod backup;
pub mod channels;
pub mod collect;
pub mod condition;
pub mod config;
pub mod daemon;
pub mod doctor;
pub mod drill;
pub mod driver;
pub mod effects;
pub mod http;
pub mod look;
pub mod measure;
pub mod member;
pub mod newcomer;
pub mod notify;
pub mod preflight;
pub mod recover;
pub mod rejoin;
pub mod replace;
pub mod restart;
pub mod restore;
pub mod run;
pub mod secret;
pub mod socket;
pub mod store;
pub mod tiebreak;
