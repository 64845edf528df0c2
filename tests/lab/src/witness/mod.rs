//! The packet observer: determines from the wire which node accepted what, without trusting filter or daemon. A
//! SYN-ACK, RST, echo reply or UDP reply that leaves a node from the virtual IP proves an acceptance. Frames captured
//! behind the filter are checked too. All namespaces share one clock, so acceptances are totally ordered.

mod acceptance;
mod bytes;
mod frame;
mod icmp;
mod judge;
mod neighbour;
mod packet;
mod syn;
mod tap;
mod time;

pub use acceptance::{Acceptance, Kind, acceptances};
pub use frame::{Content, Frame, Mac, Segment};
pub use icmp::{Icmp, Message, Quoted};
pub use judge::{Case, Criterion, Expected, SYNS_MIN, Verdict, Violation, Window, judge};
pub use neighbour::{Neighbour, Speech};
pub use syn::{Outcome, RunningSyns, Syn, SynStream, outcomes, owners};
pub(crate) use syn::{internet_checksum, packet};
pub use tap::{Heading, Side, Sighting, Testimony, Witness};
pub use time::BootTime;
