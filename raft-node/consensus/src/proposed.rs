//! The outcome of a proposal.

use farm_core::Problem;
use farm_core::id::{Epoch, NodeId};
use farm_proto::v1;
use farm_wire::{problem_from_wire, problem_to_wire};
use tonic::Code;

use crate::{Applied, CallError};

/// The result of a proposal.
#[derive(Clone, Debug)]
pub struct Proposed {
    /// Index of its entry.
    pub index: u64,
    /// Epoch after it; 0 when it changed nothing.
    pub epoch: Epoch,
    /// The node that it admitted.
    pub node: Option<NodeId>,
    /// Why it was refused, in which case it changed nothing.
    pub refused: Option<Problem>,
}

impl Proposed {
    /// A command that was refused before it reached the log.
    #[must_use]
    pub fn refused(why: Problem) -> Self {
        Self { index: 0, epoch: Epoch(0), node: None, refused: Some(why) }
    }

    pub(crate) fn from_wire(answer: v1::ProposeResponse) -> Self {
        let refused = answer.refused.map(problem_from_wire);
        let node = (answer.node != 0).then_some(NodeId(answer.node));
        Self { index: answer.index, epoch: Epoch(answer.epoch), node, refused }
    }

    /// The answer to a forwarded command.
    #[must_use]
    pub fn into_wire(self) -> v1::ProposeResponse {
        v1::ProposeResponse {
            index: self.index,
            epoch: self.epoch.0,
            node: self.node.map_or(0, |n| n.0),
            refused: self.refused.map(problem_to_wire),
        }
    }
}

impl From<&Applied> for Proposed {
    fn from(applied: &Applied) -> Self {
        let done = applied.outcome.result.as_ref().ok();
        Self {
            index: applied.entry.index,
            epoch: done.map_or(Epoch(0), |done| done.epoch),
            node: done.and_then(|done| done.node),
            refused: applied.outcome.refusal().cloned(),
        }
    }
}

/// Whether a failed call to the leader certainly left nothing in the log.
#[must_use]
pub fn surely_not_proposed(error: &CallError) -> bool {
    match error {
        CallError::NoAddress | CallError::NoKey | CallError::Refused { .. } => true,
        CallError::Status { status, .. } => status.code() == Code::FailedPrecondition,
        CallError::Unreachable { was_connected, .. } => !was_connected,
        CallError::Timeout { .. } | CallError::Answer { .. } => false,
    }
}
