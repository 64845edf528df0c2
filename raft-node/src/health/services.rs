//! Conditions for clients that reach a server and are not served.

use std::collections::{BTreeMap, BTreeSet};

use farm_core::code::ConditionCode;
use farm_core::id::NodeId;
use farm_core::reach::Reachability;
use farm_core::service::is_lost;
use farm_core::state::ClusterState;
use farm_core::time::Span;
use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_wire::{coded, fact_from_wire};

use super::reach::Reached;
use super::status::NodeReports;

/// A condition describes so many faults at most, so that it stays readable.
const CAUSES_MAX: usize = 3;

/// One condition for each code and resource. A server that clients cannot reach at all has its own condition.
pub(super) fn conditions(state: &ClusterState, reports: &NodeReports, reach: &Reached) -> Vec<v1::Condition> {
    let reached = reports.iter().filter(|(id, _)| reach.get(*id) != Some(&Reachability::Unreached));
    let services: BTreeMap<_, _> =
        reached.filter_map(|(id, look)| Some((*id, look.services.as_ref()?))).collect();
    let mut alike: BTreeMap<(String, String), Vec<(NodeId, &v1::Condition)>> = BTreeMap::new();
    for (node, report) in &services {
        for fault in &report.faults {
            alike.entry((fault.code.clone(), fault.resource.clone())).or_default().push((*node, fault));
        }
    }
    // These name the cause of a server that is not reached, so they count for all servers.
    let routing: Vec<(NodeId, &v1::RoutedReport)> = reports
        .iter()
        .filter_map(|(id, look)| Some((*id, look.services.as_ref()?.routing.as_ref()?)))
        .collect();
    let is_refuted = |fault: &v1::Condition| {
        fault.code == ConditionCode::NotAttracted.as_str()
            && routing.iter().any(|(_, report)| report.attracted.contains(&fault.resource))
    };
    for &(node, report) in &routing {
        for fault in report.faults.iter().filter(|fault| !is_refuted(fault)) {
            alike.entry((fault.code.clone(), fault.resource.clone())).or_default().push((node, fault));
        }
    }
    let forwarding = services.keys().filter_map(|sender| forwarding(state, &services, *sender));
    alike.values().filter_map(|faults| merged(state, faults)).chain(forwarding).collect()
}

/// The condition of the first server that has not yet seen whether its clients are served.
pub(super) fn recheck(state: &ClusterState, reports: &NodeReports) -> Option<v1::Condition> {
    let (id, _) =
        reports.iter().find(|(_, look)| look.services.as_ref().is_some_and(|report| report.rechecking))?;
    let node = state.name_of(*id);
    let cause = fact!(
        "node_unproven_clients",
        "{node} is checking whether clients are served, because a service or farmd has just started",
        node
    );
    Some(farm_wire::condition(ConditionCode::NodeUnproven, &node, cause, "farmctl watch"))
}

/// Compares what `sender` has forwarded with what its peers have received.
fn forwarding(
    state: &ClusterState,
    reports: &BTreeMap<NodeId, &v1::ServiceReport>,
    sender: NodeId,
) -> Option<v1::Condition> {
    let millis = |ms: u64| Span::millis(ms.min(Span::MAX_MILLIS));
    let own = reports.get(&sender)?;
    let lost = |sent: &v1::PeerTraffic| {
        let (sending, theirs) =
            (millis(sent.sending_ms?) + millis(own.age_ms), reports.get(&NodeId(sent.node))?);
        let quiet = millis(theirs.peers.iter().find(|received| received.node == sender.0)?.quiet_ms);
        is_lost(sending, quiet, millis(theirs.age_ms)).then(|| state.name_of(NodeId(sent.node)))
    };
    let (node, peers) = (state.name_of(sender), Fact::all_of(own.peers.iter().filter_map(lost)));
    if peers.is_empty() {
        return None;
    }
    let cause = fact!(
        "forwarding_blocked",
        "the packets of clients that {node} forwards to {peers} do not arrive: use mode = \"routed\" for the \
         virtual IP, or disable the check of source addresses (port security) on the switch port of {node}",
        node,
        peers
    );
    Some(farm_wire::condition(
        ConditionCode::ForwardingBlocked,
        &node,
        cause,
        "farmctl help forwarding_blocked",
    ))
}

fn merged(state: &ClusterState, faults: &[(NodeId, &v1::Condition)]) -> Option<v1::Condition> {
    let (shown, rest) = faults.split_at(faults.len().min(CAUSES_MAX));
    let causes = shown.iter().map(|(_, c)| fact_from_wire(&c.cause, c.coded_cause.as_ref()));
    let nodes: BTreeSet<NodeId> = rest.iter().map(|(node, _)| *node).collect();
    let more = (!nodes.is_empty()).then(|| {
        fact!("faults_alike", "more such faults on {nodes}", nodes = state.names(&nodes).join(", "))
    });
    let cause = Fact::sequence(causes.chain(more));
    let oldest = faults.iter().map(|(_, fault)| *fault).max_by_key(|fault| fault.since_ms)?.clone();
    Some(v1::Condition { coded_cause: coded(&cause), cause: cause.text, ..oldest })
}
