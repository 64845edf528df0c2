//! When a volume may grow. Each server grows its own, and the record does not know of it (ADR 44).

use super::{Application, Connection, Data, Decision, EngineRole, EngineState, Observation, Step};

impl EngineState {
    /// Whether an engine that grows while it runs can do so now.
    #[must_use]
    pub fn can_grow_online(&self) -> bool {
        self.role != EngineRole::Down
            && self.data != Data::Failed
            && self.connection != Connection::Syncing
            && !self.frozen
    }
}

impl Decision {
    /// Stops an engine that grows only while it is down, as soon as nothing else is to do. The server stays willing, so a primary
    /// is not replaced. Nothing is stopped that could not be started again: no engine without a ledger, and no primary in doubt.
    pub fn detaching(self, seen: &Observation) -> Self {
        let is_primary = seen.engine.role == EngineRole::Primary;
        let can_return = seen.ledger.is_some_and(|ledger| !is_primary || ledger.trusted().is_some());
        if !can_return || seen.engine.data == Data::Failed {
            return self;
        }
        let step = match seen.engine.role {
            EngineRole::Down => None,
            EngineRole::Secondary => Some(Step::Detach),
            EngineRole::Primary => (!seen.running).then_some(Step::Demote),
        };
        let application = match self.application {
            Application::Run | Application::Stop => Application::Stop,
            Application::Kill => Application::Kill,
        };
        Self { step: self.step.or(step), application, ..self }
    }
}
