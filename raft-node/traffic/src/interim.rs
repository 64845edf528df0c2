//! Publishes tables while the follower waits for a slow change or check of the host. A node that is fenced meanwhile gets no
//! lease until the new table is in force, and the removal of a service fences all of its servers at once.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use farm_core::id::NodeId;
use farm_core::model::VirtualIp;
use farm_core::state::{ClusterState, Snapshot};
use farm_core::table::render_with;
use farm_host::tunnel::Tunnel;
use farm_lease::{LeaseHandle, Order};
use tokio::sync::watch;

use crate::desired::{Carried, carried, lease_state};
use crate::hop;
use crate::view::HostView;

/// What the host stays prepared for throughout the change.
pub(crate) struct Interim<'a> {
    pub me: NodeId,
    pub view: Arc<HostView>,
    pub guarded: &'a BTreeMap<VirtualIp, Carried>,
    pub tunnel: Option<Tunnel>,
}

impl Interim<'_> {
    /// Never returns. The follower applies the latest state afterwards, and reports its errors.
    pub async fn publish(
        self,
        mut states: watch::Receiver<Arc<Snapshot>>,
        lease: &LeaseHandle,
    ) -> Infallible {
        while states.changed().await.is_ok() {
            let snapshot = states.borrow_and_update().clone();
            let state = &snapshot.state;
            lease.give(Order::State(Box::new(lease_state(state, snapshot.last_applied.index))));
            if self.is_prepared_for(state)
                && let Ok(table) = render_with(state, self.me, &self.view.local_ports(state))
            {
                lease.give(Order::Publish(table));
            }
        }
        std::future::pending().await
    }

    fn is_prepared_for(&self, state: &ClusterState) -> bool {
        let tunnel = hop::tunnel(state, self.me, &self.view.routing.settings);
        state.nodes.contains_key(&self.me)
            && (tunnel.is_none() || tunnel == self.tunnel)
            && carried(state, self.me, &BTreeSet::new()).keys().all(|vip| self.guarded.contains_key(vip))
    }
}
