//! The steps that make an upgraded farm as safe as a new one. They are not conditions, because the farm works as before.

use farm_core::id::{FeatureLevel, NodeId};
use farm_core::keyring::SecretUse;
use farm_core::state::ClusterState;
use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_wire::coded;

/// In the order in which they can be followed. `configured_open` is the choice of an administrator, so it is not questioned.
pub(super) fn of(state: &ClusterState, me: NodeId, configured_open: Option<bool>) -> Vec<v1::Recommendation> {
    let Some(access) = state.access_on(me) else { return Vec::new() };
    let mut all = Vec::new();
    if state.keyring.secret.authenticates() {
        let is_final = state.level >= FeatureLevel::KEYS;
        let risk =
            fact!("secret_in_use", "the nodes accept a shared secret that crosses the network unencrypted");
        let first = (!is_final)
            .then(|| fact!("finalize_first", "first upgrade all nodes and run farmctl cluster finalize"));
        let text = Fact::sequence([risk].into_iter().chain(first));
        all.push(recommend("secret_in_use", text, "farmctl cluster secure"));
    }
    if state.keyring.secret == SecretUse::JoinOnly && state.nodes.len() > 1 {
        let text =
            fact!("secret_file_admits", "any machine with a copy of the secret file can join as a server");
        all.push(recommend("secret_in_use", text, "farmctl cluster secure"));
    }
    if !access.closed && configured_open != Some(true) {
        let text = fact!(
            "access_open",
            "everyone on the network can read the state and the events of the farm without a login"
        );
        all.push(recommend("access_open", text, "farmctl access close"));
    }
    all
}

fn recommend(code: &str, text: Fact, next: &str) -> v1::Recommendation {
    v1::Recommendation { code: code.into(), coded_text: coded(&text), text: text.text, next: next.into() }
}
