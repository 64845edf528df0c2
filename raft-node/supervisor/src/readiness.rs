//! Reports to the cluster whether an application accepts clients on this node, and waits for the change to take effect.

use std::sync::Arc;
use std::time::Duration;

use farm_core::command::{Body, Command};
use farm_core::id::NodeId;
use farm_core::model::{Module, ModuleName, Readiness};
use farm_core::state::{ClusterState, Snapshot};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::Context;
use crate::keeper::standby::has_successor;
use crate::mirror::peer_can_serve;

/// How long a step waits for its readiness to take effect. Continuing is safe: without a quorum this node has no lease, and
/// serves no clients.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a proposal was refused or failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The readiness that the keeper wants; `None` until it has determined one. The agreed state follows shortly after, provided
/// there is a quorum.
pub type Wanted = watch::Sender<Option<Readiness>>;

/// Proposes `wanted` whenever it is set and differs from the agreed state. Returns when Raft shuts down.
pub async fn publish(
    context: Arc<Context>,
    name: ModuleName,
    mut wanted: watch::Receiver<Option<Readiness>>,
) {
    let mut states = context.cluster.states();
    loop {
        let want = *wanted.borrow_and_update();
        let known = readiness(&states.borrow_and_update(), &name, context.cluster.me());
        let Some(want) = want.filter(|want| known.is_some_and(|known| known != *want)) else {
            tokio::select! {
                changed = states.changed() => if changed.is_err() { return },
                changed = wanted.changed() => if changed.is_err() { return },
            }
            continue;
        };
        let body =
            Body::ModuleReadiness { module: name.clone(), node: context.cluster.me(), readiness: want };
        // A newer value replaces a proposal that is still waiting for a leader.
        let accepted = tokio::select! {
            accepted = context.proposer.propose_and_learn(Command::any(body)) => accepted.is_ok_and(|p| p.refused.is_none()),
            changed = wanted.changed() => if changed.is_err() { return } else { true },
        };
        if !accepted {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// This node's readiness in the agreed state; `None` if there is no such application.
fn readiness(snapshot: &Snapshot, name: &ModuleName, me: NodeId) -> Option<Readiness> {
    let module = snapshot.state.modules.get(name)?;
    module.definition.as_ref()?.application.as_ref()?;
    Some(module.readiness(me))
}

/// Opens and closes one module for clients on this node.
#[derive(Clone)]
pub struct Gate {
    /// Provides the agreed state.
    pub context: Arc<Context>,
    /// The module.
    pub name: ModuleName,
    /// The value that [`publish`] proposes.
    pub wanted: Wanted,
}

impl Gate {
    /// Starts accepting clients.
    pub async fn open(&self) {
        self.wanted.send_replace(Some(Readiness::Open));
        self.until(PUBLISH_TIMEOUT, |_, m| m.readiness(self.context.cluster.me()) == Readiness::Open).await;
    }

    /// Stops accepting clients. With `drain`, first waits until the open connections end, that timeout expires, or `hurry`
    /// is set.
    pub async fn close(&self, drain: Option<Duration>, mut hurry: watch::Receiver<bool>) {
        if let Some(limit) = drain {
            self.wanted.send_replace(Some(Readiness::Closing));
            tokio::select! {
                () = self.until(limit, |s, m| !is_party(m, self.context.cluster.me()) || self.is_last(s, m)) => {}
                // An overruled node receives no client traffic, so there is nothing to drain.
                _ = self.context.cluster.overruled() => {}
                () = self.stays_without_lease() => {}
                _ = hurry.wait_for(|hurried| *hurried) => {}
            }
        }
        self.shut();
        let me = self.context.cluster.me();
        let closed = |s: &ClusterState, m: &Module| {
            m.readiness(me) == Readiness::Closed && (!owns(m, me) || self.is_last(s, m))
        };
        self.until(PUBLISH_TIMEOUT, closed).await;
    }

    /// Returns when this node has had no lease for [`PUBLISH_TIMEOUT`]. It has no clients then, and may never learn of a move.
    async fn stays_without_lease(&self) {
        let mut leased = Instant::now();
        while leased.elapsed() < PUBLISH_TIMEOUT {
            tokio::time::sleep(RETRY_INTERVAL).await;
            if self.context.network.has_lease() {
                leased = Instant::now();
            }
        }
    }

    /// Stops accepting clients, without waiting for the change to take effect.
    pub fn shut(&self) {
        self.wanted.send_replace(Some(Readiness::Closed));
    }

    /// Whether no other node can take over the clients, because none may serve them and is reachable.
    fn is_last(&self, state: &ClusterState, module: &Module) -> bool {
        let cluster = &self.context.cluster;
        let mut others = state.nodes.values().filter(|node| node.id != cluster.me());
        !others.any(|node| state.may_serve(node, module) && cluster.absence_in(state, node.id).is_none())
    }

    /// Whether this node is the only one that could serve the module.
    pub fn is_alone(&self) -> bool {
        let snapshot = self.context.cluster.snapshot();
        let state = &snapshot.state;
        if state.mirror(&self.name).is_ok() {
            return !peer_can_serve(&self.context.cluster, &self.name);
        }
        let takes_part =
            state.nodes.get(&self.context.cluster.me()).is_some_and(|node| state.takes_part(node));
        takes_part && !has_successor(&self.context.cluster, state, &self.name)
    }

    async fn until(&self, limit: Duration, holds: impl Fn(&ClusterState, &Module) -> bool) {
        let mut states = self.context.cluster.states();
        let there = |s: &Arc<Snapshot>| {
            self.context.cluster.is_shut_out()
                || s.state.modules.get(&self.name).is_none_or(|m| !m.has_application() || holds(&s.state, m))
        };
        if timeout(limit, states.wait_for(there)).await.is_err() {
            tracing::warn!(module = %self.name, "the clients of a module were not moved within {limit:?}");
        }
    }
}

fn owns(module: &Module, me: NodeId) -> bool {
    module.assignment.iter().any(|b| b.current == Some(me))
}

fn is_party(module: &Module, me: NodeId) -> bool {
    module.assignment.iter().any(|b| b.parties().any(|n| n == me))
}
