//! Keeps the volume of a mirror mounted without its application: because an operator wants to reach the data, or because the
//! volume is full. The peer's copy is full too, so a failover would only take the data away from the operator.

use farm_core::life::{By, Cause, Input, Request};
use farm_core::{Fact, fact};

use super::ActiveKeeper;

/// Why the primary keeps its volume. It is all `false` for other kinds of modules.
#[derive(Default)]
pub(super) struct Holding {
    /// An operator has asked for the data without the application.
    pub mounted_only: bool,
    /// The volume is full, or has been since the application last got a new start.
    pub was_full: bool,
    /// An operator's last request was a stop.
    pub dismissed: bool,
}

impl ActiveKeeper {
    /// Starts the module without its application, or ends that state with a stop.
    pub(super) fn mount(&mut self, mounted: bool) {
        self.ask_by_hand(if mounted { Request::Start } else { Request::Stop }, By::Hand);
        self.holding.mounted_only = mounted && self.mirror.is_some();
    }

    /// Carries out an operator's request.
    pub(super) fn ask_by_hand(&mut self, request: Request, by: By) {
        (self.shut, self.asked) = (false, true);
        self.holding.dismissed = request == Request::Stop;
        // A restart reaches only the primary, and the secondary would still not start the application.
        self.holding.mounted_only &= !matches!(request, Request::Start | Request::Stop);
        self.handle(Input::Ask(request, by));
    }

    /// Starts an application that has reached its restart limit as soon as its volume has space again.
    pub(super) fn follow_space(&mut self) {
        if self.is_full() || !self.holding.was_full {
            self.holding.was_full = self.is_full();
            return;
        }
        if self.life.has_given_up() && !self.is_stopped() {
            return;
        }
        self.handle(Input::Alone);
        self.life.reset_loops();
        self.holding.was_full = false;
    }

    /// Whether the application has failed on a full volume, so that this server must not hand over.
    pub(super) fn fails_for_space(&self) -> bool {
        self.holding.was_full && self.has_failed()
    }

    /// Names a full volume first, because the application's own message rarely does.
    pub(super) fn with_full_volume(&self, why: Fact) -> Fact {
        if !self.is_full() || why.is_empty() || why.code == "volume_is_full" {
            return why;
        }
        fact!("volume_is_full", "its volume is full ({why})", why)
    }

    /// Whether a failure, and not an operator, is the reason for the last stop or restart.
    pub(super) fn has_failed(&self) -> bool {
        let has_cause = match self.life.cause() {
            Some(Cause::Asked(_, by)) => by == By::Automatism,
            Some(Cause::TooOften | Cause::Alone | Cause::Failed(_)) => true,
            Some(Cause::Left | Cause::Reassigned) | None => false,
        };
        (has_cause || self.life.has_given_up()) && !self.holding.dismissed && !self.gone
    }

    fn is_full(&self) -> bool {
        self.view().is_some_and(|view| view.replica.full)
    }
}
