//! `counters`: what the filter of this node did with the frames it saw, and why.

use farm_core::fact;
use farm_proto::v1;
use tonic::Status;

use super::refuse::invalid;
use crate::handles::Handles;

/// Every counter of this node's filter.
pub(super) fn counters(handles: &Handles) -> Result<v1::CountersResponse, Status> {
    let read = farm_traffic::counters(&handles.host).map_err(|e| {
        invalid(
            "counters_unread",
            fact!("counters_unread", "the filter's counters cannot be read: {error}", error = e),
            "farmctl events",
        )
    })?;
    Ok(v1::CountersResponse {
        answered_by: handles.cluster.me().0,
        attached: read.is_some(),
        counters: read.unwrap_or_default(),
    })
}
