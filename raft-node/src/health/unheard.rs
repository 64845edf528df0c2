//! Nodes whose renewals reach other nodes, but not this one. They serve their clients, so the status must not call them failed.

use std::collections::{BTreeMap, BTreeSet};

use farm_consensus::{Cluster, SILENT};
use farm_core::code::ConditionCode;
use farm_core::condition::{self, Absence};
use farm_core::id::NodeId;
use farm_core::state::ClusterState;
use farm_core::time::Span;
use farm_core::{Fact, fact};
use farm_proto::v1;

use super::Health;
use super::status::NodeReports;

/// Less than [`SILENT`], so that no node vouches for one that has failed. Every profile renews twice in this time.
const RECENTLY: Span = Span(SILENT.0 / 2);

/// The nodes that have recently told this one that they hold a lease.
pub(crate) fn leased(cluster: &Cluster) -> Vec<u64> {
    let is_leased = |id: &&NodeId| {
        cluster.heard(**id).is_some_and(|heard| heard.leased && farm_lease::now().since(heard.at) <= RECENTLY)
    };
    cluster.snapshot().state.nodes.keys().filter(is_leased).map(|id| id.0).collect()
}

/// Replaces what follows from the silence of nodes for which another node vouches. `absent` must be older than `reports`.
pub(super) fn correct(
    conditions: &mut Vec<v1::Condition>,
    health: &Health,
    state: &ClusterState,
    absent: &BTreeMap<NodeId, Absence>,
    reports: &NodeReports,
) {
    // The leader takes the clients of a node that it does not hear, and a node without a lease is the one that is cut off.
    if health.cluster.leads() || !health.lease.is_valid() {
        return;
    }
    let mut failed = absent.clone();
    for (id, _) in absent.iter().filter(|(_, absence)| matches!(absence, Absence::Silent(_))) {
        let hears = reports.iter().filter(|(_, report)| report.leased.contains(&id.0));
        let others = state.names(&hears.map(|(other, _)| *other).collect::<BTreeSet<_>>());
        if others.is_empty() {
            continue;
        }
        failed.remove(id);
        let name = state.name_of(*id);
        let is_it = |c: &&mut v1::Condition| c.code == ConditionCode::NodeSilent && c.resource == name;
        if let Some(silent) = conditions.iter_mut().find(is_it) {
            *silent = v1::Condition { since_ms: silent.since_ms, ..unheard(&name, &health.name, others) };
        }
    }
    let follow = |absent| -> BTreeSet<(&str, String)> {
        condition::conditions(state, absent).into_iter().map(|c| (c.code.as_str(), c.resource)).collect()
    };
    if failed != *absent {
        let unfounded = &follow(absent) - &follow(&failed);
        conditions.retain(|c| !unfounded.contains(&(c.code.as_str(), c.resource.clone())));
    }
}

fn unheard(name: &str, caller: &str, others: Vec<String>) -> v1::Condition {
    let cause = fact!(
        "peer_unheard",
        "{name} has a lease and reaches {others}, but not {caller}: the next failure may stop the service",
        name,
        others = Fact::all_of(others),
        caller
    );
    farm_wire::condition(ConditionCode::PeerPortClosed, name, cause, "farmctl doctor")
}
