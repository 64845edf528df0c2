//! The steps that make an upgraded farm as safe as a new one. They are not conditions, because the farm works as before.

use farm_core::access::AccessChange;
use farm_core::command::{Body, Command};
use farm_core::id::NodeId;
use farm_core::keyring::SecretUse;
use farm_core::state::ClusterState;
use farm_proto::v1;

/// In the order in which they can be followed. `configured_open` is the choice of an administrator, so it is not questioned.
pub(super) fn of(state: &ClusterState, me: NodeId, configured_open: Option<bool>) -> Vec<v1::Recommendation> {
    let Some(access) = state.access_on(me) else { return Vec::new() };
    let mut all = Vec::new();
    if state.keyring.secret.authenticates() {
        let is_final = state.level >= Command::any(Body::Access(AccessChange::SetClosed(true))).level;
        let first = if is_final { "" } else { "; first upgrade all nodes and run farmctl cluster finalize" };
        all.push(v1::Recommendation {
            code: "secret_in_use".into(),
            text: format!("the nodes accept a shared secret that crosses the network unencrypted{first}"),
            next: "farmctl cluster secure".into(),
        });
    }
    if state.keyring.secret == SecretUse::JoinOnly && state.nodes.len() > 1 {
        all.push(v1::Recommendation {
            code: "secret_in_use".into(),
            text: "any machine with a copy of the secret file can join as a server".into(),
            next: "farmctl cluster secure".into(),
        });
    }
    if !access.closed && configured_open != Some(true) {
        all.push(v1::Recommendation {
            code: "access_open".into(),
            text: "everyone on the network can read the state and the events of the farm without a login"
                .into(),
            next: "farmctl access close".into(),
        });
    }
    all
}
