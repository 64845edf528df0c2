//! `module applog`: streams the output of scripts and applications from any node.

use std::sync::Arc;
use std::time::Duration;

use farm_core::id::NodeId;
use farm_core::model::ModuleName;
use farm_proto::v1;
use farm_telemetry::redact::LogRedactor;
use futures::stream::{once, unfold};
use futures::{StreamExt, future};
use tokio::time::sleep;
use tonic::{Code, Status};

use super::Streamed;
use super::changes::named_or_own;
use super::modules::module;
use super::refuse::status;
use crate::handles::Handles;

/// Number of lines to show if the request specifies none.
const DEFAULT_LINES: u64 = 100;
/// Interval between polls for new lines, short enough for a human reader.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the last lines of the log, then new lines if the request sets `follow`. Secrets are removed unless `verbatim`.
pub(super) async fn stream(
    handles: Arc<Handles>,
    request: v1::ModuleApplogRequest,
    verbatim: bool,
) -> Result<Streamed<v1::ModuleLogLines>, Status> {
    let name = ModuleName(request.module.clone());
    module(&handles.cluster.snapshot().state, &name)?;
    let node = named_or_own(&handles, &request.node)?;
    let last = if request.last == 0 { DEFAULT_LINES } else { request.last };
    // The requested lines may begin in the middle of a secret.
    let context = if verbatim { 0 } else { LogRedactor::CONTEXT as u64 };
    let asked = v1::LogRequest {
        module: request.module,
        last: last.saturating_add(context),
        ..v1::LogRequest::default()
    };
    let mut first =
        handles.peers.log(node, asked.clone()).await.map_err(|p| status(Code::Unavailable, &p))?;
    let redactor = (!verbatim).then(LogRedactor::default);
    let mut follower =
        Follower { at: (first.file, first.offset), handles, node, asked, reachable: true, redactor };
    follower.redact(&mut first.lines).await;
    let extra = first.lines.len().saturating_sub(usize::try_from(last).unwrap_or(usize::MAX));
    first.lines.drain(..extra);
    let begin = once(future::ready(Ok(first)));
    if !request.follow {
        return Ok(Box::pin(begin));
    }
    let live = unfold(follower, |mut follower| async move {
        let lines = follower.next().await;
        Some((Ok(lines), follower))
    });
    Ok(Box::pin(begin.chain(live)))
}

/// Polls a node for the lines after the last position read.
struct Follower {
    handles: Arc<Handles>,
    node: NodeId,
    asked: v1::LogRequest,
    /// File and offset.
    at: (u64, u64),
    reachable: bool,
    redactor: Option<LogRedactor>,
}

impl Follower {
    async fn redact(&mut self, lines: &mut [String]) {
        let Some(redactor) = &mut self.redactor else { return };
        for line in lines {
            *line = redactor.line(line);
            // A long log must not delay other calls.
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Waits for new lines, even across a restart of the node. Adds a notice when the node stops or resumes responding.
    async fn next(&mut self) -> v1::ModuleLogLines {
        loop {
            sleep(POLL_INTERVAL).await;
            // If the log was empty so far, this reads from its beginning.
            let (file, offset) = self.at;
            let request = v1::LogRequest { last: 0, file, offset, ..self.asked.clone() };
            let answer = self.handles.peers.log(self.node, request).await;
            let was_reachable = std::mem::replace(&mut self.reachable, answer.is_ok());
            let batch = match answer {
                Ok(mut more) => {
                    self.at = (more.file, more.offset);
                    self.redact(&mut more.lines).await;
                    if !was_reachable {
                        more.lines.insert(0, "… the node responds again".into());
                    }
                    more
                }
                Err(_) if !was_reachable => continue,
                Err(problem) => {
                    let line = format!("… {}; retrying", problem.fact);
                    v1::ModuleLogLines { lines: vec![line], ..v1::ModuleLogLines::default() }
                }
            };
            if !batch.lines.is_empty() {
                return batch;
            }
        }
    }
}
