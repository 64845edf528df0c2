//! What planned actions would do to clients, and which addresses a tie-break could claim.

use farm_core::id::NodeId;
use farm_core::model::Weight;
use farm_core::preview::{Consequences, PlannedAction};
use farm_core::tiebreak::suggest::candidates;
use farm_core::time::Span;

use crate::settled::{settled, web};

/// Three servers have four buckets each.
fn predict(action: &PlannedAction, healthy: &[u64]) -> Consequences {
    let healthy = healthy.iter().copied().map(NodeId).collect();
    action.consequences(&settled(3, 1, &[], 12), &healthy, &[].into()).expect("it is allowed").remove(0)
}

#[test]
fn only_healthy_servers_take_over() {
    let leave = PlannedAction::Leave { node: NodeId(1), drain: true };
    assert_eq!(predict(&leave, &[1, 2, 3, 4]).after, [(NodeId(2), 6), (NodeId(3), 6)].into());
    assert_eq!(predict(&leave, &[1, 2, 4]).after, [(NodeId(2), 12)].into());
    let last = predict(&leave, &[1, 4]);
    assert_eq!((last.after.len(), last.moved(), last.drain), (0, 4, Span::ZERO));
    assert_eq!(predict(&PlannedAction::Maintenance { node: NodeId(1), drain: true }, &[1, 4]).moved(), 0);
}

#[test]
fn clients_that_move_to_failing_servers_are_not_served() {
    let after = |node: u64, failing: &[u64]| {
        let failing = failing.iter().map(|id| (web(), NodeId(*id))).collect();
        let action = PlannedAction::Maintenance { node: NodeId(node), drain: true };
        let all = action.consequences(&settled(3, 0, &[], 12), &[1, 2, 3].map(NodeId).into(), &failing);
        all.expect("it is allowed").remove(0).after
    };
    assert_eq!(after(1, &[2]), [(NodeId(3), 12)].into());
    assert_eq!(after(1, &[2, 3]), [].into());
    assert_eq!(after(2, &[2, 3]), [(NodeId(1), 12)].into());
    assert_eq!(after(1, &[1, 2, 3]), after(1, &[]));
}

#[test]
fn connections_count_in_proportion_to_the_lost_buckets() {
    let halved = predict(&PlannedAction::Weights(web(), [(NodeId(1), Weight(40))].into()), &[1, 2, 3]);
    assert_eq!(halved.connections(|node| (node == NodeId(1)).then_some(101)), Some(51));
    assert_eq!(halved.connections(|node| (node != NodeId(1)).then_some(101)), None);
}

#[test]
fn an_action_that_would_be_refused_has_no_consequences() {
    let refused = PlannedAction::Maintenance { node: NodeId(1), drain: true }.consequences(
        &settled(1, 0, &[], 4),
        &[NodeId(1)].into(),
        &[].into(),
    );
    assert!(refused.is_err_and(|problem| problem.fact.contains("last server")));
}

#[test]
fn candidates_are_unused_hosts_in_a_subnet_of_all_servers() {
    let state = settled(2, 0, &[], 4);
    let hosts = |last: &[u8]| Some(last.iter().map(|last| [10, 0, 0, *last].into()).collect());
    assert_eq!(candidates(&state, [10, 0, 0, 6].into(), 29), hosts(&[5, 4, 3]));
    assert_eq!(candidates(&state, [10, 0, 0, 3].into(), 30), hosts(&[]));
    assert_eq!(candidates(&state, [10, 0, 0, 0].into(), 31), None);
}
