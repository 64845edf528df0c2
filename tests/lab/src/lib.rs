//! Farms in network namespaces: nodes, a client, a router and a client behind it, with a packet observer and a demo. A
//! lab owns its namespaces, pins, processes and files. They are removed when the lab is taken down, when its owner
//! exits, or by the next lab after a crash.
#![deny(unsafe_code)]
// The print macros panic if the reader of a pipe has gone.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod access;
pub mod app;
pub mod bench;
pub mod binaries;
pub mod clock;
pub mod demo;
mod disk;
pub mod echo;
mod farmctl;
mod fault;
pub mod guardian;
mod lab;
pub mod machine;
pub mod names;
mod netns;
mod node;
pub mod page;
pub mod process;
pub mod record;
pub mod shell;
pub mod splits;
pub mod status;
mod subnets;
pub mod topology;
pub mod visit;
pub mod witness;

pub use access::Invitation;
pub use farmctl::{BUCKETS, Condition, Life, ModuleStatus, NodeStatus, Share, Status, WEB_MODULE};
pub use fault::Fault;
pub use lab::{Lab, Mode, Profile, Spec, down, exists, sweep};
pub use names::{FIRST_VIP, FIRST_VIP6, Family, LabName, Network, Place};
pub use netns::NetNs;
pub use node::{WEB_PORT, tail};
pub use subnets::{HOP_PORT, Routing};
