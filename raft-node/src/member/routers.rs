//! Whether the routers of the tie-break answer while nothing is to be decided: a loss is not the time to find out.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use farm_core::model::Role;
use farm_core::state::ClusterState;
use farm_host::check;
use farm_supervisor::verdict;
use futures::future::join_all;

use super::Member;

/// Between two questions.
const ASK_EVERY: Duration = Duration::from_secs(5);
/// A router on the link answers at once.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

impl Member {
    /// Pings the routers periodically, while they would decide between this node and another one. Ends with Raft.
    pub(super) async fn ask_routers(self: Arc<Self>) {
        let mut states = self.raft.state();
        let serves = |s: &ClusterState| s.nodes.get(&self.me).is_some_and(|me| me.role == Role::Server);
        let tied = |state: &ClusterState| state.tied().is_some_and(|nodes| nodes.contains(&self.me));
        let asks = |state: &ClusterState| state.tie_break.is_some() && serves(state) && tied(state);
        loop {
            if !asks(&self.snapshot().state) {
                self.mirror.routers.keep(&[]);
            }
            let Ok(state) = states.wait_for(|s| asks(&s.state)).await.map(|s| s.clone()) else { return };
            let routers: Vec<IpAddr> =
                state.state.tie_break.iter().flat_map(|t| t.routers.keys().copied()).collect();
            self.mirror.routers.keep(&routers);
            join_all(routers.into_iter().map(|router| self.ask_router(router))).await;
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    async fn ask_router(&self, router: IpAddr) {
        let found = check::ping(router, ANSWER_WITHIN).await;
        match self.mirror.routers.judge(router, verdict(found)) {
            Some(Err(why)) => {
                self.note("router_silent", format!("{why}: the tie-break cannot use this router now"))
            }
            Some(Ok(())) => {
                self.note("router_answers", format!("{router} answers again: the tie-break can use it"))
            }
            None => {}
        }
    }
}
