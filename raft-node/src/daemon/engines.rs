//! Starts the engines. Each one that cannot start returns its own [`Problem`].

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;

use farm_auth::random;
use farm_common::layout;
use farm_consensus::Handle;
use farm_core::apply::LEVEL;
use farm_core::id::Incarnation;
use farm_core::model::ModuleName;
use farm_core::{Fact, Problem, fact};
use farm_dataplane::realtime;
use farm_lease::socket::{LeaseSockets, refused};
use farm_lease::{LeaseHandle, Observation, Order};
use farm_store::LogStore;
use farm_traffic::{FilterHost, HostView};
use futures::future::BoxFuture;
use tokio::sync::mpsc;

use super::start::{MemberId, Setup};
use super::tasks::Tasks;
use crate::config::Config;
use crate::failover::fencing::Fencing;

pub(super) fn new_host(setup: &Setup, tasks: &Tasks) -> Result<FilterHost, Problem> {
    let MemberId { cluster, node } = setup.member_id;
    let identity =
        layout::Identity { cluster: cluster.0, node: node.0, layout: layout::LAYOUT_VERSION, reserved: 0 };
    let _urgent = tasks.enter_netlink();
    FilterHost::new(&setup.config.traffic(), identity)
        .map_err(|e| Problem::new("no_netlink", Fact::foreign(e), "systemctl start farmd"))
}

pub(super) fn bind_peers(config: &Config) -> Result<Vec<TcpListener>, Problem> {
    let bind = |ip: &IpAddr| {
        let address = SocketAddr::new(*ip, config.ports.peer);
        TcpListener::bind(address).map_err(|e| refused(*ip, config.ports.peer, "tcp", &e))
    };
    config.addresses.values().map(bind).collect()
}

pub(super) fn random_incarnation() -> Result<Incarnation, Problem> {
    random().map(Incarnation)
}

pub(super) fn start_lease(
    setup: &Setup,
    incarnation: Incarnation,
) -> Result<(LeaseHandle, mpsc::Receiver<Observation>), Problem> {
    let sockets = LeaseSockets::bind(&setup.config.addresses, setup.config.ports.lease)?;
    let identity =
        farm_lease::Identity { cluster: setup.member_id.cluster, me: setup.member_id.node, incarnation };
    farm_lease::spawn(identity, setup.credentials.lease_keys(), sockets).map_err(|e| {
        Problem::new(
            "no_lease_thread",
            fact!("no_lease_thread", "cannot start the lease thread: {error}", error = e),
            "systemctl status farmd",
        )
    })
}

pub(super) async fn start_raft(setup: &Setup, watch: Arc<Fencing>) -> Result<Handle, Problem> {
    let lease = watch.lease.clone();
    let options = farm_consensus::Options {
        me: setup.member_id.node,
        cluster: setup.member_id.cluster,
        level: LEVEL,
        credentials: setup.credentials.clone(),
        generation: setup.generation,
        timing: setup.timing,
        yields: setup.config.role == farm_core::model::Role::Witness,
        machine: setup.machine,
        store: Arc::new(setup.store.clone()) as Arc<dyn LogStore>,
        watch,
        on_thread_start: realtime::prefer,
        fatal: Arc::new(|reason| {
            // Abort, so that the lease expires: a node with a broken Raft must not keep accepting clients.
            tracing::error!("{reason}");
            std::process::abort();
        }),
    };
    let raft = Handle::start(options)
        .await
        .map_err(|e| Problem::new("raft_failed", e.to_fact(), "farmctl node join PEER"))?;
    lease.give(Order::Generation(raft.gate().generation()));
    if let Some(own) = raft.gate().runs().own() {
        // This is set only once per lease thread. A node that rejoins starts a new thread.
        let own = own.clone();
        let _ = lease.store.set(Box::new(move || own.mark()));
    }
    Ok(raft)
}

/// Connects the supervisor to the lease thread and to the virtual IPs.
pub(super) struct ModuleNetwork {
    pub lease: LeaseHandle,
    pub host: Arc<HostView>,
}

impl farm_supervisor::Network for ModuleNetwork {
    fn has_lease(&self) -> bool {
        self.lease.is_valid()
    }

    fn set_groups(&self, module: &ModuleName, groups: Vec<std::path::PathBuf>) {
        self.host.hosted.set_groups(module, groups);
    }

    fn add_addresses<'a>(&'a self, module: &'a ModuleName) -> BoxFuture<'a, ()> {
        Box::pin(self.host.hosted.prepare(module))
    }

    fn keep_addresses(&self, module: &ModuleName) {
        self.host.hosted.add(module);
    }

    fn release_addresses(&self, module: &ModuleName) {
        self.host.hosted.remove(module);
    }
}
