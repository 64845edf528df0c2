//! Chaos testing: faults ([`nemesis`]), invariants ([`invariant`]), and the environments that run them.
//!
//! [`world::sim`] simulates a whole cluster in one thread and in virtual time. It runs the production state machines of
//! `farm-core` with an abstract replicated log and a fake filter that calls `farm-common`. A [`schedule::Schedule`]
//! holds all faults and is generated from a seed, so every run is exactly reproducible. The program `farm-chaos`
//! (`jepsen/harness`) injects the same faults into real farms.
#![forbid(unsafe_code)]

pub mod campaign;
pub mod coverage;
pub mod invariant;
pub mod model;
pub mod nemesis;
pub mod schedule;
pub mod world;
