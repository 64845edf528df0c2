//! How a member comes back, and how it goes for a while.

use std::sync::Arc;
use std::time::Duration;

use farm_consensus::{Cluster, Proposer};
use farm_core::command::Body;
use farm_core::condition::Absence;
use farm_core::id::NodeId;
use farm_core::model::{Membership, Node, Role};
use farm_core::state::Snapshot;
use farm_lease::LeaseHandle;
use farm_telemetry::journal::{Journal, now_ms};
use farm_traffic::HostView;
use tokio::time::Instant;

/// How long a planned stop waits for its buckets and flows to go elsewhere; then it stops anyway and says so. Shorter
/// than the service manager waits before it kills.
pub const HAND_OVER_MAX: Duration = Duration::from_secs(110);

/// How long it then waits for another leader; electing one takes as long as not to wait.
const HEIR_MAX: Duration = Duration::from_secs(1);

/// How often the wall clock is looked at while something waits for it: it may be set.
const CLOCK_EVERY: Duration = Duration::from_secs(10);

/// Interval at which a stopping node checks whether the others still respond.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// How long a node that is being stopped waits until the others have a quorum without its vote: longer than they need to
/// remove the vote of a node that has just died.
const UNNEEDED_MAX: Duration = Duration::from_secs(15);

/// How long a node that is being stopped waits for another server that could take over its clients: two nodes that are
/// stopped together must not wait for each other.
const ALONE_MAX: Duration = Duration::from_secs(5);

/// A role with its article.
const fn words(role: Role) -> &'static str {
    match role {
        Role::Server => "a server",
        Role::Witness => "a witness",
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
        if self.say_where(now).await.is_some() {
            self.stay_back().await;
        }
    }

    /// `None` when Raft has ended.
    async fn say_where(&self, now: Node) -> Option<()> {
        let known = self.own_entry(|_| true).await?;
        if known.name != now.name {
            let text = format!(
                "farmd.toml has the name {}, but the cluster knows this node as {}: the cluster's name is used until the node leaves",
                now.name, known.name
            );
            self.journal.note_about("name_changed", &known.name, text, "");
        }
        if known.role != now.role {
            let (told, known) = (words(now.role), words(known.role));
            let text = format!(
                "this daemon was started as {told}, but the cluster knows it as {known}: it keeps that role until it leaves"
            );
            self.journal.note_about("role_changed", &now.name, text, "");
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
        if current != known {
            self.proposer.insist(Body::NodeUpdate(current)).await;
        }
        Some(())
    }

    /// Says that this node is back whenever the cluster thinks it is away: what it said before it stopped may reach
    /// the log late.
    async fn stay_back(&self) {
        while self.own_entry(|me| me.membership == Membership::Away).await.is_some() {
            self.proposer.insist(Body::NodeBack(self.cluster.me())).await;
        }
    }

    /// Ends the maintenance of this node when its end has come, also when that was while the daemon was down.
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
                // The wall clock may be set meanwhile: it is looked at again.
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

    /// Before a planned stop: the buckets go elsewhere, the flows end or time out, the leadership is handed on.
    pub async fn hand_over(&self) {
        if !self.has_heir() || self.cluster.trouble().is_some() {
            return;
        }
        let complete = tokio::select! {
            done = tokio::time::timeout(HAND_OVER_MAX, self.give_all_away()) => done.is_ok(),
            () = self.left_alone() => false,
        };
        if !complete {
            self.journal.note(
                "hand_over_incomplete",
                "stopping, although this node still has clients or connections",
            );
        }
    }

    /// Whether another server can take over the clients of this node: one that stays, while a majority grants leases.
    fn has_heir(&self) -> bool {
        let snapshot = self.cluster.snapshot();
        let state = &snapshot.state;
        let Some(own) = state.nodes.get(&self.cluster.me()) else { return false };
        let heir = |n: &Node| {
            n.role == Role::Server
                && n.id != self.cluster.me()
                && state.takes_part(n)
                && !matches!(self.cluster.absence_in(state, n.id), Some(Absence::Silent(_)))
        };
        (own.role == Role::Witness || self.lease.is_valid()) && state.nodes.values().any(heir)
    }

    /// Returns when no other server could take over for a while.
    async fn left_alone(&self) {
        let mut last = Instant::now();
        while last.elapsed() < ALONE_MAX {
            tokio::time::sleep(LOOK_EVERY).await;
            if self.has_heir() {
                last = Instant::now();
            }
        }
    }

    async fn give_all_away(&self) {
        self.proposer.insist(Body::NodeAway(self.cluster.me())).await;
        // The leadership and the vote go first, by the controllers: the others do not need this node from then on.
        let mut state = self.cluster.states();
        // Without a filter it has no clients, whatever it owns while no other server can serve either.
        let free =
            |s: &Snapshot| self.host.unattached().is_some() || !s.state.may_have_clients(self.cluster.me());
        // An error means Raft has ended: then there is nothing to wait for.
        let _ = state.wait_for(|s| free(s)).await;
        self.wait_for_other_leader().await;
        if tokio::time::timeout(UNNEEDED_MAX, self.unneeded()).await.is_err() {
            tracing::warn!("the others may not have a quorum without the vote of this node");
        }
    }

    /// Returns when the others can go on without the vote of this node.
    async fn unneeded(&self) {
        let (mut state, mut role) = (self.cluster.states(), self.cluster.roles());
        loop {
            let now = state.borrow_and_update().clone();
            let voters = role.borrow_and_update().voters.clone();
            let silent =
                |id: NodeId| matches!(self.cluster.absence_in(&now.state, id), Some(Absence::Silent(_)));
            let votes =
                voters.contains(&self.cluster.me()) || now.state.electors.all().contains(&self.cluster.me());
            if !votes || now.state.fit_to_vote(silent).contains(&self.cluster.me()) {
                return;
            }
            let changed = tokio::select! {
                changed = state.changed() => changed,
                changed = role.changed() => changed,
                // No event reports that a node has become silent.
                () = tokio::time::sleep(LOOK_EVERY) => Ok(()),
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
        if tokio::time::timeout(HEIR_MAX, led).await.is_err() {
            tracing::warn!("the leadership was not handed over");
        }
    }
}
