//! `farmctl cluster tie-break`: what decides when two voters have lost each other.

use std::time::Duration;

use farm_core::command::Body;
use farm_core::tiebreak::decide::Kind;
use farm_core::time::Span;
use farm_proto::v1;
use farm_wire::Wire;
use tonic::{Code, Status};

use super::changes::propose;
use super::refuse::status;
use crate::handles::Handles;
use crate::tiebreak::prepare;

/// Longer than the leader takes to see that it is time, and to try two routers with three servers.
const TRIED_WITHIN: Duration = Duration::from_secs(10);

pub(super) async fn set(
    handles: &Handles,
    request: v1::TieBreakRequest,
) -> Result<v1::TieBreakResponse, Status> {
    let to = match request.kind() {
        v1::TieBreakKind::Unspecified => None,
        v1::TieBreakKind::Plain => Some(Kind::Plain),
        v1::TieBreakKind::Exclusive => Some(Kind::Exclusive),
    };
    let to = match to {
        None => None,
        Some(kind) => Some({
            let alone = (request.start_alone_ms > 0).then(|| Span::millis(request.start_alone_ms));
            let prepared = prepare(kind, &request.routers, &request.address, alone).await;
            prepared.map_err(|p| status(Code::FailedPrecondition, &p))?
        }),
    };
    propose(handles, Body::TieBreakSet(to)).await?;
    Ok(tried(handles).await)
}

/// What is set is set again: that has it tried.
pub(super) async fn rehearse(handles: &Handles) -> Result<v1::TieBreakResponse, Status> {
    let to = handles.cluster.snapshot().state.tie_break.clone();
    propose(handles, Body::TieBreakSet(to)).await?;
    Ok(tried(handles).await)
}

/// What is set, once the leader has tried it, or does not for so long: not all servers that vote are there.
async fn tried(handles: &Handles) -> v1::TieBreakResponse {
    let mut states = handles.cluster.states();
    let tried = states.wait_for(|s| {
        let exclusive = s.state.tie_break.as_ref().filter(|t| t.kind == Kind::Exclusive);
        exclusive.is_none_or(|t| t.rehearsed.as_ref().is_some_and(|last| !last.again))
    });
    // What came of it is in the answer.
    let _ = tokio::time::timeout(TRIED_WITHIN, tried).await;
    let tie_break = handles.cluster.snapshot().state.tie_break.as_ref().map(Wire::to_wire);
    v1::TieBreakResponse { tie_break }
}
