//! How a node enters its cluster, restarts, hands over its clients, and rejoins.

pub mod admission;
pub mod copies;
mod generations;
pub mod join;
pub mod keys;
mod macs;
pub mod measure;
mod newcomer;
pub mod presence;
pub mod program;
pub mod rejoin;
pub mod restart;

pub use generations::Generations;
pub use presence::Presence;
