//! Conditions, as the API reports them.

use farm_core::{Fact, condition};
use farm_proto::v1;

/// A condition whose beginning is not known.
#[must_use]
pub fn condition(code: &str, resource: &str, cause: Fact, next: &str) -> v1::Condition {
    v1::Condition {
        code: code.into(),
        resource: resource.into(),
        since_ms: 0,
        coded_cause: crate::coded(&cause),
        cause: cause.text,
        next: next.into(),
        passing: condition::is_passing(code),
        chosen: condition::is_chosen(code),
    }
}
