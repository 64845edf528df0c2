//! Conditions for servers that clients cannot reach, based on the probes of all servers.

use std::collections::{BTreeMap, BTreeSet};

use farm_core::code::ConditionCode;
use farm_core::id::NodeId;
use farm_core::model::{Node, Role};
use farm_core::reach::{Reach, Reachability, judge};
use farm_core::state::ClusterState;
use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_wire::{Wire, fact_from_wire};

use super::status::{NodeReports, condition};

/// Whether clients reach each server that takes part and answers.
pub(crate) type Reached = BTreeMap<NodeId, Reachability>;

/// Evaluates the probe results in the nodes' reports.
pub(crate) fn judged(state: &ClusterState, reports: &NodeReports) -> Reached {
    let of = |(id, report): (&NodeId, &v1::LookResponse)| {
        Some((*id, Reach::from_wire(report.reach.clone()?).ok()?))
    };
    let probes: BTreeMap<NodeId, Reach> = reports.iter().filter_map(of).collect();
    let takes_part = |n: &&Node| n.role == Role::Server && state.takes_part(n) && reports.contains_key(&n.id);
    state.nodes.values().filter(takes_part).map(|n| (n.id, judge(n.id, &probes))).collect()
}

/// Converts a result to protobuf.
pub(super) fn to_wire(reach: Option<&Reachability>) -> v1::Reachability {
    match reach {
        None | Some(Reachability::Unknown) => v1::Reachability::Unspecified,
        Some(Reachability::Reached) => v1::Reachability::Reached,
        Some(Reachability::Unproven) => v1::Reachability::Unproven,
        Some(Reachability::Unreached) => v1::Reachability::Unreached,
    }
}

/// The conditions of the servers that are unreachable, or have never been reached.
pub(super) fn conditions(
    state: &ClusterState,
    reports: &NodeReports,
    judged: &Reached,
) -> Vec<v1::Condition> {
    let of = |wanted| judged.iter().filter(move |(_, found)| **found == wanted).map(|(id, _)| *id);
    let lost: BTreeSet<NodeId> = of(Reachability::Unreached).collect();
    let unproven = of(Reachability::Unproven).map(|id| never_reached(state, reports, id));
    if lost.len() > 1 && lost.len() == judged.len() {
        return vec![network_down(reports, &lost)];
    }
    lost.iter().map(|id| unreached(state, reports, *id)).chain(unproven).collect()
}

fn unreached(state: &ClusterState, reports: &NodeReports, id: NodeId) -> v1::Condition {
    let (name, missed) = (state.name_of(id), FailedProbes::of(reports, &[id].into()));
    let down = reports
        .get(&id)
        .map(|report| fact_from_wire(&report.service_down, report.coded_service_down.as_ref()));
    let why = match down.filter(|down| !down.is_empty()) {
        None => {
            fact!("unreached_on", "no other server reaches {name} on {links}", name, links = missed.links)
        }
        Some(down) => fact!("link_down_on", "{down} on {name}", down, name),
    };
    let owners: BTreeSet<NodeId> =
        state.modules.values().flat_map(|m| &m.assignment).filter_map(|b| b.current).collect();
    let rest = if owners.contains(&id) {
        fact!("clients_unanswered", "its clients get no answer")
    } else {
        fact!(
            "clients_served_by",
            "its clients are served by {nodes}",
            nodes = Fact::all_of(state.names(&owners))
        )
    };
    condition(ConditionCode::NodeUnreached, &name, missed.since, Fact::sequence([why, rest]), doctor(&name))
}

fn never_reached(state: &ClusterState, reports: &NodeReports, id: NodeId) -> v1::Condition {
    let (name, missed) = (state.name_of(id), FailedProbes::of(reports, &[id].into()));
    let cause = fact!(
        "node_unproven",
        "no other server has reached {name} on {links} yet: clients may get no \
         answer there, or it ignores pings",
        name,
        links = missed.links
    );
    condition(ConditionCode::NodeUnproven, &name, missed.since, cause, doctor(&name))
}

/// No server reaches another one: the switch or another shared component has failed.
fn network_down(reports: &NodeReports, lost: &BTreeSet<NodeId>) -> v1::Condition {
    let missed = FailedProbes::of(reports, lost);
    let cause = fact!(
        "service_network_down",
        "no server reaches another one on {links}: clients may get no answer, and \
         each server keeps its clients",
        links = missed.links
    );
    condition(ConditionCode::ServiceNetworkDown, &missed.links, missed.since, cause, "farmctl doctor".into())
}

fn doctor(node: &str) -> String {
    format!("farmctl doctor --node {node}")
}

/// Where requests to some servers are not answered, and since when (Unix time in ms).
struct FailedProbes {
    links: Fact,
    since: u64,
}

impl FailedProbes {
    fn of(reports: &NodeReports, nodes: &BTreeSet<NodeId>) -> Self {
        let all = || reports.values().flat_map(|report| &report.unreached);
        let missed: Vec<&v1::Unreached> = all().filter(|u| nodes.contains(&NodeId(u.node))).collect();
        let place = |u: &v1::Unreached| match u.vip.as_str() {
            "" => u.link.clone(),
            vip => format!("{} ({vip})", u.link),
        };
        let links: BTreeSet<String> = missed.iter().map(|u| place(u)).collect();
        let links: Vec<String> = links.into_iter().collect();
        let links = if links.is_empty() {
            fact!("service_network", "the service network")
        } else {
            Fact::all_of(links)
        };
        // The latest loss counts, because a server that was cut off earlier has missed all others since then.
        let losses = reports
            .values()
            .flat_map(|report| nodes.iter().filter_map(|id| report.unanswered_since.get(&id.0)));
        // Probes that were never answered have no such time, and older versions report none.
        let since = losses.copied().max().or_else(|| missed.iter().map(|u| u.since_ms).min());
        Self { links, since: since.unwrap_or_else(now_ms) }
    }
}
