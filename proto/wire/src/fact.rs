//! The code and the values of a sentence, which travel beside its text.

use farm_core::Fact;
use farm_core::fact::FactValue;
use farm_proto::v1;

/// The field `coded_…` for `fact`; `None` if it has no code.
#[must_use]
pub fn coded(fact: &Fact) -> Option<v1::Fact> {
    let values =
        fact.values.iter().cloned().map(|FactValue { name, text, code }| v1::FactValue { name, text, code });
    (!fact.code.is_empty()).then(|| v1::Fact { code: fact.code.clone(), values: values.collect() })
}

/// Joins a sentence and its field `coded_…`, which earlier versions do not send.
#[must_use]
pub fn fact_from_wire(text: &str, coded: Option<&v1::Fact>) -> Fact {
    let v1::Fact { code, values } = coded.cloned().unwrap_or_default();
    let values = values.into_iter().map(|v1::FactValue { name, text, code }| FactValue { name, text, code });
    Fact { text: text.into(), code, values: values.collect() }
}
