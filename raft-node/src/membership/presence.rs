//! How a member hands over before a planned stop, and announces its return.

use std::sync::Arc;
use std::time::Duration;

use farm_consensus::{Cluster, Proposer};
use farm_core::code::EventCode;
use farm_core::command::Body;
use farm_core::id::NodeId;
use farm_core::model::{Membership, Node, Role};
use farm_core::state::Snapshot;
use farm_core::{Fact, fact};
use farm_lease::LeaseHandle;
use farm_telemetry::journal::{Journal, now_ms};
use farm_traffic::HostView;
use tokio::time::Instant;

/// How long a planned stop waits for its buckets and flows to move. Then it stops anyway, and records an event. This is
/// shorter than the stop timeout of the service manager.
pub const HAND_OVER_MAX: Duration = Duration::from_secs(110);

/// How long it then waits for another leader. Waiting longer would be no faster than an election.
const LEADER_WAIT: Duration = Duration::from_secs(1);

/// Interval for reading the wall clock while waiting for a time, because the clock may be set.
const CLOCK_EVERY: Duration = Duration::from_secs(10);

/// Interval at which a stopping node checks whether the others still respond.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// How long a node that is being stopped waits until the others have a quorum without its vote: longer than they need to
/// remove the vote of a node that has just died.
const UNNEEDED_MAX: Duration = Duration::from_secs(15);

/// How long a node that is being stopped waits for another server that could take over its clients: two nodes that are
/// stopped together must not wait for each other.
const ALONE_MAX: Duration = Duration::from_secs(5);

/// A role with its article.
fn with_article(role: Role) -> Fact {
    match role {
        Role::Server => fact!("a_server", "a server"),
        Role::Witness => fact!("a_witness", "a witness"),
    }
}

/// Keeps the entry of this node in the agreed state up to date.
#[derive(Clone)]
pub struct Presence {
    /// The agreed state, and the leader.
    pub cluster: Cluster,
    /// Proposes commands.
    pub proposer: Proposer,
    /// Records events.
    pub journal: Journal,
    /// The lease of this node.
    pub lease: LeaseHandle,
    /// The filter and the interfaces of this node.
    pub host: Arc<HostView>,
}

impl Presence {
    /// After a restart: reports the current addresses of this node, and that it is back. It must be cancelled before
    /// [`Presence::hand_over`], which it would undo.
    pub async fn announce_return(self, now: Node) {
        if self.update_own_entry(now).await.is_some() {
            self.clear_away_mark().await;
        }
    }

    /// Updates this node's entry in the agreed state. Returns `None` when Raft has ended.
    async fn update_own_entry(&self, now: Node) -> Option<()> {
        let known = self.own_entry(|_| true).await?;
        if known.name != now.name {
            let text = fact!(
                "name_changed",
                "farmd.toml has the name {configured}, but the cluster knows this node as {known}: the cluster's name is used until the node leaves",
                configured = now.name,
                known = known.name
            );
            self.journal.note_about(EventCode::NameChanged, &known.name, text, "");
        }
        if known.role != now.role {
            let (told, known) = (with_article(now.role), with_article(known.role));
            let text = fact!(
                "role_changed",
                "this daemon was started as {told}, but the cluster knows it as {known}: it keeps that role until it leaves",
                told,
                known
            );
            self.journal.note_about(EventCode::RoleChanged, &now.name, text, "");
        }
        let links = if known.role == Role::Witness { Vec::new() } else { now.links };
        let current = Node {
            id: self.cluster.me(),
            membership: known.membership,
            role: known.role,
            name: known.name.clone(),
            room: known.room.clone(),
            links,
            ..now
        };
        if !current.shares_address(&known) {
            self.proposer.insist_at_all(Body::NodeUpdate(current)).await;
        } else if current != known {
            self.proposer.insist(Body::NodeUpdate(current)).await;
        }
        Some(())
    }

    /// Proposes `NodeBack` whenever this node is marked as away, because a `NodeAway` from before the stop may reach
    /// the log late.
    async fn clear_away_mark(&self) {
        while self.own_entry(|me| me.membership == Membership::Away).await.is_some() {
            self.proposer.insist(Body::NodeBack(self.cluster.me())).await;
        }
    }

