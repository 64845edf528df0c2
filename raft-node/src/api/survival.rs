//! `farmctl cluster check`: what the loss of each node and room would do.

use std::collections::BTreeSet;
use std::net::IpAddr;

use farm_core::Fact;
use farm_core::id::NodeId;
use farm_core::survival::{Loss, Lost, View, losses, notes};
use farm_core::tiebreak::TieBreak;
use farm_proto::v1;
use farm_wire::coded;

use crate::handles::Handles;
use crate::health::{failing_servers, slow_paths};

pub(super) async fn check(handles: &Handles) -> v1::ClusterCheckResponse {
    // Use the status, because a node that is not an elector receives no renewals and has to query the others.
    let (v1::StatusResponse { nodes, .. }, reports) = handles.health.status_with_reports().await;
    let (snapshot, voters) = (handles.cluster.snapshot(), handles.cluster.role().voters);
    let nodes_where = |holds: &dyn Fn(&v1::NodeStatus) -> bool| -> BTreeSet<NodeId> {
        let found = nodes.iter().filter(|node| holds(node));
        found.filter_map(|node| node.node.as_ref()).map(|node| NodeId(node.id)).collect()
    };
    let present = nodes_where(&|node| node.heard);
    let silent = |node: &v1::NodeStatus, ip: IpAddr| node.silent_routers.contains(&ip.to_string());
    let decides = |node: &v1::NodeStatus, t: &TieBreak| t.decides_where(|router| !silent(node, router));
    let deaf = nodes_where(&|node| snapshot.state.tie_break.as_ref().is_some_and(|t| !decides(node, t)));
    let (slow, failing) = (&slow_paths::pairs(&reports), &failing_servers(&snapshot.state, &reports));
    let view =
        View { state: &snapshot.state, present: &present, voters: &voters, deaf: &deaf, slow, failing };
    let losses = losses(&view).into_iter().map(|loss| wire(loss, &view)).collect();
    let (notes, coded_notes) = sentences(notes(&view));
    v1::ClusterCheckResponse { losses, notes, coded_notes }
}

fn wire(loss: Loss, view: &View<'_>) -> v1::Loss {
    let Loss { lost, gone, reasons, cure } = loss;
    let (node, room) = match lost {
        Lost::Node(id) => (view.state.name_of(id), String::new()),
        Lost::Room(room) => (String::new(), room),
    };
    let (reasons, coded_reasons) = sentences(reasons);
    v1::Loss { node, room, gone, reasons, coded_reasons, coded_cure: coded(&cure), cure: cure.text }
}

fn sentences(facts: Vec<Fact>) -> (Vec<String>, Vec<v1::Fact>) {
    facts.iter().map(|fact| (fact.text.clone(), coded(fact).unwrap_or_default())).unzip()
}
