//! The fields of a node's reports that contain text of applications.

use farm_proto::v1;

use super::redact;

/// A value that may contain secrets.
pub trait Redact {
    /// Returns it without them.
    #[must_use]
    fn redacted(self) -> Self;
}

impl<T: Redact> Redact for Vec<T> {
    fn redacted(self) -> Self {
        self.into_iter().map(T::redacted).collect()
    }
}

impl Redact for v1::Event {
    fn redacted(self) -> Self {
        Self { text: redact(&self.text), ..self }
    }
}

impl Redact for v1::Condition {
    fn redacted(self) -> Self {
        Self { cause: redact(&self.cause), ..self }
    }
}

impl Redact for v1::ResourceChange {
    fn redacted(self) -> Self {
        Self { why: redact(&self.why), ..self }
    }
}

impl Redact for v1::Resource {
    fn redacted(self) -> Self {
        Self { detail: redact(&self.detail), history: self.history.redacted(), ..self }
    }
}

impl Redact for v1::ModuleLife {
    fn redacted(self) -> Self {
        let (cause, doing) = (redact(&self.cause), redact(&self.doing));
        Self { cause, doing, resources: self.resources.redacted(), ..self }
    }
}

impl Redact for v1::LookResponse {
    fn redacted(self) -> Self {
        Self { lives: self.lives.redacted(), told: self.told.redacted(), ..self }
    }
}
