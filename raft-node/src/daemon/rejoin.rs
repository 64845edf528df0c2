//! Asks the former peers to add this node again; see [`crate::membership::rejoin`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use farm_core::id::NodeId;
use farm_core::{Fact, Problem, fact};
use futures::future::BoxFuture;

use super::Daemon;
use crate::membership::copies::{Original, find_original};
use crate::membership::join::JoinCause;
use crate::membership::rejoin::Rejoin;

/// Interval between rounds of join requests. A member may refuse until what this node held before has been released.
pub(super) const ASK_EVERY: Duration = Duration::from_secs(1);

impl Daemon {
    /// Asks the former peers in turn to add this node again, until one does or an operator joins it to a cluster.
    pub(crate) fn rejoin(self: Arc<Self>, rejoin: Rejoin) -> BoxFuture<'static, ()> {
        // Boxed because it is recursive: the new membership may end in another rejoin.
        Box::pin(async move {
            if rejoin.refused {
                return self.set_rejoining(Some(rejoin.refused_condition()));
            }
            self.set_rejoining(Some(
                rejoin.condition(&self.name(), &fact!("rejoin_not_asked", "no member has been asked yet")),
            ));
            while let Err(last) = self.ask_all(&rejoin).await {
                self.set_rejoining(Some(rejoin.condition(&self.name(), &last)));
                tokio::time::sleep(ASK_EVERY).await;
            }
        })
    }

    /// Asks each peer once. Returns the last error, unless one adds this node or shows that it is a copy.
    async fn ask_all(self: &Arc<Self>, rejoin: &Rejoin) -> Result<(), Fact> {
        let mut last =
            fact!("rejoin_without_peers", "it knows no other member: run farmctl node invite on one");
        for peer in &rejoin.peers {
            let mut asked = self.join_as(&self.name(), *peer, NodeId(rejoin.former), JoinCause::Rejoin).await;
            // The node may have been renamed in farmd.toml, so retry with the name that the cluster knows. This does
            // not apply to a clone, which has its own addresses.
            let other = |p: &Problem| matches!(p.code.as_ref(), "address_taken" | "mac_taken" | "let_go");
            if rejoin.name != self.name() && asked.as_ref().is_err_and(other) {
                asked = self.join_as(&rejoin.name, *peer, NodeId(rejoin.former), JoinCause::Rejoin).await;
            }
            match asked {
                Ok(_) => return Ok(()),
                Err(problem) if problem.code == "already_member" => return Ok(()),
                Err(problem) if self.is_refused_for_original(&problem, rejoin, *peer).await => {
                    self.give_up_identity(&rejoin.name).await;
                    return Ok(());
                }
                Err(problem) => last = problem.observed(),
            }
        }
        Err(last)
    }

    /// Whether `peer` has refused this node because another machine runs as the member. A copy that kept asking would be admitted
    /// at the next reboot of that machine.
    async fn is_refused_for_original(&self, refusal: &Problem, rejoin: &Rejoin, peer: SocketAddr) -> bool {
        matches!(refusal.code.as_ref(), "name_taken" | "address_taken" | "mac_taken" | "not_invited")
            && find_original(&self.config, &rejoin.name, peer).await == Ok(Original::Running)
    }
}
