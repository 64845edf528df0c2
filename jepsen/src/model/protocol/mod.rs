//! Leases, changes and changes of electors: every reachable state of a few nodes, two buckets and some entries.
//!
//! The model runs the code of the core: [`farm_core::lease::Elector`], [`farm_core::lease::Holder`],
//! [`farm_core::controller::evidence::Reports`], [`farm_core::state::ClusterState::apply`],
//! [`farm_core::table::render`], and `farm_common::decide` for every combination of tables. The log is abstract
//! ([`steps`]). There is no controller: any valid command may be proposed. One of two voters may take over ([`pair`],
//! [`alone`]). docs/model.md says what is left out.
//!
//! The search uses no library, because library checkers clone and hash whole states, and a state here holds a dozen
//! machines with trees and strings. Instead, machines are interned ([`pool`]), steps are cached per machine and input
//! ([`leases`], [`book`]), and a state is a row of ids that is stored as a 64-bit fingerprint ([`super::store`]). Library
//! checkers also use their own threads, on which planted bugs are not enabled.

pub mod alone;
pub mod book;
pub mod choices;
pub mod clock;
pub mod config;
pub mod configs;
pub mod judge;
pub mod leases;
mod menu;
pub mod pair;
pub mod pool;
pub mod reached;
pub mod search;
pub mod setup;
pub mod state;
pub mod steps;
pub mod units;
