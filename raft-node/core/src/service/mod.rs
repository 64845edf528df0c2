//! Whether a server serves the clients of a service (docs/adr/0037-servers-measure-their-clients.md).
//!
//! Clients control the counters, so counters alone never decide: a local fact or a peer's attempt must confirm them.

mod forwarding;
mod obstacle;
mod recheck;
mod source;
mod standing;
mod watch;

pub use forwarding::{PeerWatch, is_lost};
pub use obstacle::{Listener, LocalFacts, Obstacle, Refused, Site, label};
pub use recheck::Recheck;
pub use source::{ProbeSource, probe_source};
pub use standing::{FIRST_PAUSE, Standing, Standings};
pub use watch::{Fault, ServiceWatch};
