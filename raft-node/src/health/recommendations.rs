//! The steps that finish an upgrade, or make a farm safer. They are not conditions, because the farm works as before.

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
            .then(|| fact!("finalize_first", "first finish the upgrade with farmctl cluster finalize"));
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

/// The steps that follow from the number and the versions of the `nodes`. They come before the others.
pub(super) fn of_members(state: &ClusterState, nodes: &[v1::NodeStatus]) -> Vec<v1::Recommendation> {
    let mut all = Vec::new();
    if nodes.iter().map(|node| node.feature_level).min() > Some(state.level.0) {
        let text = fact!(
            "upgrade_unfinished",
            "all nodes are upgraded; finishing the upgrade enables the new features, and cannot be undone"
        );
        all.push(recommend("upgrade_unfinished", text, "farmctl cluster finalize"));
    }
    if state.tie_break.is_none() && state.nodes.len() == 2 && state.tied().is_some() {
        let text = fact!(
            "no_third_vote",
            "without a witness or a tie-break, the failure of one server can stop both"
        );
        all.push(recommend("no_third_vote", text, "farmctl cluster check"));
    }
    all
}

fn recommend(code: &str, text: Fact, next: &str) -> v1::Recommendation {
    v1::Recommendation { code: code.into(), coded_text: coded(&text), text: text.text, next: next.into() }
}
