//! What this node knows of its cluster.

use std::sync::Arc;

use farm_core::condition::Absence;
use farm_core::id::NodeId;
use farm_core::lease::Heard;
use farm_core::state::{ClusterState, Snapshot};
use farm_core::time::{BootTime, Span};
use tokio::sync::watch;

use crate::{Denied, Handle, Role};

/// A node that said nothing for this long is shown as silent: four renewals of the slowest profile.
pub const SILENT: Span = Span::millis(1000);

/// When each node was last heard, and what it said then.
pub type HeardOf = Arc<dyn Fn(NodeId) -> Option<Heard> + Send + Sync>;

/// What this node knows of its cluster. Reading never waits. It does not keep Raft running: [`Cluster::states`] and
/// [`Cluster::roles`] end with it.
#[derive(Clone)]
pub struct Cluster {
    me: NodeId,
    state: watch::Receiver<Arc<Snapshot>>,
    role: watch::Receiver<Role>,
    trouble: watch::Receiver<Option<Denied>>,
    heard: HeardOf,
    now: fn() -> BootTime,
}

impl Cluster {
    /// By the log of `raft`, and by what the elector of this node has `heard`.
    #[must_use]
    pub fn new(raft: &Handle, heard: HeardOf, now: fn() -> BootTime) -> Self {
        let (state, role, trouble) = (raft.state(), raft.role(), raft.gate().trouble());
        Self { me: raft.me(), state, role, trouble, heard, now }
    }

    /// This node.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// The applied state.
    #[must_use]
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.state.borrow().clone()
    }

    /// The applied state, each time it changes from now on.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<Arc<Snapshot>> {
        let mut states = self.state.clone();
        states.mark_unchanged();
        states
    }

    /// Who leads and votes, as this node knows.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role.borrow().clone()
    }

    /// The same, each time it changes.
    #[must_use]
    pub fn roles(&self) -> watch::Receiver<Role> {
        self.role.clone()
    }

    /// Whether this node is the leader.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.role.borrow().leader == Some(self.me)
    }

    /// When `node` was last heard by this node's elector.
    #[must_use]
    pub fn heard(&self, node: NodeId) -> Option<Heard> {
        (self.heard)(node)
    }

    /// Why `node` cannot serve; see [`Cluster::absence_in`].
    #[must_use]
    pub fn absence(&self, node: NodeId) -> Option<Absence> {
        self.absence_in(&self.snapshot().state, node)
    }

    /// Why `node` cannot serve, by the state that the caller has; `None` when it can, or when this node's elector is not to
    /// hear it.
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

    /// Why peers and this node refuse each other, if they do.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        self.trouble.borrow().as_ref().map(ToString::to_string)
    }

    /// Returns when the cluster has forgotten this node.
    pub async fn removed(&self) {
        let mut states = self.states();
        // An id is the index of the entry that gave it: before that the state does not name the node either.
        let was_here = |s: &Snapshot| s.state.is_founded() && s.last_applied.index >= self.me.0;
        let gone = states.wait_for(|s| was_here(s) && !s.state.nodes.contains_key(&self.me)).await.is_ok();
        if !gone {
            std::future::pending::<()>().await;
        }
    }

    /// Returns when others have continued without this node, or its store is a copy, with the reason: its membership is
    /// over.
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
