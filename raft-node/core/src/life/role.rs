//! The role of a server in a standby module. Its scripts run on top of `start_both`, and change without it.

use std::collections::VecDeque;

use super::steps::transition;
use super::{Action, Cause, Duty, Heading, Life, Place, Run, Script, State, Step};

/// The part of a [`Life`] that only standby modules have.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Roles {
    /// Only PRIM accepts clients. Otherwise every server opens, and takes its role afterwards.
    exclusive: bool,
    /// The role whose scripts may have started processes.
    held: Option<Duty>,
    pub(super) assigned: Option<Duty>,
    /// Where the next `transition` comes from.
    last: Place,
    /// `start_both` has finished, and `stop_both` has not begun.
    has_base: bool,
}

impl Roles {
    pub(super) const NONE: Self =
        Self { exclusive: false, held: None, assigned: None, last: Place::Up, has_base: false };
}

impl Life {
    /// Continues [`Life::found_running`] for a standby module, which had the role `held`.
    #[must_use]
    pub fn with_role(mut self, exclusive: bool, held: Option<Duty>) -> Self {
        let last = held.map_or(Place::Up, Duty::place);
        self.roles = Some(Roles { exclusive, held, assigned: held, last, has_base: true });
        self.open &= !exclusive || held == Some(Duty::Prim);
        if let Some(step) = self.step.take() {
            self.way.push_front(step);
        }
        self.settle();
        self
    }

    /// Says whether a standby module has `start_prim`.
    pub fn set_exclusive(&mut self, exclusive: bool) {
        if let Some(roles) = &mut self.roles {
            roles.exclusive = exclusive;
        }
    }

    /// The role in a standby module, from its first script until its last process was killed.
    #[must_use]
    pub fn role(&self) -> Option<Duty> {
        self.roles?.held
    }

    /// Whether the `start_both` of a standby module has finished, and its `stop_both` has not begun.
    #[must_use]
    pub fn has_base(&self) -> bool {
        self.roles.is_some_and(|roles| roles.has_base)
    }

    /// Whether the application runs or starts, and is not on its way to WAIT or STOP.
    #[must_use]
    pub fn stays_up(&self) -> bool {
        self.state.place == Place::Up
            && self.is_wanted()
            && !self.is_stopping()
            && !self.way.contains(&Step::Gate)
    }

    /// Whether the application that serves clients is left to another server.
    #[must_use]
    pub fn stands_by(&self) -> bool {
        self.roles.is_some_and(|roles| roles.exclusive && roles.held != Some(Duty::Prim))
    }

    /// Whether it has a role that is no longer assigned, and is not leaving it yet.
    pub(super) fn has_wrong_role(&self) -> bool {
        let Some(Roles { held: Some(held), assigned: Some(assigned), .. }) = self.roles else { return false };
        let leaves =
            |step: &Step| matches!(step, Step::KillRole | Step::Run(Run { script: Script::StopBoth, .. }));
        held != assigned && !self.step.iter().chain(&self.way).any(leaves)
    }

    pub(super) fn change_role(&mut self) {
        let Some(Roles { held: Some(held), exclusive, .. }) = self.roles else { return };
        let mut way = VecDeque::from(leave(held, Place::Wait, Action::StopWait));
        if exclusive {
            way.push_front(Step::Close { drain: false });
            way.push_front(Step::Enter(State::STARTING));
        }
        if exclusive || self.state != State::UP {
            way.extend([Step::Check, Step::Open, Step::Enter(State::UP)]);
        }
        self.cause = Some(Cause::Reassigned);
        self.go(Heading::Up, way);
    }

    /// Puts the steps of the role before the next step, if that needs them. Returns `false` if it must wait for a role.
    pub(super) fn insert_role(&mut self) -> bool {
        let stands_by = self.stands_by();
        let Some(roles) = &mut self.roles else { return true };
        let takes = match (self.way.front_mut(), roles.held) {
            (Some(&mut Step::Run(Run { script: Script::StopBoth, to, action, .. })), Some(held)) => {
                leave(held, to, action).into_iter().rev().for_each(|step| self.way.push_front(step));
                false
            }
            (Some(Step::Run(Run { script: Script::StopBoth, .. })), None) => {
                (roles.has_base, roles.last) = (false, Place::Up);
                false
            }
            // The successor cannot start until this server has stopped, so a drain would only prolong the outage.
            (Some(Step::Close { drain }), _) => {
                *drain &= !roles.exclusive;
                false
            }
            (Some(Step::Open), _) if stands_by => {
                self.way.pop_front();
                false
            }
            (Some(Step::Check), None) => roles.exclusive,
            (None, None) => self.state == State::UP && roles.assigned.is_some(),
            (Some(_) | None, _) => false,
        };
        if takes {
            let Some(role) = roles.assigned else { return false };
            let (script, to) = (role.scripts()[0], role.place());
            let start = Run { script, force: false, from: Place::Wait, to, action: Action::Start };
            self.way.push_front(Step::Run(start));
            self.way.push_front(transition(roles.last, to));
            (roles.held, roles.last) = (Some(role), to);
        }
        true
    }

    /// Records the end of a step.
    pub(super) fn follow_role(&mut self, step: Step, has_succeeded: bool) {
        let Some(roles) = &mut self.roles else { return };
        if step == Step::KillRole {
            roles.held = None;
        }
        roles.has_base |= has_succeeded && matches!(step, Step::Run(Run { script: Script::StartBoth, .. }));
    }
}

fn leave(role: Duty, to: Place, action: Action) -> [Step; 3] {
    let to = role.rename(to);
    let stop = |force| Step::Run(Run { script: role.scripts()[1], force, from: role.place(), to, action });
    [stop(false), stop(true), Step::KillRole]
}
