//! Keeps a node with an outdated generation or store from serving clients and from granting leases.

use std::sync::Arc;
use std::time::Duration;

use farm_consensus::{Cluster, Handle, Peers};
use farm_core::id::NodeId;
use farm_core::state::Snapshot;
use farm_lease::{LeaseHandle, Order};
use farm_telemetry::journal::Journal;
use futures::future::join_all;

use crate::tiebreak::TieBreaker;

/// Between two tries to say it: a fraction of what a client notices.
const SAY_AGAIN: Duration = Duration::from_millis(5);
/// Between two calls to the overruled nodes.
const CALL_EVERY: Duration = Duration::from_secs(1);

/// Compares the generation and the store of this node with what its peers know.
#[derive(Clone)]
pub struct Generations {
    /// The agreed state, and the leader.
    pub cluster: Cluster,
    /// Calls nodes.
    pub peers: Peers,
    /// Records events.
    pub journal: Journal,
    /// The replicated log.
    pub raft: Handle,
    /// The lease of this node.
    pub lease: LeaseHandle,
    /// The tie-break.
    pub tie_break: Arc<TieBreaker>,
}

impl Generations {
    /// A peer with a higher generation, or another one of the same number: what this node knows may be over.
    pub async fn end_lease_on_conflict(self) {
        let mut trouble = self.raft.gate().trouble();
        let Ok(denied) = trouble.wait_for(Option::is_some).await.map(|d| d.as_ref().map(ToString::to_string))
        else {
            return;
        };
        // For good: what was repaired here must not open it again.
        self.lease.give(Order::End);
        self.journal.note_about("peers_at_odds", "cluster", denied.unwrap_or_default(), "");
    }

    /// Calls the overruled nodes. A node that has also continued alone calls no other node: the first message shows both
    /// which generation is higher.
    async fn call_overruled(&self) {
        let snapshot = self.cluster.snapshot();
        join_all(snapshot.state.awaited().map(|n| self.peers.look(n.id))).await;
    }

    /// The same periodically, while there are any.
    pub async fn poll_overruled(self) {
        let mut states = self.cluster.states();
        while states.wait_for(|s| s.state.awaited().next().is_some()).await.is_ok() {
            if self.cluster.leads() {
                self.call_overruled().await;
            }
            tokio::time::sleep(CALL_EVERY).await;
        }
    }

    /// A run that found no lease in force asks for none before it knows who leads: what it has in its log may be long over,
    /// and others that start with it may believe the same.
    pub async fn renew_once_leader_known(self) {
        let led = self.cluster.roles().wait_for(|role| role.leader.is_some()).await.is_ok();
        if led && self.catch_up().await {
            self.call_overruled().await;
            self.tie_break.resume_licence();
            self.lease.give(Order::LeaderKnown);
        }
    }

    /// Returns when this node, if it leads, has applied all that was in its log; `false` when Raft has ended.
    async fn catch_up(&self) -> bool {
        let mut states = self.cluster.states();
        let is_own = |s: &Arc<Snapshot>| {
            let led =
                self.cluster.role().leadership.filter(|leadership| leadership.leader == self.cluster.me());
            led.is_none_or(|leadership| s.last_applied.by == leadership)
        };
        states.wait_for(is_own).await.is_ok()
    }

    /// A run grants no leases before other members have checked its store: a store that went back in time has forgotten to
    /// which nodes it must not grant one.
    pub async fn grant_once_verified(self) {
        tokio::select! {
            () = self.believed_by_leader() => {}
            () = self.believed_by_electors() => {}
        }
        self.lease.give(Order::StoreVerified);
    }

    /// Returns when the leader, which knows most, accepts this run.
    async fn believed_by_leader(&self) {
        let (mut role, mut verified_by) = (self.cluster.roles(), self.raft.gate().verified_by());
        loop {
            let leader = role.borrow_and_update().leader;
            let believed =
                |by: NodeId| by == self.cluster.me() || verified_by.borrow_and_update().contains(&by);
            if leader.is_some_and(believed) {
                return;
            }
            let changed = tokio::select! {
                changed = role.changed() => changed,
                changed = verified_by.changed() => changed,
            };
            if changed.is_err() {
                // Raft has ended.
                return std::future::pending().await;
            }
        }
    }

    /// Without a leader: returns when every other elector was asked, and none of those that answered refuses this run.
    async fn believed_by_electors(&self) {
        loop {
            let mut others = self.cluster.snapshot().state.electors.all();
            others.remove(&self.cluster.me());
            join_all(others.iter().map(|id| self.peers.look(*id))).await;
            let believed = !others.is_disjoint(&self.raft.gate().verified_by().borrow());
            if believed && self.cluster.trouble().is_none() && self.cluster.role().leader.is_none() {
                return;
            }
            tokio::time::sleep(CALL_EVERY).await;
        }
    }

    /// Whenever this node leads, and the state does not say yet by which decision, proposes it. It ends with Raft.
    pub async fn propose_takeovers(self) {
        let (mut role, mut state, mut decided) =
            (self.cluster.roles(), self.cluster.states(), self.raft.decisions());
        loop {
            role.mark_unchanged();
            state.mark_unchanged();
            decided.mark_unchanged();
            let leads = role.borrow().leader == Some(self.cluster.me());
            if let Some(command) = self.raft.pending_takeover().filter(|_| leads)
                && let Err(error) = self.raft.propose(command).await
            {
                // A leader that has just had no majority takes nothing until it knows that it has one again.
                tracing::debug!(%error, "the take-over is not in the log yet; retrying");
                tokio::time::sleep(SAY_AGAIN).await;
                continue;
            }
            let changed = tokio::select! {
                changed = role.changed() => changed,
                changed = state.changed() => changed,
                changed = decided.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }
}
