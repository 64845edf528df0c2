//! Keeps a node with an outdated generation or store from serving clients and from granting leases.

use std::sync::Arc;
use std::time::Duration;

use farm_consensus::{Cluster, Denied, Handle, Peers};
use farm_core::code::EventCode;
use farm_core::id::NodeId;
use farm_core::state::Snapshot;
use farm_lease::{LeaseHandle, Order};
use farm_telemetry::journal::Journal;

use crate::tiebreak::TieBreaker;

/// Interval between retries to propose a takeover; much shorter than clients notice.
const PROPOSE_RETRY: Duration = Duration::from_millis(5);
/// Interval between calls to peers.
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
    /// Ends the lease when a peer has a higher generation, or a different one with the same number, because this node's
    /// state may be outdated.
    pub async fn end_lease_on_conflict(self) {
        let mut trouble = self.raft.gate().trouble();
        let Ok(denied) = trouble.wait_for(Option::is_some).await.map(|d| d.as_ref().map(Denied::to_fact))
        else {
            return;
        };
        // This is permanent: a local repair must not make the node accept clients again.
        self.lease.give(Order::End);
        self.journal.note_about(EventCode::PeersAtOdds, "cluster", denied.unwrap_or_default(), "");
    }

    /// Calls the overruled nodes. A node that has also continued alone calls no other node: the first message shows both
    /// which generation is higher.
    async fn call_overruled(&self) {
        let snapshot = self.cluster.snapshot();
        self.peers.looks(snapshot.state.awaited().map(|n| n.id)).await;
    }

    /// On the leader, calls the overruled nodes periodically while there are any.
    pub async fn poll_overruled(self) {
        let mut states = self.cluster.states();
        while states.wait_for(|s| s.state.awaited().next().is_some()).await.is_ok() {
            if self.cluster.leads() {
                self.call_overruled().await;
            }
            tokio::time::sleep(CALL_EVERY).await;
        }
    }

    /// A daemon that started without a valid lease requests none until it knows the leader. Its log may be outdated,
    /// and so may the logs of nodes that start with it.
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
            () = self.verified_by_leader() => {}
            () = self.verified_by_electors() => {}
        }
        self.lease.give(Order::StoreVerified);
    }

    /// Returns when the leader, which has the newest state, accepts this run.
    async fn verified_by_leader(&self) {
        let (mut role, mut verified_by) = (self.cluster.roles(), self.raft.gate().verified_by());
        loop {
            let leader = role.borrow_and_update().leader;
            let verified =
                |by: NodeId| by == self.cluster.me() || verified_by.borrow_and_update().contains(&by);
            if leader.is_some_and(verified) {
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
    async fn verified_by_electors(&self) {
        loop {
            let mut others = self.cluster.snapshot().state.electors.all();
            others.remove(&self.cluster.me());
            self.peers.looks(others.iter().copied()).await;
            let verified = !others.is_disjoint(&self.raft.gate().verified_by().borrow());
            if verified && self.cluster.trouble().is_none() && self.cluster.role().leader.is_none() {
                return;
            }
            tokio::time::sleep(CALL_EVERY).await;
        }
    }

    /// On the leader, proposes a takeover that is not in the agreed state yet. Ends with Raft.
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
                // A leader that has just lost its quorum rejects proposals until it knows that it has one again.
                tracing::debug!(%error, "the take-over is not in the log yet; retrying");
                tokio::time::sleep(PROPOSE_RETRY).await;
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
