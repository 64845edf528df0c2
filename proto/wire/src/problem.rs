//! Why something was refused. Its codes grow with every version, so any text is taken.

use farm_core::Problem;
use farm_proto::v1;

use crate::{coded, fact_from_wire};

/// The message for `problem`.
#[must_use]
pub fn problem_to_wire(problem: Problem) -> v1::Refusal {
    let coded_fact = coded(&problem.observed());
    v1::Refusal { code: problem.code.into(), fact: problem.fact, cure: problem.cure, coded_fact }
}

/// What another node said.
#[must_use]
pub fn problem_from_wire(refusal: v1::Refusal) -> Problem {
    Problem::new(refusal.code, fact_from_wire(&refusal.fact, refusal.coded_fact.as_ref()), refusal.cure)
}
