//! What the daemon reports, in the reader's language.

use farm_proto::v1;
use farm_view::{Open, State};

use crate::language::Language;
use crate::problem::Problem;

/// What was observed, and what to do about it. The remedy may be empty.
pub(crate) struct Fact {
    pub(crate) text: String,
    pub(crate) remedy: String,
}

/// A heading for something that is not green.
pub(crate) fn headline(_: Language, open: &Open) -> String {
    format!("{}: {}", open.resource, open.label)
}

pub(crate) fn condition(_: Language, open: &Open) -> Fact {
    Fact { text: open.cause.clone(), remedy: open.next.clone() }
}

pub(crate) fn problem(_: Language, problem: &Problem) -> Fact {
    Fact { text: problem.fact.clone(), remedy: problem.remedy.clone() }
}

pub(crate) fn finding(_: Language, finding: &v1::Finding) -> Fact {
    Fact { text: finding.fact.clone(), remedy: finding.remedy.clone() }
}

pub(crate) fn recommendation(_: Language, recommendation: &v1::Recommendation) -> Fact {
    Fact { text: recommendation.text.clone(), remedy: recommendation.next.clone() }
}

pub(crate) fn event(_: Language, event: &v1::Event) -> String {
    event.text.clone()
}

/// A sentence without a code, such as the cause of a module's state, or the result of a health check.
pub(crate) fn cause(_: Language, sentence: &str) -> String {
    sentence.to_owned()
}

pub(crate) fn node_state(_: Language, state: State) -> String {
    state.label().to_owned()
}
