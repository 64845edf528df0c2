//! Builds the status of a module on this node.

use farm_core::id::NodeId;
use farm_core::life::{By, Cause, Place, Request, State, Status};
use farm_core::model::ModuleName;
use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_wire::coded;

use super::ActiveKeeper;

/// Extends the cause of a module that has failed while no other node serves it.
fn retrying(cause: &Fact) -> Fact {
    fact!("life_retrying", "{cause}; Farm keeps retrying, because no other node serves it", cause)
}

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
    pub(super) fn sentence(&self) -> Fact {
        let State { place, status } = self.state();
        let (module, place) = (&self.keeper.name, place.name());
        let state = match status {
            Status::NotReady => fact!("life_not_ready", "{module} is in {place} (not ready)", module, place),
            Status::Transient => {
                fact!("life_transient", "{module} is in {place} (on its way)", module, place)
            }
            Status::Ready => fact!("life_ready", "{module} is in {place} (ready)", module, place),
        };
        let reason = self.cause();
        if reason.is_empty() { state } else { fact!("with_reason", "{state}: {reason}", state, reason) }
    }

    fn cause(&self) -> Fact {
        let cause = match self.obstacle() {
            Some(obstacle) => obstacle.clone(),
            None if self.has_failed() && !self.life.is_open() => self.with_full_volume(self.last_cause()),
            None => self.last_cause(),
        };
        self.with_last_output(cause)
    }

    /// Why the lifecycle last changed its way.
    fn last_cause(&self) -> Fact {
        let asked = |request: Request| match request {
            Request::Start => fact!("request_start", "start"),
            Request::Restart => fact!("request_restart", "restart"),
            Request::Wait => fact!("request_wait", "wait"),
            Request::StopStart => fact!("request_stopstart", "stopstart"),
            Request::Stop => fact!("request_stop", "stop"),
        };
        let automatic = |request: Request| {
            fact!("life_automatic", "{request} because {why}", request = asked(request), why = self.why)
        };
        match self.life.cause() {
            // The cause that was saved before the daemon restarted.
            None => self.why.clone(),
            Some(Cause::Asked(request, By::Hand | By::Haste)) => {
                fact!("life_requested", "{request} was requested", request = asked(request))
            }
            Some(Cause::Asked(request, By::Automatism)) => automatic(request),
            Some(Cause::Failed(_)) if self.life.is_open() => automatic(Request::StopStart),
            Some(Cause::TooOften) => {
                let max = self.newest.definition.maxloop;
                let cause = fact!(
                    "life_restart_limit",
                    "it failed again after {max} automatic restarts: {why}",
                    max,
                    why = self.why
                );
                if self.retry_at.is_some() { retrying(&cause) } else { cause }
            }
            Some(Cause::Alone) => retrying(&fact!("life_failed", "it failed: {why}", why = self.why)),
            Some(Cause::Reassigned) => {
                let expired = self.standing.as_ref().and_then(|standing| standing.why.clone());
                expired.unwrap_or_else(|| fact!("life_reassigned", "the role of this server has changed"))
            }
            Some(Cause::Failed(_) | Cause::Left) => self.why.clone(),
        }
    }

    /// The cause, if the module is stopped because of a failure.
    pub(super) fn failure(&self) -> Option<Fact> {
        let asked = matches!(self.life.cause(), Some(Cause::Asked(_, By::Hand | By::Haste)));
        match self.life.cause() {
            _ if !self.is_stopped() || asked => None,
            None => self.remembered.failure(),
            Some(_) => Some(self.cause()),
        }
    }

    pub(super) fn status(&self) -> v1::ModuleLife {
        let (cause, doing) = (self.cause(), self.doing());
        let State { place, status } = self.state();
        v1::ModuleLife {
            module: self.keeper.name.0.clone(),
            node: self.keeper.context.cluster.me().0,
            place: match place {
                Place::Stop => v1::Place::Stop,
                Place::Wait => v1::Place::Wait,
                Place::Up => v1::Place::Up,
                Place::Prim => v1::Place::Prim,
                Place::Alone => v1::Place::Alone,
                Place::Second => v1::Place::Second,
            }
            .into(),
            status: match status {
                Status::NotReady => v1::LifeStatus::NotReady,
                Status::Transient => v1::LifeStatus::Transient,
                Status::Ready => v1::LifeStatus::Ready,
            }
            .into(),
            since_ms: self.since_ms,
            coded_cause: coded(&cause),
            cause: cause.text,
            loops: self.life.loops().noted().1,
            resources: self.supervision.resources(),
            wanted: self.is_wanted(),
            revision: self.running.revision,
            failed: self.failure().is_some(),
            busy: self.life.step().is_some() || self.life.is_asked() || self.is_detaching(),
            coded_doing: coded(&doing),
            doing: doing.text,
            never_started: self.is_stopped() && !self.asked,
            replica: self.replica(),
            needs_lease: self.needs_lease(),
            restart_pending: self.is_restart_pending(),
        }
    }
}
