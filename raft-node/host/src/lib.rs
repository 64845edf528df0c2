//! Farm's access to the host. Network: links, addresses, sysctls, neighbours, ARP, neighbour discovery and socket
//! lists. Processes: scripts, cgroups, logs and liveness. It also runs health checks.
//!
//! Everything acts in the network namespace of the thread that opens the handle ([`Netlink`],
//! [`Announcer`](announce::Announcer), [`SockDiag`](sockets::SockDiag)) or makes the call. No
//! function touches the filter; the order of the steps (guard, filter, settings, address; reverse
//! to stop) is the caller's.

#![deny(unsafe_code)]

mod arp;
mod diag_message;
mod error;
mod ethtool;
mod event;
mod helper;
mod icmp;
mod ndp;
mod netlink;
mod packet;
mod random;
mod thread;
mod watch;

pub mod address;
pub mod announce;
pub mod applog;
pub mod cgroup;
pub mod check;
pub mod claim;
pub mod established;
pub mod export;
pub mod fdb;
pub mod handshake;
pub mod huge_pages;
pub mod installed;
pub mod links;
pub mod multicast;
pub mod neighbour;
pub mod pause;
pub mod policy;
pub mod probe;
pub mod processes;
pub mod quota;
pub mod reach;
pub mod route;
pub mod router;
pub mod script;
pub mod sockets;
pub mod syntax;
pub mod sysctl;
pub mod systemd;
pub mod tickle;
pub mod tunnel;

pub use error::Error;
pub use farm_files as file;
pub use netlink::Netlink;
pub use random::random;
pub use thread::blocking;

// The frames of `announce` and `probe`, for code that inspects captured traffic.
pub use arp::{ArpOperation, ArpPacket};
pub use ndp::{NdpMessage, NdpPacket};

/// An Ethernet address, in the order of transmission.
pub type Mac = [u8; 6];
