//! `doctor`: runs the checks on the nodes and merges their findings.

use farm_core::id::NodeId;
use farm_doctor::{Answered, Node, across};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_view::mirror::MirrorView;
use futures::future::join_all;
use tonic::Status;

use super::changes::named_or_all;
use crate::handles::Handles;
use crate::operations::doctor::wire;
use crate::operations::mirrors::data_findings;

/// Examines one node, or all nodes concurrently. An unreachable node is reported as a finding.
pub(super) async fn doctor(
    handles: &Handles,
    request: v1::DoctorRequest,
) -> Result<v1::DoctorResponse, Status> {
    let snapshot = handles.cluster.snapshot();
    let nodes = named_or_all(handles, &request.node)?;
    let ask = |id: NodeId| {
        let name = snapshot.state.name_of(id);
        async move {
            let answer = handles.peers.examine(id).await.map_err(|problem| problem.observed());
            // Read the time immediately, because it is used to compute the node's clock offset.
            (name, answer, now_ms())
        }
    };
    let (mut findings, mut compared) = (Vec::new(), Vec::new());
    for (name, answer, at_ms) in join_all(nodes.into_iter().map(ask)).await {
        let answered = answer.map(|answer| {
            findings.extend(answer.findings.iter().cloned());
            answered(answer, at_ms)
        });
        compared.push(Node { name, answered });
    }
    findings.extend(across(&compared).into_iter().map(|finding| wire(finding, "")));
    findings.extend(handles.health.recommendations().into_iter().map(advice));
    if request.node.is_empty() {
        let status = handles.health.status().await;
        findings.extend(
            MirrorView::all(&status)
                .flat_map(|mirror| data_findings(&mirror))
                .map(|finding| wire(finding, "")),
        );
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.level));
    Ok(v1::DoctorResponse { findings })
}

fn advice(recommendation: v1::Recommendation) -> v1::DoctorFinding {
    v1::DoctorFinding {
        check: recommendation.code,
        level: v1::DoctorLevel::Advice.into(),
        node: String::new(),
        resource: "cluster".into(),
        fact: recommendation.text,
        remedy: recommendation.next,
        coded_fact: recommendation.coded_text,
        coded_remedy: None,
        coded_resource: None,
    }
}

fn answered(answer: v1::ExamineResponse, at_ms: u64) -> Answered {
    let mtus = answer.mtus.into_iter();
    Answered {
        version: answer.version,
        ahead_ms: answer.now_ms.cast_signed().saturating_sub(at_ms.cast_signed()),
        mtus: mtus.map(|(network, mtu)| (network, u16::try_from(mtu).unwrap_or(u16::MAX))).collect(),
        flooded: answer.flooded,
    }
}
