//! The leader's side of the [outbox](crate::outbox): it handles what it fetches like a call of that node.

use farm_core::apply::LEVEL;
use farm_core::model::{Node, Role};
use farm_proto::v1;
use farm_proto::v1::fetched_outcome::Result as Outcome;
use futures::future::join_all;
use tonic::Code;

use crate::outbox::FETCH_EVERY;
use crate::{Caller, Cluster, PeerHandler, Peers};

/// Empties the outboxes of the other nodes whenever this node leads.
pub async fn fetch_outboxes(cluster: Cluster, peers: Peers) {
    loop {
        tokio::time::sleep(FETCH_EVERY).await;
        let Some((handler, _)) = peers.own(cluster.me()).filter(|_| cluster.leads()) else { continue };
        let snapshot = cluster.snapshot();
        let is_asked = |node: &&Node| node.id != cluster.me() && peers.ensure_alive(node.id).is_ok();
        let asked = snapshot.state.nodes.values().filter(is_asked);
        join_all(asked.map(|node| empty(node, &peers, &*handler))).await;
    }
}

async fn empty(node: &Node, peers: &Peers, handler: &dyn PeerHandler) {
    let from =
        Caller { node: Some(node.id), level: LEVEL, member: true, witness: node.role == Role::Witness };
    let mut outcome = None;
    while let Some(fetched) = peers.fetch(node.id, v1::FetchRequest { outcome }).await {
        for report in fetched.drains {
            // The next survey repeats a lost report.
            drop(handler.drain(from.clone(), report).await);
        }
        let Some(command) = fetched.command else { return };
        let result = match handler.propose(from.clone(), command).await {
            Ok(answer) => Some(Outcome::Proposed(answer)),
            Err(status) => (status.code() == Code::FailedPrecondition).then_some(Outcome::NotLeader(true)),
        };
        outcome = Some(v1::FetchedOutcome { id: fetched.id, result });
    }
}
