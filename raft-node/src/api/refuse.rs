//! Converts a [`Problem`] to a gRPC status: the fact becomes the message, and the code and the fix become metadata.

use farm_consensus::{ProposeError, no_leader};
use farm_core::access::Denial;
use farm_core::code::ConditionCode;
use farm_core::{Fact, Problem, fact};
use farm_proto::v1;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// Metadata key of the stable code.
pub const CODE: &str = "farm-code";
/// Metadata key of the command that fixes the problem.
pub const CURE: &str = "farm-cure";

/// A status that carries a problem.
#[must_use]
pub fn status(grpc: Code, problem: &Problem) -> Status {
    let mut status = Status::new(grpc, &problem.fact);
    if let Some(coded) = farm_wire::coded(&problem.observed()) {
        coded.attach_to(&mut status);
    }
    for (key, text) in [(CODE, &*problem.code), (CURE, &problem.cure)] {
        // Header values must be printable ASCII. Drop other characters instead of failing.
        let ascii: String = text.chars().filter(|c| c.is_ascii() && !c.is_ascii_control()).collect();
        if let Ok(value) = MetadataValue::try_from(ascii) {
            status.metadata_mut().insert(key, value);
        }
    }
    status
}

/// The cluster refused a command.
#[must_use]
pub fn refused(problem: &Problem) -> Status {
    status(Code::FailedPrecondition, problem)
}

/// The request itself is wrong.
#[must_use]
pub fn invalid(code: &'static str, fact: Fact, cure: impl Into<String>) -> Status {
    status(Code::InvalidArgument, &Problem::new(code, fact, cure))
}

/// This daemon belongs to no cluster yet.
#[must_use]
pub fn not_member() -> Status {
    let fact = fact!(
        "not_a_member",
        "this node belongs to no cluster yet: create one (farmctl cluster init), or join one"
    );
    status(Code::FailedPrecondition, &Problem::new("not_a_member", fact, "farmctl node join PEER"))
}

/// This daemon is no member any more, for the reason in `condition`.
#[must_use]
pub fn outside(condition: v1::Condition) -> Status {
    let cause = farm_wire::fact_from_wire(&condition.cause, condition.coded_cause.as_ref());
    // A node that is no member has no list of events.
    let next =
        if condition.code == ConditionCode::Rejoining { "farmctl status".into() } else { condition.next };
    status(Code::FailedPrecondition, &Problem::new("not_a_member", cause, next))
}

/// The command could not be proposed, or its outcome is unknown.
#[must_use]
pub fn not_proposed(error: &ProposeError) -> Status {
    let cure = "farmctl cluster status";
    match error {
        ProposeError::NotLeader { .. } => status(Code::Unavailable, &no_leader()),
        ProposeError::Malformed(_) => invalid("bad_request", error.to_fact(), "farmctl help"),
        ProposeError::Unknown | ProposeError::Stopped(_) => {
            status(Code::Unknown, &Problem::new("outcome_unknown", error.to_fact(), cure))
        }
    }
}

/// The caller may not make the call.
#[must_use]
pub fn denied(denial: Denial) -> Status {
    let grpc = match denial {
        Denial::LoginRequired | Denial::LoginExpired | Denial::TokenInvalid | Denial::TokenExpired { .. } => {
            Code::Unauthenticated
        }
        Denial::TlsRequired | Denial::Forbidden { .. } | Denial::LocalOnly => Code::PermissionDenied,
        // Clients of earlier versions expect these two.
        Denial::ReadOnly => Code::InvalidArgument,
        Denial::NotMember => Code::FailedPrecondition,
    };
    status(grpc, &denial.problem())
}
