//! Whether a server serves the clients of a service.

mod obstacle;

pub use obstacle::{Listener, LocalFacts, Obstacle, Site};
