//! The connections of [`crate::Peers`]: one for each node and purpose, opened when it is first used.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use farm_core::id::NodeId;
use farm_core::lease;
use farm_core::model::Profile;
use tokio::runtime;
use tonic::{Response, Status};

use crate::dial::Timeouts;
use crate::{CallError, Client, Cluster, Endpoint, Gate, Link, Timing};

/// What a call is for. Each has its own connection, so that a slow one never holds up another kind.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Purpose {
    Propose,
    /// A proposal that cannot be repeated.
    ProposeOnce,
    Expiry,
    Drain,
    Fetch,
    Look,
    Modules,
    Logs,
    History,
    Examine,
    Probe,
    Service,
    Lists,
}

impl Purpose {
    /// Whether a late answer is better than a failure. The other calls are soon repeated, perhaps to another node.
    fn is_patient(self) -> bool {
        !matches!(self, Self::Propose | Self::Expiry | Self::Drain | Self::Lists)
    }

    fn timeouts(self, timing: Timing, profile: Profile) -> Timeouts {
        // A person waits for probes and examinations, and a busy server answers late. Other calls must not wait for a dead one.
        let connect = if matches!(self, Self::Probe | Self::Examine) {
            Duration::from_secs(1)
        } else {
            timing.connect_timeout()
        };
        if self.is_patient() {
            Timeouts::patient(connect, Duration::from_nanos(lease::Timing::of(profile).lease.0))
        } else {
            Timeouts::prompt(connect)
        }
    }
}

/// Clones share the connections.
#[derive(Clone)]
pub(crate) struct Connections {
    gate: Gate,
    cluster: Cluster,
    links: Arc<Mutex<Links>>,
    /// Runs the connections. The runtime of the caller may be the one that a flood of clients keeps busy.
    runtime: runtime::Handle,
}

type Links = BTreeMap<(NodeId, Purpose), Arc<tokio::sync::Mutex<Link>>>;

impl Connections {
    /// The connections will run on the current runtime.
    pub(crate) fn new(gate: Gate, cluster: Cluster) -> Self {
        Self { gate, cluster, links: Arc::default(), runtime: runtime::Handle::current() }
    }

    /// Calls a node at its current address. A patient call tries each address until it has a connection.
    pub(crate) async fn call<T, F, Fut>(
        &self,
        to: (NodeId, Purpose),
        wait: Duration,
        call: F,
    ) -> Result<T, CallError>
    where
        F: FnOnce(Client) -> Fut + Clone,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let link = self.link(to);
        let mut link = link.lock().await;
        let endpoint = self.cluster.snapshot().state.nodes.get(&to.0).map(Endpoint::of).unwrap_or_default();
        link.redirect(&endpoint, to.1.timeouts(self.timing(), self.cluster.snapshot().state.profile));
        let wait = self.timeout(wait);
        let addresses = if to.1.is_patient() { endpoint.0.len() } else { 1 };
        // A failover waits for expiry reports, so they stay on its urgent runtime.
        let runtime = (to.1 != Purpose::Expiry).then_some(&self.runtime);
        let mut answer = pin!(async {
            for _ in 1..addresses {
                match link.call(wait, call.clone()).await {
                    Err(CallError::Unreachable { was_connected: false, .. }) => {}
                    answer => return answer,
                }
            }
            link.call(wait, call).await
        });
        poll_fn(|context| {
            let _entered = runtime.map(runtime::Handle::enter);
            answer.as_mut().poll(context)
        })
        .await
    }

    /// Like [`Self::call`], for a question that changes nothing. If the connection breaks, another address may work.
    pub(crate) async fn call_with_retry<T, F, Fut>(
        &self,
        to: (NodeId, Purpose),
        wait: Duration,
        call: F,
    ) -> Result<T, CallError>
    where
        F: FnOnce(Client) -> Fut + Clone,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        match self.call(to, wait, call.clone()).await {
            Err(CallError::Unreachable { was_connected: true, .. }) => self.call(to, wait, call).await,
            answer => answer,
        }
    }

    /// Extends `wait` to the time that a call to a distant member may take.
    pub(crate) fn timeout(&self, wait: Duration) -> Duration {
        wait.max(self.timing().call_timeout_min())
    }

    fn timing(&self) -> Timing {
        self.cluster.timing().or_slower(self.cluster.snapshot().state.profile)
    }

    fn link(&self, to: (NodeId, Purpose)) -> Arc<tokio::sync::Mutex<Link>> {
        // Poisoning is harmless: the map is always consistent.
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        let link = || Link::new(self.gate.clone(), Some(to.0), Endpoint::default());
        let fresh = || Arc::new(tokio::sync::Mutex::new(link()));
        links.entry(to).or_insert_with(fresh).clone()
    }
}
