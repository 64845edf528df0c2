//! What this node knows of its cluster.

use std::sync::Arc;

use farm_auth::{Credentials, Vault};
use farm_core::condition::Absence;
use farm_core::id::NodeId;
use farm_core::keyring::SecretUse;
use farm_core::lease::Heard;
use farm_core::state::{ClusterState, Snapshot};
use farm_core::time::{BootTime, Span};
use farm_core::{Fact, Problem, model};
use tokio::sync::watch;

use crate::{Denied, Handle, Role, Timing, servers_only};

/// A node that has not renewed its lease for this long is shown as unreachable: four renewals of the slowest profile.
pub const SILENT: Span = Span::millis(1000);

/// Looks up the last renewal that was received from a node.
pub type HeardOf = Arc<dyn Fn(NodeId) -> Option<Heard> + Send + Sync>;

/// What this node knows of its cluster. Reading never waits. It does not keep Raft running: [`Cluster::states`] and
/// [`Cluster::roles`] end with it.
#[derive(Clone)]
pub struct Cluster {
    me: NodeId,
    timing: Timing,
    state: watch::Receiver<Arc<Snapshot>>,
    role: watch::Receiver<Role>,
    trouble: watch::Receiver<Option<Denied>>,
    credentials: Credentials,
    heard: HeardOf,
    now: fn() -> BootTime,
}

impl Cluster {
    /// Combines the state of `raft` with the renewals that this node's elector has `heard`.
    #[must_use]
    pub fn new(raft: &Handle, heard: HeardOf, now: fn() -> BootTime) -> Self {
        let (state, role, trouble) = (raft.state(), raft.role(), raft.gate().trouble());
        Self {
            me: raft.me(),
            timing: raft.timing(),
            state,
            role,
            trouble,
            credentials: raft.gate().credentials().clone(),
            heard,
            now,
        }
    }

    /// This node.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// The times with which Raft was started on this node.
    #[must_use]
    pub fn timing(&self) -> Timing {
        self.timing
    }

    /// The applied state.
    #[must_use]
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.state.borrow().clone()
    }

    /// The data keys, which open the module files of the applied state. A witness has none.
    #[must_use]
    pub fn vault(&self) -> Vault {
        self.credentials.vault()
    }

    /// Refuses on a witness, once the cluster uses keys.
    ///
    /// # Errors
    /// `witness`.
    pub fn ensure_server(&self) -> Result<(), Problem> {
        let roster = self.credentials.roster();
        let is_witness = roster.members.get(&self.me).is_some_and(|(_, role)| *role == model::Role::Witness);
        if is_witness && roster.secret != SecretUse::Required { Err(servers_only()) } else { Ok(()) }
    }

    /// Whether the key of this node no longer counts. Its applied state may never show that.
    #[must_use]
    pub fn is_shut_out(&self) -> bool {
        self.credentials.is_shut_out()
    }

    /// Subscribes to future changes of the applied state.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<Arc<Snapshot>> {
        let mut states = self.state.clone();
        states.mark_unchanged();
        states
    }

    /// This node's view of the leader and the voters.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role.borrow().clone()
    }

    /// Subscribes to changes of [`Cluster::role`].
    #[must_use]
    pub fn roles(&self) -> watch::Receiver<Role> {
        self.role.clone()
    }

    /// Whether this node is the leader.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.role.borrow().leader == Some(self.me)
    }

    /// The last renewal that this node's elector received from `node`.
    #[must_use]
    pub fn heard(&self, node: NodeId) -> Option<Heard> {
        (self.heard)(node)
    }

    /// Why `node` cannot serve; see [`Cluster::absence_in`].
    #[must_use]
    pub fn absence(&self, node: NodeId) -> Option<Absence> {
        self.absence_in(&self.snapshot().state, node)
    }

    /// Why `node` cannot serve, according to `state`. `None` if it can, or if this node is not an elector and therefore
    /// receives no renewals.
    #[must_use]
    pub fn absence_in(&self, state: &ClusterState, node: NodeId) -> Option<Absence> {
        if !state.electors.all().contains(&self.me) {
            return None;
        }
        match self.heard(node) {
            Some(heard) if (self.now)().since(heard.at) <= SILENT => (!heard.leased).then_some(Absence::Idle),
            heard => Some(Absence::Silent(heard.map_or(BootTime(0), |h| h.at))),
        }
    }

    /// Whether the renewals of `node` have ceased; see [`Cluster::is_silent_in`].
    #[must_use]
    pub fn is_silent(&self, node: NodeId) -> bool {
        self.is_silent_in(&self.snapshot().state, node)
    }

    /// Whether the renewals of `node` have ceased. Never if this node is not an elector in `state`.
    #[must_use]
    pub fn is_silent_in(&self, state: &ClusterState, node: NodeId) -> bool {
        matches!(self.absence_in(state, node), Some(Absence::Silent(_)))
    }

    /// Why peers and this node refuse each other, if they do.
    #[must_use]
    pub fn trouble(&self) -> Option<Fact> {
        self.trouble.borrow().as_ref().map(Denied::to_fact)
    }

    /// Waits until this node has been removed from the cluster.
    pub async fn removed(&self) {
        let mut states = self.states();
        // A node's id is the index of the entry that admitted it. Earlier states lack the node too, but that is no
        // removal.
        let was_here = |s: &Snapshot| s.state.is_founded() && s.last_applied.index >= self.me.0;
        let gone = states
            .wait_for(|s| self.is_shut_out() || (was_here(s) && !s.state.nodes.contains_key(&self.me)))
            .await
            .is_ok();
        if !gone {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until this node's membership ends because a peer took over or because its store is a copy. Returns the
    /// reason.
    pub async fn overruled(&self) -> Denied {
        let mut trouble = self.trouble.clone();
        let over = |denied: &Option<Denied>| {
            matches!(denied, Some(Denied::HigherGeneration { .. } | Denied::Copied { .. }))
        };
        let why = trouble.wait_for(over).await.map(|denied| denied.clone());
        match why {
            Ok(Some(why)) => why,
            // Raft has ended.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }
}