    /// Ends the maintenance of this node when it expires, also if it expired while the daemon was down.
    pub async fn end_maintenance(self) {
        let mut state = self.cluster.states();
        loop {
            let until =
                state.borrow_and_update().state.maintenance.get(&self.cluster.me()).and_then(|m| m.until);
            let left = until.map(|until| Duration::from_millis(until.0.saturating_sub(now_ms())));
            match (until, left) {
                (Some(due), Some(Duration::ZERO)) => {
                    self.proposer
                        .insist(Body::MaintenanceOff { node: self.cluster.me(), due: Some(due) })
                        .await;
                }
                // Wake up periodically, because the wall clock may be set.
                (_, left) => {
                    let wait = left.map_or(Duration::MAX, |left| left.min(CLOCK_EVERY));
                    if tokio::time::timeout(wait, state.changed()).await.is_ok_and(|seen| seen.is_err()) {
                        return;
                    }
                }
            }
        }
    }

    /// This node as the state knows it, once `holds` is true of it.
    async fn own_entry(&self, holds: impl Fn(&Node) -> bool) -> Option<Node> {
        let mut state = self.cluster.states();
        let known = state.wait_for(|s| s.state.nodes.get(&self.cluster.me()).is_some_and(&holds)).await;
        known.ok().and_then(|s| s.state.nodes.get(&self.cluster.me()).cloned())
    }

    /// Before a planned stop: moves the buckets, waits until the flows end or time out, and transfers the leadership.
    pub async fn hand_over(&self) {
        if !self.has_successor() || self.cluster.trouble().is_some() {
            return;
        }
        let complete = tokio::select! {
            done = tokio::time::timeout(HAND_OVER_MAX, self.drain()) => done.is_ok(),
            () = self.wait_until_alone() => false,
        };
        if !complete {
            self.journal.note(
                EventCode::HandOverIncomplete,
                fact!(
                    "stopping_with_clients",
                    "stopping, although this node still has clients or connections"
                ),
            );
        }
    }

    /// Whether another server can take over the clients of this node: one that stays, while a majority grants leases.
    fn has_successor(&self) -> bool {
        let snapshot = self.cluster.snapshot();
        let state = &snapshot.state;
        let Some(own) = state.nodes.get(&self.cluster.me()) else { return false };
        let successor = |n: &Node| {
            n.role == Role::Server
                && n.id != self.cluster.me()
                && state.takes_part(n)
                && !self.cluster.is_silent_in(state, n.id)
        };
        (own.role == Role::Witness || self.lease.is_valid()) && state.nodes.values().any(successor)
    }

    /// Returns when no other server could take over for a while.
    async fn wait_until_alone(&self) {
        let mut last = Instant::now();
        while last.elapsed() < ALONE_MAX {
            tokio::time::sleep(CHECK_EVERY).await;
            if self.has_successor() {
                last = Instant::now();
            }
        }
    }

    async fn drain(&self) {
        self.proposer.insist(Body::NodeAway(self.cluster.me())).await;
        // The controller first moves the leadership and the vote, so that the others no longer need this node.
        let mut state = self.cluster.states();
        // A node without a filter has no clients, even if it keeps buckets because no other server can serve either.
        let free =
            |s: &Snapshot| self.host.unattached().is_some() || !s.state.may_have_clients(self.cluster.me());
        // An error means Raft has ended: then there is nothing to wait for.
        let _ = state.wait_for(|s| free(s)).await;
        self.wait_for_other_leader().await;
        if tokio::time::timeout(UNNEEDED_MAX, self.wait_until_vote_unneeded()).await.is_err() {
            tracing::warn!("the others may not have a quorum without the vote of this node");
        }
    }

    /// Returns when the others no longer need the vote of this node.
    async fn wait_until_vote_unneeded(&self) {
        let (mut state, mut role) = (self.cluster.states(), self.cluster.roles());
        loop {
            let now = state.borrow_and_update().clone();
            let voters = role.borrow_and_update().voters.clone();
            let silent = |id: NodeId| self.cluster.is_silent_in(&now.state, id);
            let votes =
                voters.contains(&self.cluster.me()) || now.state.electors.all().contains(&self.cluster.me());
            if !votes || now.state.fit_to_vote(silent).contains(&self.cluster.me()) {
                return;
            }
            let changed = tokio::select! {
                changed = state.changed() => changed,
                changed = role.changed() => changed,
                // No event reports that a node has become silent.
                () = tokio::time::sleep(CHECK_EVERY) => Ok(()),
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Waits for another leader, but not for long, because there may be no other candidate.
    pub async fn wait_for_other_leader(&self) {
        let mut role = self.cluster.roles();
        let led = role.wait_for(|r| r.leader.is_some_and(|leader| leader != self.cluster.me()));
        if tokio::time::timeout(LEADER_WAIT, led).await.is_err() {
            tracing::warn!("the leadership was not handed over");
        }
    }
}
