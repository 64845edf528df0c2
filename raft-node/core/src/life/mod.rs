//! The lifecycle of a module on one node: the order of scripts, when it accepts clients, and how it reacts to failures.
//!
//! ```text
//!         start            nothing blocks           start_both, checks
//!  STOP ─────────▶ WAIT ──────────────▶ UP ──────────────────────▶ UP
//!  NotReady        Transient            Transient                  Ready ──┐ restart: stop_both,
//!   ▲                │   ▲                │ ▲                        │ ▲   │ start_both in place
//!   │                │   │ nothing blocks │ └────────────────────────┼─┴───┘
//!   │                ▼   │ any more       │        stop, wait, failed│
//!   │              WAIT ─┘                ▼                          ▼
//!   │              NotReady ◀────────── stop_both, stop_both force, kill
//!   │    stop      (blocked)   wait       │
//!   └────────────────┴────────────────────┘ stop, stopstart: poststop
//! ```
//!
//! | way | scripts, in this order |
//! |---|---|
//! | STOP → WAIT | what is left of an earlier run is killed; `transition`, `prestart` |
//! | WAIT → UP | `transition`, `start_both`; when all checks pass, traffic opens |
//! | restart in UP | traffic closes; `stop_both`, `stop_both force`; everything left is killed; `start_both`; checks; traffic opens |
//! | UP → WAIT | traffic closes; `stop_both`, `transition`, `stop_both force`; everything left is killed |
//! | WAIT → STOP | `poststop`, `transition` |
//!
//! A request waits for the running script, not for the whole sequence. It immediately ends a pause or a wait for checks
//! ([`Life::is_asked`]), and a request without drain ends a drain ([`Life::is_hurried`]). If a process cannot be
//! killed, nothing is started and the module ends in STOP. After the restart limit, Farm keeps retrying while no other
//! node serves ([`Life::retries_after`]).
//!
//! A mirror also waits in WAIT until its replica assigns a [`Duty`], which selects the scripts and the name of UP. It
//! returns to WAIT when the duty ends. PRIM ↔ ALONE runs only `transition`.
//!
//! A standby module runs `start_both` like a farm module, and the scripts of its role, PRIM or SECOND, on top of that.

mod duty;
mod loops;
mod role;
mod steps;

use std::collections::VecDeque;

use crate::model::ModuleKind;
use crate::time::{Span, UnixTime};
pub use duty::Duty;
pub use loops::{Limit, Loops};
use role::Roles;
pub use steps::{Action, Place, Run, Script, Step};

/// How a place is meant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Status {
    /// Nothing happens without a request or an external change: red.
    NotReady,
    /// On the way: orange.
    Transient,
    /// Serves: green.
    Ready,
}

/// What is shown: one of STOP NotReady, WAIT Transient, WAIT NotReady, UP Transient, UP Ready.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct State {
    /// Where.
    pub place: Place,
    /// How.
    pub status: Status,
}

impl State {
    /// Stopped.
    pub const STOP: Self = Self { place: Place::Stop, status: Status::NotReady };
    /// Kept from starting by a resource.
    pub const BLOCKED: Self = Self { place: Place::Wait, status: Status::NotReady };
    /// Starting before, or stopping after, the application runs.
    pub const WAIT: Self = Self { place: Place::Wait, status: Status::Transient };
    /// The application starts or stops.
    pub const STARTING: Self = Self { place: Place::Up, status: Status::Transient };
    /// The application runs, its traffic is open.
    pub const UP: Self = Self { place: Place::Up, status: Status::Ready };
}

/// What is asked of a module.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Request {
    /// Start it; nothing where it runs or starts.
    Start,
    /// Stop and start the application in place.
    Restart,
    /// Stop the application until nothing blocks it any more.
    Wait,
    /// Stop it altogether, then start it.
    StopStart,
    /// Stop it.
    Stop,
}

/// The origin of a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum By {
    /// A person, or the start of the machine: forgets the automatic actions of before.
    Hand,
    /// An operator, without a drain.
    Haste,
    /// A checker, a death, a rule, a script of the module: counts.
    Automatism,
}

/// How a script ended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Ended {
    /// With exit code 0, in time, or it does not exist.
    Well,
    /// Otherwise.
    Badly,
}

/// What happens to a module.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Input {
    /// A request, and its origin.
    Ask(Request, By),
    /// The step that was to be done is done; a script's end.
    Done(Ended),
    /// Whether resources let the module be started.
    Gate(Gate),
    /// What the replica of a mirror allows this node to do.
    Assign(Option<Duty>),
    /// The role of this server in a standby module; `None` while the active server is being chosen.
    Role(Option<Duty>),
    /// No other node serves what was given up here, and [`Life::retries_after`] is over.
    Alone,
}

