//! Builds the status of a module on this node.

use farm_core::id::NodeId;
use farm_core::life::{By, Cause, Place, Request, State, Status};
use farm_core::model::ModuleName;
use farm_proto::v1;
use farm_telemetry::journal::now_ms;

use super::ActiveKeeper;

/// Appended to the cause if the module has failed and no other node serves it.
const RETRY_SUFFIX: &str = "; Farm keeps retrying, because no other node serves it";

/// The status of a module that cannot be set up.
pub(super) fn unusable(name: &ModuleName, me: NodeId, why: &str) -> v1::ModuleLife {
    v1::ModuleLife {
        module: name.0.clone(),
        node: me.0,
        place: v1::Place::Stop.into(),
        status: v1::LifeStatus::NotReady.into(),
        since_ms: now_ms(),
        cause: why.to_owned(),
        failed: true,
        ..v1::ModuleLife::default()
    }
}

impl ActiveKeeper {
    pub(super) fn sentence(&self) -> String {
        let State { place, status } = self.life.state();
        let status = match status {
            Status::NotReady => "not ready",
            Status::Transient => "on its way",
            Status::Ready => "ready",
        };
        let cause = self.cause();
        let because = if cause.is_empty() { String::new() } else { format!(": {cause}") };
        format!("{} is in {} ({status}){because}", self.keeper.name, place.name())
    }

    fn cause(&self) -> String {
        let asked = |request: Request| match request {
            Request::Start => "start",
            Request::Restart => "restart",
            Request::Wait => "wait",
            Request::StopStart => "stopstart",
            Request::Stop => "stop",
        };
        match self.life.cause() {
            // The cause that was saved before the daemon restarted.
            None => self.why.clone(),
            Some(Cause::Asked(request, By::Hand | By::Haste)) => format!("{} was requested", asked(request)),
            Some(Cause::Asked(request, By::Automatism)) => format!("{} because {}", asked(request), self.why),
            Some(Cause::TooOften) => {
                let max = self.newest.definition.maxloop;
                let again = if self.retry_at.is_some() { RETRY_SUFFIX } else { "" };
                format!("it failed again after {max} automatic restarts: {}{again}", self.why)
            }
            Some(Cause::Alone) => format!("it failed: {}{RETRY_SUFFIX}", self.why),
            Some(Cause::Failed(_) | Cause::Left) => self.why.clone(),
        }
    }

    /// The cause, if the module is stopped because of a failure.
    pub(super) fn failure(&self) -> Option<String> {
        let asked = matches!(self.life.cause(), Some(Cause::Asked(_, By::Hand | By::Haste)));
        match self.life.cause() {
            _ if !self.is_stopped() || asked => None,
            None => self.remembered.failed.clone(),
            Some(_) => Some(self.cause()),
        }
    }

    pub(super) fn status(&self) -> v1::ModuleLife {
        let State { place, status } = self.life.state();
        v1::ModuleLife {
            module: self.keeper.name.0.clone(),
            node: self.keeper.context.cluster.me().0,
            place: match place {
                Place::Stop => v1::Place::Stop,
                Place::Wait => v1::Place::Wait,
                Place::Up => v1::Place::Up,
            }
            .into(),
            status: match status {
                Status::NotReady => v1::LifeStatus::NotReady,
                Status::Transient => v1::LifeStatus::Transient,
                Status::Ready => v1::LifeStatus::Ready,
            }
            .into(),
            since_ms: self.since_ms,
            cause: self.cause(),
            loops: self.life.loops().noted().1,
            resources: self.supervision.resources(),
            wanted: self.is_wanted(),
            revision: self.running.revision,
            failed: self.failure().is_some(),
            busy: self.life.step().is_some() || self.life.is_asked(),
            doing: self.doing(),
            never_started: self.is_stopped() && !self.asked,
        }
    }
}
