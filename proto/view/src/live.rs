//! The data of the web page.

use farm_proto::v1;
use serde::Serialize;

use crate::{BUCKETS, NodeState, Open};

/// The data of the web page: `cluster status`, and the states and conditions derived from it.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Live {
    /// The status.
    #[serde(flatten)]
    pub status: v1::StatusResponse,
    /// The state of each node.
    pub states: Vec<NodeState>,
    /// What is not green.
    pub open: Vec<Open>,
    /// Buckets of a module.
    pub buckets: u32,
}

impl From<&v1::StatusResponse> for Live {
    fn from(status: &v1::StatusResponse) -> Self {
        let (states, open) = (NodeState::all(status), Open::all(status));
        Self { status: status.clone(), states, open, buckets: BUCKETS }
    }
}
