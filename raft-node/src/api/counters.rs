//! `counters`: what the filter of this node did with the frames it saw, and why.

use farm_proto::v1;
use tonic::Status;

use super::refuse::invalid;
use crate::member::Member;

/// Every counter of this node's filter.
pub(super) fn counters(member: &Member) -> Result<v1::CountersResponse, Status> {
    let read = farm_traffic::counters(&member.host).map_err(|e| {
        invalid("counters_unread", format!("the filter's counters cannot be read: {e}"), "farmctl events")
    })?;
    Ok(v1::CountersResponse {
        answered_by: member.me.0,
        attached: read.is_some(),
        counters: read.unwrap_or_default(),
    })
}
