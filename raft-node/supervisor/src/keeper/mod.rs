//! The keeper manages one module on this node. It executes the steps of the [`Life`] state machine one at a time, and feeds
//! results and requests back into it.

mod asked;
mod chatter;
mod diary;
mod mirror;
mod program;
mod resume;
mod saved;
mod shown;
pub(crate) mod standby;
mod upgrade;
mod volume;
mod work;

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use chatter::{RateLimiter, event_text};
use farm_core::code::EventCode;
use farm_core::life::{By, Cause, Ended, Input, Life, Limit, Place, Request, State, Step};
use farm_core::model::{ModuleName, Readiness};
use farm_core::state::{ClusterState, Snapshot};
use farm_core::time::{Span, UnixTime};
use farm_core::{Fact, Problem};
use farm_host::applog;
use farm_host::cgroup::Cgroup;
use farm_module::Definition;
use farm_telemetry::journal::now_ms;
use mirror::Mirroring;
use program::{Currency, Program};
use standby::Standing;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::sleep;
use upgrade::Upgrade;
use volume::Holding;

use super::home::Home;
use super::memory::{Memory, MemoryFiles};
use super::readiness::{self, Gate, Wanted};
use super::scripts::{LABEL, LOG_LIMITS, ScriptRunner};
use super::supervision::{Observation, Stage, Supervision, WatchContext};
use super::{Call, Context, Modules, Token, is_managed, systemd};

/// Drain timeout if the definition sets none. It equals the planner's default.
const DRAIN: Duration = Duration::from_secs(5 * 60);
/// Added to the drain timeout, so that the planner's own timeout ends the drain first.
const DRAIN_SLACK: Duration = Duration::from_secs(5);
/// CPU weight of an application's cgroup. The kernel's default is 100.
const WEIGHT: u16 = 50;
/// Timeout for killed processes to exit. The kernel has to free their memory first.
const KILLED_WITHIN: Duration = Duration::from_secs(10);
/// How often a failed module checks whether other nodes still serve it.
const PEER_POLL_MS: u64 = 1_000;
/// Pause before the next try if a start fails immediately, so that the retries do not use up the processor.
const PAUSE: Duration = Duration::from_secs(1);

/// A step in progress. The error is a message for the operator.
type Work = Pin<Box<dyn Future<Output = Result<(), Fact>> + Send>>;

/// The task that manages one module.
pub struct Keeper {
    context: Arc<Context>,
    modules: Arc<Modules>,
    name: ModuleName,
    home: Home,
    memory: MemoryFiles,
}

/// The resources of a module that was set up successfully.
struct Ready {
    program: Program,
    group: Cgroup,
    log_group: Cgroup,
    check_group: Cgroup,
    token: Token,
    born: u64,
}

/// A keeper whose module is set up, with its runtime state.
struct ActiveKeeper {
    keeper: Keeper,
    life: Life,
    /// The revision that is running, or that ran last.
    running: Program,
    /// The revision for the next start.
    newest: Program,
    /// How `running` compares with `newest`.
    currency: Currency,
    group: Cgroup,
    log_group: Cgroup,
    check_group: Cgroup,
    token: Token,
    born: u64,
    gate: Gate,
    supervision: Supervision,
    /// `start_both` has finished and no stop has begun since, so the application's processes and checks are watched.
    runs: bool,
    /// Ends the wait for the checks, or the pause before a restart.
    wait_over: watch::Sender<bool>,
    /// Ends a drain early.
    hurried: watch::Sender<bool>,
    remembered: Memory,
    /// When to save `remembered` again; `None` if it is on the disk.
    save_at: Option<UnixTime>,
    event_limiter: RateLimiter,
    /// Limits Farm's own lines in the application log.
    log_limiter: RateLimiter,
    /// When the current step began; `None` once it was logged as slow.
    step_begun: Option<UnixTime>,
    /// When to retry a failed module that no other node serves.
    retry_at: Option<UnixTime>,
    /// An operator has started or stopped it here.
    asked: bool,
    shown: (State, Option<Cause>),
    since_ms: u64,
    /// Describes the last failure.
    why: Fact,
    /// The module was removed, or this node is leaving.
    gone: bool,
    /// The module was supposed to run when the machine began to shut down.
    shut: bool,
    /// `None` unless the module is a mirror.
    mirror: Option<Mirroring>,
    /// `None` unless the module is a mirror.
    upgrade: Option<Upgrade>,
    holding: Holding,
    /// `None` unless it is a standby module.
    standing: Option<Standing>,
}

