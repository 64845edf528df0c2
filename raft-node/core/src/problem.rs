//! What an operator is told when something is refused: a stable code, the observed fact, and the command
//! that cures it. Written once, shown alike by the log, the API and `farmctl`.

use std::borrow::Cow;
use std::fmt;

use crate::Fact;

/// A refusal or failure in words for the operator.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Problem {
    /// Stable code, `snake_case`; `docs/operate/codes.md` has each.
    pub code: Cow<'static, str>,
    /// What was observed, naming the thing.
    pub fact: String,
    /// The command to type. An instruction belongs in `fact`, where it can be translated.
    pub cure: String,
    /// `fact` with its code and values, if it has them. Boxed, because a problem is the error of many results.
    pub coded: Option<Box<Fact>>,
}

impl Problem {
    /// A problem with its three parts.
    pub fn new(code: impl Into<Cow<'static, str>>, fact: Fact, cure: impl Into<String>) -> Self {
        let coded = (!fact.code.is_empty()).then(|| Box::new(fact.clone()));
        Self { code: code.into(), fact: fact.text, cure: cure.into(), coded }
    }

    /// What was observed, with its code and values unless `fact` was changed later.
    #[must_use]
    pub fn observed(&self) -> Fact {
        let coded = self.coded.as_deref().filter(|coded| coded.text == self.fact);
        coded.cloned().unwrap_or_else(|| self.fact.as_str().into())
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}] {}\n  try: {}", self.code, self.fact, self.cure)
    }
}

impl std::error::Error for Problem {}
