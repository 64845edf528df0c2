//! Conditions, as the API reports them.

use farm_core::Fact;
use farm_core::code::{Colour, ConditionCode};
use farm_proto::v1;

/// A condition whose beginning is not known.
#[must_use]
pub fn condition(code: ConditionCode, resource: &str, cause: Fact, next: &str) -> v1::Condition {
    v1::Condition {
        code: code.as_str().into(),
        resource: resource.into(),
        since_ms: 0,
        coded_cause: crate::coded(&cause),
        cause: cause.text,
        next: next.into(),
        passing: code.row().colour != Colour::Red,
        chosen: code.row().colour == Colour::Chosen,
    }
}