impl Keeper {
    pub fn new(context: Arc<Context>, name: ModuleName, modules: Arc<Modules>) -> Self {
        let home = Home::of(&context.settings.data_dir, &name);
        let spare = context.settings.socket.with_file_name(format!("memory-{name}.json"));
        let memory = MemoryFiles { durable: home.memory(), spare };
        Self { context, modules, name, home, memory }
    }

    /// Manages the module until it is removed from this node, or Raft shuts down. In the latter case its processes keep
    /// running.
    pub async fn run(self, mut calls: mpsc::Receiver<Call>, wanted: Wanted) {
        let mut states = self.context.cluster.states();
        let gate = Gate { context: self.context.clone(), name: self.name.clone(), wanted };
        let publishing = readiness::publish(gate.context.clone(), gate.name.clone(), gate.wanted.subscribe());
        let _publisher = AbortOnDrop(tokio::spawn(publishing).abort_handle());
        let holding = systemd::hold_units(gate.context.clone(), gate.name.clone(), gate.wanted.subscribe());
        let _holder = AbortOnDrop(tokio::spawn(holding).abort_handle());
        let Some(ready) = self.prepare(&gate, &mut states, &mut calls).await else { return };
        let (mut kept, mut verdicts) = ActiveKeeper::begin(self, gate, ready);
        let mut work: Option<Work> = None;
        loop {
            let due = kept.settle();
            if work.is_none() {
                let step = kept.life.step().filter(|step| !kept.waits_for_thaw(*step));
                work = step.filter(|step| !kept.waits_for_packages(*step)).map(|step| kept.start(step));
            }
            kept.report();
            if kept.clean_up_if_removed() {
                break;
            }
            let due = [due, kept.log_slow(), kept.save_at].into_iter().flatten().min();
            tokio::select! {
                call = calls.recv() => match call {
                    Some(call) => kept.on_call(call),
                    None => break,
                },
                ended = finished(&mut work) => {
                    work = None;
                    kept.on_step_done(ended);
                }
                Some(observation) = verdicts.recv() => kept.on_observation(observation),
                () = until(due) => {}
                () = standby::poll(kept.polls_lease()) => {}
                () = mirror::changed(kept.mirror.as_mut()) => {}
                () = upgrade::changed(kept.upgrade.as_mut()) => {}
                changed = states.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    let snapshot = states.borrow_and_update().clone();
                    kept.follow(&snapshot);
                }
            }
        }
    }

    /// Retries until the module is set up; returns `None` if it does not belong on this node. Until then it gets no clients
    /// here, and requests are refused with the reason.
    async fn prepare(
        &self,
        gate: &Gate,
        states: &mut watch::Receiver<Arc<Snapshot>>,
        calls: &mut mpsc::Receiver<Call>,
    ) -> Option<Ready> {
        let mut last_error = Fact::default();
        loop {
            let snapshot = states.borrow_and_update().clone();
            if !self.runs_here(&snapshot) {
                return None;
            }
            let why = match self.set_up(&snapshot) {
                Ok(ready) => return Some(ready),
                Err(why) => why,
            };
            gate.shut();
            self.modules
                .publish_status(&self.name, shown::unusable(&self.name, self.context.cluster.me(), &why));
            if why != last_error {
                self.note(EventCode::ModuleUnusable, why.clone());
                // If this write fails, the cause is usually the one being reported: a full disk.
                let _ = applog::append(&self.home.log(), LABEL, &why, &LOG_LIMITS);
            }
            last_error = why;
            tokio::select! {
                changed = states.changed() => changed.ok()?,
                call = calls.recv() => self.refuse(call?, &last_error),
                // A disk that was full may have room by now.
                () = sleep(PAUSE) => {}
            }
        }
    }

    fn refuse(&self, call: Call, why: &Fact) {
        if let Call::Want(_, answer) = call {
            let cure = format!("farmctl module applog {}", self.name);
            let _ = answer.send(Err(Problem::new("module_unusable", why.clone(), cure)));
        }
    }

    fn runs_here(&self, snapshot: &Snapshot) -> bool {
        is_managed(&self.context.cluster, &snapshot.state, &self.name)
    }

    fn note(&self, kind: EventCode, text: Fact) {
        self.context.journal.note_about(kind, &self.name.0, text, "");
    }
}

/// Aborts a task when the keeper returns or panics.
struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Waits for the result of the current step. Never returns if there is none.
async fn finished(work: &mut Option<Work>) -> Result<(), Fact> {
    match work {
        Some(work) => work.await,
        None => pending().await,
    }
}

async fn until(due: Option<UnixTime>) {
    match due {
        Some(due) => sleep(Duration::from_millis(due.0.saturating_sub(now_ms()).max(1))).await,
        None => pending().await,
    }
}