/// What resources say of a start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub enum Gate {
    /// None is in its way.
    #[default]
    Open,
    /// One that could be is not known yet.
    Undecided,
    /// One keeps it from being started.
    Shut,
}

/// Why the module last changed its way.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Cause {
    /// It was asked for.
    Asked(Request, By),
    /// One automatic action too many.
    TooOften,
    /// Farm has given up on it here, and no other node serves the module.
    Alone,
    /// A script failed.
    Failed(Script),
    /// Something of it cannot be ended.
    Left,
    /// This server has another duty or role now.
    Reassigned,
}

/// The pure state machine. Its driver executes [`Life::step`] and reports the result.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Life {
    state: State,
    /// What is being done.
    step: Option<Step>,
    /// What comes after it.
    way: VecDeque<Step>,
    heading: Heading,
    pending: Option<Pending>,
    open: bool,
    gate: Gate,
    /// The duty of the current run, or of the last one.
    duty: Duty,
    /// Processes of that run may exist.
    on_duty: bool,
    assigned: Option<Duty>,
    /// Set for a standby module.
    roles: Option<Roles>,
    /// A start waits a moment first: it would be the next of many.
    pauses: bool,
    loops: Loops,
    limit: Limit,
    cause: Option<Cause>,
}

/// Where the way leads.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Heading {
    /// Nowhere: it stays as it is.
    Rest,
    /// To UP, also out of it and back.
    Up,
    /// To STOP.
    Stop,
    /// To STOP and back.
    Back,
}

/// What is taken up after the present step.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Pending {
    request: Request,
    by: By,
    cause: Cause,
}

impl Pending {
    /// Whether this request takes precedence over `later`. An operator's request normally wins, but a start does not
    /// cancel a pending request that stops and then starts.
    fn outweighs(&self, later: &Self) -> bool {
        match later.by {
            By::Automatism => self.request >= later.request,
            By::Hand | By::Haste => match later.request {
                Request::Start => self.request != Request::Stop,
                Request::Wait => true,
                Request::Restart | Request::StopStart | Request::Stop => false,
            },
        }
    }
}

impl Life {
    /// A stopped farm module or light module.
    #[must_use]
    pub fn new(limit: Limit, loops: Loops) -> Self {
        Self {
            state: State::STOP,
            step: None,
            way: VecDeque::new(),
            heading: Heading::Rest,
            pending: None,
            open: false,
            gate: Gate::Open,
            duty: Duty::Both,
            on_duty: false,
            assigned: Some(Duty::Both),
            roles: None,
            pauses: false,
            loops,
            limit,
            cause: None,
        }
    }

    /// A stopped module of any kind. A mirror has no duty until one is assigned.
    #[must_use]
    pub fn of(kind: ModuleKind, limit: Limit, loops: Loops) -> Self {
        match kind {
            ModuleKind::Farm | ModuleKind::Light => Self::new(limit, loops),
            ModuleKind::Mirror => Self { duty: Duty::Second, assigned: None, ..Self::new(limit, loops) },
            ModuleKind::Standby => Self { roles: Some(Roles::NONE), ..Self::new(limit, loops) },
        }
    }

    /// One whose application was found running by a daemon that has just started: it is not started twice. `open`: its
    /// clients were let in, and stay unless the checks say otherwise.
    #[must_use]
    pub fn found_running(limit: Limit, loops: Loops, duty: Duty, open: bool) -> Self {
        let stopped = Self::new(limit, loops);
        let mut life =
            Self { state: State::STARTING, open, duty, on_duty: true, assigned: Some(duty), ..stopped };
        life.go(Heading::Up, VecDeque::from([Step::Check, Step::Open, Step::Enter(State::UP)]));
        life.settle();
        life
    }

    /// Where it is.
    #[must_use]
    pub fn state(&self) -> State {
        self.state
    }

    /// Where it is, with UP named after the duty.
    #[must_use]
    pub fn place(&self) -> Place {
        self.role().unwrap_or(self.duty).rename(self.state.place)
    }

    /// The duty, from its first script until its last process was killed.
    #[must_use]
    pub fn duty(&self) -> Option<Duty> {
        self.on_duty.then_some(self.duty)
    }

