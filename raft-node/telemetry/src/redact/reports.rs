//! The fields of a node's reports that contain text of applications.

use farm_proto::v1;

use super::redact;

/// A value that may contain secrets.
pub trait Redact {
    /// Returns it without them.
    #[must_use]
    fn redacted(self) -> Self;
}

/// Redacts a sentence. If it had a secret, its values are dropped, because the secret may not be recognizable in one value alone.
pub(crate) fn redact_fact(text: &str, coded: Option<v1::Fact>) -> (String, Option<v1::Fact>) {
    let redacted = redact(text);
    let coded = coded.filter(|_| redacted == text);
    (redacted, coded)
}

impl<T: Redact> Redact for Vec<T> {
    fn redacted(self) -> Self {
        self.into_iter().map(T::redacted).collect()
    }
}

impl Redact for v1::Event {
    fn redacted(self) -> Self {
        let (text, coded_text) = redact_fact(&self.text, self.coded_text);
        Self { text, coded_text, ..self }
    }
}

impl Redact for v1::Condition {
    fn redacted(self) -> Self {
        let (cause, coded_cause) = redact_fact(&self.cause, self.coded_cause);
        Self { cause, coded_cause, ..self }
    }
}

impl Redact for v1::ResourceChange {
    fn redacted(self) -> Self {
        Self { why: redact(&self.why), ..self }
    }
}

impl Redact for v1::Resource {
    fn redacted(self) -> Self {
        let (detail, coded_detail) = redact_fact(&self.detail, self.coded_detail);
        Self { detail, coded_detail, history: self.history.redacted(), ..self }
    }
}

impl Redact for v1::ModuleLife {
    fn redacted(self) -> Self {
        let (cause, coded_cause) = redact_fact(&self.cause, self.coded_cause);
        let (doing, coded_doing) = redact_fact(&self.doing, self.coded_doing);
        Self { cause, coded_cause, doing, coded_doing, resources: self.resources.redacted(), ..self }
    }
}

impl Redact for v1::LookResponse {
    fn redacted(self) -> Self {
        Self { lives: self.lives.redacted(), told: self.told.redacted(), ..self }
    }
}