impl ActiveKeeper {
    /// Applies the results of checks and pending requests. Returns when the next retry is due or a disabled check expires.
    fn settle(&mut self) -> Option<UnixTime> {
        self.follow_driver();
        self.update_upgrade();
        self.follow_space();
        // No event reports that the peer has stopped responding.
        let peer_poll = self.is_yielding().then(|| UnixTime(now_ms() + PEER_POLL_MS));
        let due = [self.supervision.expire(UnixTime(now_ms())), self.retry(), peer_poll]
            .into_iter()
            .flatten()
            .min();
        self.update_watchers();
        let (gate, begun) = self.supervision.assess();
        self.handle(Input::Gate(gate));
        for begun in begun {
            // A rule can only act on a module that is up. If it still holds then, it triggers again.
            let Some(request) = begun.request.filter(|_| self.life.state().place == Place::Up) else {
                continue;
            };
            self.why = begun.why;
            // What a module waits for is outside the application.
            if request != Request::Wait && self.excuse_failure() {
                continue;
            }
            self.handle(Input::Ask(request, By::Automatism));
        }
        let due = due.into_iter().chain(self.follow_failures()).min();
        self.follow_mount();
        self.instruct_driver(gate);
        self.follow_tenure();
        let wait_over = match self.life.step() {
            Some(Step::Check) => self.supervision.checks_pass(),
            _ => false,
        };
        self.wait_over.send_replace(wait_over || self.life.is_asked());
        self.hurried.send_replace(self.life.is_hurried());
        due
    }

    /// Starts a failed module after the retry pause if no other node serves it. Returns when to check again.
    fn retry(&mut self) -> Option<UnixTime> {
        let (now, before) = (UnixTime(now_ms()), self.retry_at.take());
        let pause = self.life.retries_after()?;
        // A scheduled retry runs even if another node recovered first, because the common cause of the failure is then gone.
        if before.is_none() && !self.gate.is_alone() && !self.keeps_role() {
            return Some(UnixTime(now.0 + PEER_POLL_MS));
        }
        let due = before.unwrap_or(UnixTime(now.0 + pause.as_millis()));
        if now < due {
            self.retry_at = Some(due);
            return self.retry_at;
        }
        self.handle(Input::Alone);
        None
    }

    /// Starts and stops the watchers to match the module's state.
    fn update_watchers(&mut self) {
        let wanted = self.life.state() != State::STOP || self.life.step().is_some();
        let keeper = &self.keeper;
        let runner = self.runner_for(&self.newest);
        let definition = self.newest.definition.clone();
        let (group, checks) = (self.group.path().to_owned(), self.check_group.path().to_owned());
        let context = || WatchContext {
            group: group.clone(),
            checks: checks.clone(),
            runner: runner.clone(),
            definition: definition.clone(),
            cluster: keeper.context.cluster.clone(),
            modules: keeper.modules.clone(),
            network: keeper.context.network.clone(),
        };
        let runs = self.runs && !self.lacks_volume();
        let has_base =
            self.life.has_base() && self.life.stays_up() && self.newest.definition.stop_after.is_some();
        let is_secondary = self.life.state() == State::UP && self.life.place() == Place::Second;
        let stage = Stage { wanted, runs, has_base, stands_by: self.life.stands_by(), is_secondary };
        self.supervision.update_watchers(stage, &context);
    }

    fn on_step_done(&mut self, ended: Result<(), Fact>) {
        let was = self.life.step();
        let ended = match ended {
            Ok(()) => Ended::Well,
            // The step is repeated when the volume is no longer frozen.
            Err(_) if was == Some(Step::Kill) && self.is_frozen() => return,
            Err(why) => {
                let why = self.with_disk_error(why);
                self.keeper.note(EventCode::ScriptFailed, self.with_full_volume(why.clone()));
                self.log(&why);
                self.why = why;
                if self.excuse_start(was) { Ended::Well } else { Ended::Badly }
            }
        };
        if was == Some(Step::Kill) && ended == Ended::Well {
            self.read_last_output();
            let Keeper { context, name, .. } = &self.keeper;
            // An application that Farm only watches may need the addresses to recover.
            if self.newest.definition.only_watches() && self.life.is_wanted() {
                context.network.keep_addresses(name);
            } else {
                context.network.release_addresses(name);
            }
        }
        // The next step may be `start_prim`, which needs a decision of this moment.
        self.follow_tenure();
        self.handle(Input::Done(ended));
        self.rearm_in_role();
        if was == Some(Step::Open) && self.life.is_open() {
            self.supervision.rearm();
        }
    }

