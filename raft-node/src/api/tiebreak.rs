//! `farmctl cluster tie-break`: configures and tests the protection against split brain between two voters.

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

/// Long enough for the leader to notice that a self-test is due, and to test two routers with three servers.
const SELF_TEST_TIMEOUT: Duration = Duration::from_secs(10);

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
    Ok(wait_for_self_test(handles).await)
}

/// Proposes the current setting again, which makes the leader repeat the self-test.
pub(super) async fn self_test(handles: &Handles) -> Result<v1::TieBreakResponse, Status> {
    let to = handles.cluster.snapshot().state.tie_break.clone();
    propose(handles, Body::TieBreakSet(to)).await?;
    Ok(wait_for_self_test(handles).await)
}

/// Returns the setting after the self-test, or after a timeout: the test does not run while a voting server is absent.
async fn wait_for_self_test(handles: &Handles) -> v1::TieBreakResponse {
    let mut states = handles.cluster.states();
    let tested = states.wait_for(|s| {
        let exclusive = s.state.tie_break.as_ref().filter(|t| t.kind == Kind::Exclusive);
        exclusive.is_none_or(|t| t.rehearsed.as_ref().is_some_and(|last| !last.again))
    });
    // A timeout is not an error: the response shows the state of the self-test.
    let _ = tokio::time::timeout(SELF_TEST_TIMEOUT, tested).await;
    let tie_break = handles.cluster.snapshot().state.tie_break.as_ref().map(Wire::to_wire);
    v1::TieBreakResponse { tie_break }
}
