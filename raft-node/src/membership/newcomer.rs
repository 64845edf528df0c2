//! Checks that a joining node is compatible with the cluster.

use std::collections::BTreeSet;

use farm_core::id::FeatureLevel;
use farm_core::model::Node;
use farm_core::state::ClusterState;
use farm_core::{Problem, fact};

/// Why `node`, which supports feature level `level`, cannot work with the members; `None` if it can.
#[must_use]
pub fn refuse(state: &ClusterState, node: &Node, level: FeatureLevel) -> Option<Problem> {
    let (name, needs) = (&node.name, state.level);
    if level < needs {
        let fact = fact!(
            "newcomer_too_old",
            "{name} supports feature level {level}, but the cluster uses {needs}",
            name,
            level,
            needs
        );
        return Some(Problem::new("old_version", fact, "farmd --version"));
    }
    let networks: BTreeSet<&String> = state.nodes.values().flat_map(|node| node.addresses.keys()).collect();
    if networks.is_empty() || node.addresses.is_empty() || node.addresses.keys().any(|n| networks.contains(n))
    {
        return None;
    }
    let listed = |names: Vec<&String>| names.into_iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    let fact = fact!(
        "no_common_network",
        "{name} has no cluster network in common with the members: [[address]] in its farmd.toml names {own}, but theirs name {theirs}",
        name,
        own = listed(node.addresses.keys().collect()),
        theirs = listed(networks.into_iter().collect())
    );
    Some(Problem::new("no_common_network", fact, "farmctl node list"))
}
