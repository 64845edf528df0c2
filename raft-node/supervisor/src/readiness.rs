//! Tells the cluster whether a module's application serves on this node, and waits for what comes of it.

use std::sync::Arc;
use std::time::Duration;

use farm_core::command::{Body, Command};
use farm_core::id::NodeId;
use farm_core::model::{Module, ModuleName, Readiness};
use farm_core::state::{ClusterState, Snapshot};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::Context;

/// How long a step waits for the cluster to know: without a majority this node has no lease either, and serves nobody.
const KNOWN_MAX: Duration = Duration::from_secs(5);
/// Pause after a refusal, or where the log cannot be reached.
const AGAIN: Duration = Duration::from_millis(200);

/// Whether clients may come here, as the keeper of a module has it; nothing until it has looked. The cluster knows it a moment
/// later, and without a quorum not at all.
pub type Wanted = watch::Sender<Option<Readiness>>;

/// Says what `wanted` holds until the cluster has it, again whenever it has something else; nothing while it holds
/// nothing. Ends with Raft.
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
        // What is wanted by now counts, not what was wanted when a leader was looked for.
        let said = tokio::select! {
            said = context.proposer.propose_and_learn(Command::any(body)) => said.is_ok_and(|p| p.refused.is_none()),
            changed = wanted.changed() => if changed.is_err() { return } else { true },
        };
        if !said {
            tokio::time::sleep(AGAIN).await;
        }
    }
}

/// Whether clients are sent to this node, as the cluster has it; `None` where it has no such application.
fn readiness(snapshot: &Snapshot, name: &ModuleName, me: NodeId) -> Option<Readiness> {
    let module = snapshot.state.modules.get(name)?;
    module.definition.as_ref()?.application.as_ref()?;
    Some(module.readiness(me))
}

/// The traffic of one module on this node.
#[derive(Clone)]
pub struct Gate {
    /// Where it is told.
    pub context: Arc<Context>,
    /// Which.
    pub name: ModuleName,
    /// What [`publish`] says.
    pub wanted: Wanted,
}

impl Gate {
    /// Lets clients in.
    pub async fn open(&self) {
        self.wanted.send_replace(Some(Readiness::Open));
        self.until(KNOWN_MAX, |_, m| m.readiness(self.context.cluster.me()) == Readiness::Open).await;
    }

    /// Lets nobody new in; with a drain returns when connections that are open have ended, `drain` is over, or `hurry`.
    pub async fn close(&self, drain: Option<Duration>, mut hurry: watch::Receiver<bool>) {
        if let Some(limit) = drain {
            self.wanted.send_replace(Some(Readiness::Closing));
            tokio::select! {
                () = self.until(limit, |s, m| !is_party(m, self.context.cluster.me()) || self.is_last(s, m)) => {}
                // Nothing that clients send comes here any more.
                _ = self.context.cluster.overruled() => {}
                _ = hurry.wait_for(|hurried| *hurried) => {}
            }
        }
        self.shut();
        let me = self.context.cluster.me();
        let closed = |s: &ClusterState, m: &Module| {
            m.readiness(me) == Readiness::Closed && (!owns(m, me) || self.is_last(s, m))
        };
        self.until(KNOWN_MAX, closed).await;
    }

    /// Lets nobody in, without waiting for what comes of it.
    pub fn shut(&self) {
        self.wanted.send_replace(Some(Readiness::Closed));
    }

    /// Nobody else could take its clients: no other node has it open, or those that have are gone.
    fn is_last(&self, state: &ClusterState, module: &Module) -> bool {
        let context = &self.context;
        let others =
            state.nodes.values().filter(|node| node.id != context.cluster.me() && state.takes_part(node));
        let serves =
            |id| module.readiness(id) == Readiness::Open && context.cluster.absence_in(state, id).is_none();
        !others.map(|node| node.id).any(serves)
    }

    /// Whether clients of it can go to this node only, if to any.
    pub fn is_alone(&self) -> bool {
        let snapshot = self.context.cluster.snapshot();
        let state = &snapshot.state;
        let takes_part =
            state.nodes.get(&self.context.cluster.me()).is_some_and(|node| state.takes_part(node));
        takes_part && state.modules.get(&self.name).is_some_and(|module| self.is_last(state, module))
    }

    async fn until(&self, limit: Duration, holds: impl Fn(&ClusterState, &Module) -> bool) {
        let mut states = self.context.cluster.states();
        let there = |s: &Arc<Snapshot>| s.state.modules.get(&self.name).is_none_or(|m| holds(&s.state, m));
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
