//! Updates the roster of a node that receives no log. The leader may have a key that this node does not know yet, or this node
//! may have been removed; in both cases the connections are refused.

use std::net::SocketAddr;
use std::time::Duration;

use farm_auth::Credentials;
use farm_core::keyring::{Roster, SecretUse};
use farm_proto::v1;
use farm_wire::Wire;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::dial::{HANDSHAKE_TIMEOUT, dial_admission};
use crate::{Endpoint, Handle};

/// How long a node is without an append before it asks: more than the heartbeat interval of every profile.
const ASK_AFTER: Duration = Duration::from_millis(400);

impl Handle {
    /// Asks the known members for their rosters whenever this node neither sends nor receives appends. Never returns.
    pub async fn refresh_roster(self) {
        let (gate, state) = (self.gate(), &self.inner.published.state);
        loop {
            sleep(ASK_AFTER).await;
            if gate.take_contact() || gate.credentials().roster().secret == SecretUse::Required {
                continue;
            }
            let snapshot = state.borrow().clone();
            let others = snapshot.state.nodes.values().filter(|node| node.id != self.me());
            let asked = others.flat_map(|node| Endpoint::of(node).0).map(async |address| {
                if let Ok(Some(roster)) = timeout(HANDSHAKE_TIMEOUT, ask(gate.credentials(), address)).await {
                    gate.adopt(roster);
                }
            });
            join_all(asked.collect::<Vec<_>>()).await;
            if gate.credentials().is_shut_out() {
                // No further state will arrive, so wake the tasks that stop this node's work.
                state.send_modify(|_| {});
            }
        }
    }
}

async fn ask(credentials: &Credentials, address: SocketAddr) -> Option<Roster> {
    let (mut client, session) = dial_admission(credentials.key(), address).await.ok()?;
    let roster = client.get_roster(v1::RosterRequest {}).await.ok()?.into_inner();
    // Checked last, because another answer may have removed this key in the meantime.
    credentials.roster().owner(&session.peer)?;
    Roster::from_wire(roster).ok()
}
