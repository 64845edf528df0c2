//! Asks the former peers to add this node again; see [`crate::membership::rejoin`].

use std::sync::Arc;
use std::time::Duration;

use farm_core::Problem;
use farm_core::id::NodeId;
use futures::future::BoxFuture;

use super::Daemon;
use crate::membership::rejoin::Rejoin;

/// Between two rounds of asking. A member may have to wait for what the node held before.
const ASK_EVERY: Duration = Duration::from_secs(1);

impl Daemon {
    /// Asks the former fellow members in turn to add this node again, until one does or an operator lets it join.
    pub(crate) fn rejoin(self: Arc<Self>, rejoin: Rejoin) -> BoxFuture<'static, ()> {
        // What it ends in may begin it again.
        Box::pin(async move {
            self.set_rejoining(Some(rejoin.condition(&self.name(), "no member has been asked yet")));
            while let Err(last) = self.ask_all(&rejoin).await {
                self.set_rejoining(Some(rejoin.condition(&self.name(), &last)));
                tokio::time::sleep(ASK_EVERY).await;
            }
        })
    }

    /// The last answer, if no member adds it.
    async fn ask_all(self: &Arc<Self>, rejoin: &Rejoin) -> Result<(), String> {
        let mut last = "it knows no other member: run farmctl node join PEER".to_owned();
        for peer in &rejoin.peers {
            let mut asked = self.join_as(&self.name(), *peer, NodeId(rejoin.former)).await;
            // Renamed in farmd.toml, and known by the name that it had. A clone has addresses of its own.
            let other = |p: &Problem| matches!(p.code.as_ref(), "address_taken" | "mac_taken" | "let_go");
            if rejoin.name != self.name() && asked.as_ref().is_err_and(other) {
                asked = self.join_as(&rejoin.name, *peer, NodeId(rejoin.former)).await;
            }
            match asked {
                Ok(_) => return Ok(()),
                Err(problem) if problem.code == "already_member" => return Ok(()),
                Err(problem) => last = problem.fact,
            }
        }
        Err(last)
    }
}