    /// Whether it is being stopped altogether, even if a start follows.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        matches!(self.heading, Heading::Stop | Heading::Back)
    }

    /// Whether clients may come to this node.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.open
    }

    /// What is to be done now, the same until [`Input::Done`]; `None` while nothing is.
    #[must_use]
    pub fn step(&self) -> Option<Step> {
        self.step
    }

    /// Whether a request arrived during the current step, so that a pause or a wait for checks should end.
    #[must_use]
    pub fn is_asked(&self) -> bool {
        self.pending.is_some() || self.is_reassigned() || self.has_wrong_role()
    }

    /// Whether a request skips the drain.
    #[must_use]
    pub fn is_hurried(&self) -> bool {
        self.pending.is_some_and(|pending| pending.by == By::Haste)
    }

    /// Whether it is to run, or to come back by itself: what a restart of the daemon or of the machine takes up.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        match (self.pending.map(|pending| pending.request), self.heading) {
            (Some(Request::Stop), _) => false,
            (Some(Request::Start | Request::Restart | Request::StopStart), _) => true,
            (Some(Request::Wait) | None, Heading::Up | Heading::Back) => true,
            (Some(Request::Wait) | None, Heading::Stop) => false,
            (Some(Request::Wait) | None, Heading::Rest) => self.state != State::STOP,
        }
    }

    /// Why it is on its way, or where it is.
    #[must_use]
    pub fn cause(&self) -> Option<Cause> {
        self.cause
    }

    /// Its automatic actions.
    #[must_use]
    pub fn loops(&self) -> &Loops {
        &self.loops
    }

    /// Where it was given up: how long that holds if no other node serves. The automatic actions are not forgotten: after the
    /// next failure it is longer.
    #[must_use]
    pub fn retries_after(&self) -> Option<Span> {
        let rests = self.state == State::STOP && self.step.is_none();
        self.loops.pause(self.limit).filter(|_| rests && self.has_given_up())
    }

    /// Whether it is stopping, or has stopped, because of the restart limit.
    #[must_use]
    pub fn has_given_up(&self) -> bool {
        let cause = self.pending.map(|pending| pending.cause).or(self.cause);
        // Without a cause a restart of the daemon has found it so.
        matches!(cause, None | Some(Cause::TooOften)) && self.loops.pause(self.limit).is_some()
    }

    /// A script counts an action of its own; too many of them stop nothing by themselves.
    pub fn count_loop(&mut self, now: UnixTime) -> bool {
        self.loops.count(self.limit, now)
    }

    /// A script forgets the automatic actions.
    pub fn reset_loops(&mut self) {
        self.loops.reset();
    }

    /// Other limits hold from the next automatic action on.
    pub fn set_limit(&mut self, limit: Limit) {
        self.limit = limit;
    }

    /// Processes an input. `now` is the timestamp for automatic actions.
    pub fn handle(&mut self, input: Input, now: UnixTime) {
        match input {
            Input::Ask(request, by) => self.ask(request, by, Cause::Asked(request, by), now),
            Input::Done(ended) => self.done(ended, now),
            Input::Gate(gate) => self.gate = gate,
            Input::Assign(duty) => self.assigned = duty,
            Input::Role(role) => self.roles.iter_mut().for_each(|roles| roles.assigned = role),
            Input::Alone if self.retries_after().is_some() => {
                self.cause = Some(Cause::Alone);
                self.go(Heading::Up, steps::start(Action::Start, false));
            }
            Input::Alone => {}
        }
        self.settle();
    }

    fn ask(&mut self, request: Request, by: By, cause: Cause, now: UnixTime) {
        match by {
            By::Hand | By::Haste => self.loops.reset(),
            // What was stopped stays so.
            By::Automatism if self.state == State::STOP => return,
            // What is being taken down dies, which is no news. A script may say that it is not to come back.
            By::Automatism if self.is_going_down() && request != Request::Stop => return,
            By::Automatism => {}
        }
        // What stops has nothing to wait for.
        if request == Request::Wait && self.is_stopping() {
            return;
        }
        // Only one automatic action is taken, even if more are requested meanwhile.
        let taken = self.pending.is_some_and(|before| before.by == By::Automatism);
        let counts = by == By::Automatism && request != Request::Stop && !taken;
        let wanted = if counts && self.loops.count(self.limit, now) {
            Pending { request: Request::Stop, by, cause: Cause::TooOften }
        } else {
            Pending { request, by, cause }
        };
        if !self.pending.is_some_and(|before| before.outweighs(&wanted)) {
            self.pending = Some(wanted);
        }
    }

    /// Whether it is up, and would stay up, with scripts that are no longer assigned.
    fn is_reassigned(&self) -> bool {
        let stays = !self.is_stopping() && !self.way.contains(&Step::Gate);
        self.on_duty && stays && self.assigned.map(Duty::scripts) != Some(self.duty.scripts())
    }

    fn is_going_down(&self) -> bool {
        self.step.iter().chain(&self.way).any(Step::stops)
    }

    fn done(&mut self, ended: Ended, now: UnixTime) {
        let Some(step) = self.step.take() else { return };
        if step == Step::Kill && self.state.place != Place::Up {
            self.on_duty = false;
        }
        self.follow_role(step, ended == Ended::Well);
        match step {
            Step::Open => self.open = true,
            Step::Run(Run { script, .. }) if ended == Ended::Badly => self.failed(script, now),
            Step::Kill | Step::KillRole if ended == Ended::Badly => {
                self.pending =
                    Some(Pending { request: Request::Stop, by: By::Automatism, cause: Cause::Left });
            }
            Step::Run(_)
            | Step::Close { .. }
            | Step::Kill
            | Step::KillRole
            | Step::Check
            | Step::Pause
            | Step::Enter(_)
            | Step::Gate => {}
        }
    }

    /// What does not start is stopped altogether and tried again, as often as the limit allows. What does not stop is
    /// killed anyway.
    fn failed(&mut self, script: Script, now: UnixTime) {
        match script {
            Script::Prestart | Script::StartBoth | Script::StartPrim | Script::StartSecond => {
                self.ask(Request::StopStart, By::Automatism, Cause::Failed(script), now);
            }
            Script::Transition
            | Script::StopBoth
            | Script::StopPrim
            | Script::StopSecond
            | Script::Poststop => {}
        }
    }

    /// Advances until the next step or input is needed.
    fn settle(&mut self) {
        while self.step.is_none() {
            if let Some(pending) = self.pending.take() {
                self.turn(pending);
            }
            if self.is_reassigned() {
                self.cause = Some(Cause::Reassigned);
                self.go(Heading::Up, steps::wait());
            }
            if self.has_wrong_role() {
                self.change_role();
            }
            if !self.insert_role() {
                return;
            }
            match self.way.pop_front() {
                Some(Step::Enter(state)) => self.state = state,
                Some(Step::Gate) => match (self.gate, self.assigned) {
                    (Gate::Open, Some(duty)) => (self.duty, self.on_duty) = (duty, true),
                    (shut @ (Gate::Undecided | Gate::Shut), _) | (shut @ Gate::Open, None) => {
                        self.way.push_front(Step::Gate);
                        self.state = if shut == Gate::Shut { State::BLOCKED } else { State::WAIT };
                        return;
                    }
                },
                // Stop accepting new clients now, however long the drain takes.
                Some(step @ Step::Close { .. }) => {
                    self.step = self.duty.adapt(step).filter(|_| std::mem::take(&mut self.open));
                }
                Some(
                    step @ (Step::Run(_)
                    | Step::Open
                    | Step::Kill
                    | Step::KillRole
                    | Step::Check
                    | Step::Pause),
                ) => {
                    self.step = self.duty.adapt(step);
                }
                None if self.heading == Heading::Back => {
                    self.go(Heading::Up, steps::start(Action::StopStart, self.pauses));
                }
                None => {
                    self.heading = Heading::Rest;
                    if let Some(duty) = self.assigned.filter(|duty| self.on_duty && *duty != self.duty) {
                        self.step = Some(steps::transition(self.duty.place(), duty.place()));
                        self.duty = duty;
                    }
                    return;
                }
            }
        }
    }

    fn go(&mut self, heading: Heading, way: VecDeque<Step>) {
        (self.heading, self.way) = (heading, way);
    }

    /// Takes the way that was asked for, from wherever the last step has left it.
    fn turn(&mut self, pending: Pending) {
        let Pending { request, by, cause } = pending;
        let drain = by == By::Hand;
        let failed = matches!(cause, Cause::Failed(_)) || self.limit.interval == Span::ZERO;
        self.pauses = by == By::Automatism && failed;
        let (stopped, place) = (self.state == State::STOP, self.state.place);
        match (request, self.heading) {
            (Request::Stop, Heading::Rest) | (Request::Wait, _) if stopped => return,
            (Request::Start | Request::Restart | Request::StopStart, Heading::Rest) if stopped => {
                self.go(Heading::Up, steps::start(Action::Start, false));
            }
            (Request::Start, Heading::Rest | Heading::Up | Heading::Back) => return,
            // It is stopped to the end first.
            (Request::Start | Request::Restart | Request::StopStart, Heading::Stop | Heading::Back) => {
                self.heading = Heading::Back;
            }
            (Request::Restart, Heading::Rest | Heading::Up) if place == Place::Up => {
                self.go(Heading::Up, steps::restart(drain, self.pauses));
            }
            (Request::Wait, Heading::Rest | Heading::Up) if place == Place::Up => {
                self.go(Heading::Up, steps::wait());
            }
            // It is about to start, or waits already.
            (Request::Restart | Request::Wait, _) => return,
            (Request::StopStart, Heading::Rest | Heading::Up) => {
                self.go(Heading::Back, steps::stop(place, Action::StopStart, drain));
            }
            (Request::Stop, Heading::Stop | Heading::Back) => self.heading = Heading::Stop,
            (Request::Stop, Heading::Rest | Heading::Up) => {
                self.go(Heading::Stop, steps::stop(place, Action::Stop, drain));
            }
        }
        self.cause = Some(cause);
    }
}
