//! What the supervisor needs from the daemon.

use std::path::PathBuf;
use std::sync::Arc;

use farm_consensus::{Cluster, Proposer};
use farm_core::model::ModuleName;
use farm_telemetry::journal::Journal;
use futures::future::BoxFuture;

/// The handles and settings that all modules of a node share.
pub struct Context {
    /// Provides the definitions of the modules.
    pub cluster: Cluster,
    /// Reports to the cluster whether an application accepts clients.
    pub proposer: Proposer,
    /// Records events.
    pub journal: Journal,
    /// The lease and the virtual IPs of this node.
    pub network: Arc<dyn Network>,
    /// The name of the node, and paths.
    pub settings: Settings,
}

/// The settings that the daemon passes to this crate.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The name of this node.
    pub name: String,
    /// The files and logs of modules are below it.
    pub data_dir: PathBuf,
    /// The daemon's Unix socket, which scripts call.
    pub socket: PathBuf,
    /// Directory below the cgroup2 mount in which applications run; `None` leaves the choice to systemd.
    pub cgroup: Option<String>,
    /// The daemon's program, which also writes the application logs.
    pub program: PathBuf,
}

/// The lease and the virtual IPs of this node.
pub trait Network: Send + Sync {
    /// Whether this node has a lease now.
    fn has_lease(&self) -> bool;

    /// Names the control groups of `module`, whose processes always reach its virtual IPs on this node.
    fn set_groups(&self, module: &ModuleName, groups: Vec<PathBuf>);

    /// Adds the virtual IPs of `module`, and returns when its application can listen on them.
    fn add_addresses<'a>(&'a self, module: &'a ModuleName) -> BoxFuture<'a, ()>;

    /// Keeps the virtual IPs of `module`, whose application already runs.
    fn keep_addresses(&self, module: &ModuleName);

    /// The application of `module` has stopped, and does not need its virtual IPs any more.
    fn release_addresses(&self, module: &ModuleName);
}