    fn handle(&mut self, input: Input) {
        self.life.handle(input, UnixTime(now_ms()));
    }

    fn on_observation(&mut self, observation: Observation) {
        if let Some(changed) = self.supervision.on_observation(observation) {
            self.keeper.note(changed.kind, changed.text.clone());
            self.log(&changed.text);
        }
    }

    fn follow(&mut self, snapshot: &Snapshot) {
        if !self.keeper.runs_here(snapshot) || !self.is_current(&snapshot.state) {
            if !std::mem::replace(&mut self.gone, true) {
                let by = if self.newest.definition.only_watches() { By::Haste } else { By::Hand };
                self.handle(Input::Ask(Request::Stop, by));
            }
            return;
        }
        match self.keeper.program(snapshot, self.newest.revision) {
            Ok(None) => {}
            Ok(Some(program)) => {
                self.life.set_limit(limit(&program.definition));
                self.newest = program;
                if self.currency != Currency::Lost {
                    self.currency = Currency::of(&self.running, &self.newest);
                }
                self.supervision.define(&self.newest.definition);
                self.supervision.restart_program_checks();
                let kept = self.keeper.revisions(snapshot).map(|r| r.number);
                let keep: Vec<u64> = kept.chain([self.running.revision]).collect();
                self.keeper.home.prune_revisions(&keep);
                self.prune_if_private();
            }
            Err(why) => self.keeper.note(EventCode::ModuleUnusable, why),
        }
    }

    /// Whether `state` has this very module, and not a later one with its name.
    fn is_current(&self, state: &ClusterState) -> bool {
        let definition = state.modules.get(&self.keeper.name).and_then(|module| module.definition.as_ref());
        definition.is_some_and(|definition| definition.born == self.born)
    }

    /// Deletes the files and cgroups of a module that was removed and has stopped. Returns whether it did.
    fn clean_up_if_removed(&self) -> bool {
        let over = self.gone && self.is_stopped() && !self.is_detaching();
        if over {
            self.retire_volume();
            self.keeper.memory.forget();
            self.keeper.home.forget();
            // An operator may have put other processes into it.
            let _ = self.group.remove();
            let _ = self.check_group.remove();
        }
        over
    }

    /// Whether the module should run now, or will start automatically at the next boot or retry.
    fn is_wanted(&self) -> bool {
        self.life.is_wanted() || self.shut || self.retry_at.is_some()
    }

    /// Whether the module is stopped, with no step pending.
    fn is_stopped(&self) -> bool {
        self.life.state() == State::STOP && self.life.step().is_none()
    }

    /// Records a change of state as an event, saves the persistent state, and publishes the status.
    fn report(&mut self) {
        let now = (self.state(), self.life.cause());
        if now != self.shown {
            if now.0 != self.shown.0 {
                self.since_ms = now_ms();
                // Retries repeat, so only their success or failure is recorded.
                if now.1 != Some(Cause::Alone) || self.life.state() == State::UP {
                    self.keeper.note(EventCode::ModuleState, self.sentence());
                }
            }
            self.shown = now;
        }
        self.save();
        self.publish_status();
    }

    fn publish_status(&self) {
        self.keeper.modules.publish_status(&self.keeper.name, self.status());
    }

    fn runner(&self) -> ScriptRunner {
        self.runner_for(&self.running)
    }

    fn runner_for(&self, program: &Program) -> ScriptRunner {
        let Keeper { context, name, home, .. } = &self.keeper;
        ScriptRunner {
            module: name.0.clone(),
            node: context.settings.name.clone(),
            files: program.files.clone(),
            var: home.var(),
            log: home.log(),
            cgroup: self.group.path().to_owned(),
            module_cgroup: self.group.path().to_owned(),
            log_cgroup: self.log_group.path().to_owned(),
            socket: context.settings.socket.clone(),
            token: self.token.iter().map(|byte| format!("{byte:02x}")).collect(),
            program: context.settings.program.clone(),
            runs: self.keeper.modules.runs.clone(),
        }
    }
}

/// The module's drain timeout.
fn drain(definition: &Definition) -> Duration {
    definition.drain.map_or(DRAIN, |limit| Duration::from_nanos(limit.0))
}

fn limit(definition: &Definition) -> Limit {
    // Without scripts nothing is restarted, so a server may fail and recover any number of times.
    let interval = if definition.only_watches() { Span::ZERO } else { definition.loop_interval };
    Limit { max: definition.maxloop, interval }
}

/// The readiness that a new keeper publishes. A running application keeps its clients until a check fails.
fn first_readiness(life: &Life) -> Readiness {
    if life.is_open() { Readiness::Open } else { Readiness::Closed }
}
