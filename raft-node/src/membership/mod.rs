//! How a node enters its cluster, restarts, hands over its clients, and rejoins.

mod generations;
mod macs;
pub mod measure;
pub mod newcomer;
pub mod presence;
pub mod program;
pub mod rejoin;
pub mod restart;

pub use generations::Generations;
pub use presence::Presence;
