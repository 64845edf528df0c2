//! Keeps one module on this node: does the steps of its life, one after the other, and tells it what happens.

mod asked;
mod chatter;
mod diary;
mod program;
mod resume;
mod shown;

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use chatter::{Chatter, sentence};
use farm_core::Problem;
use farm_core::life::{By, Cause, Ended, Input, Life, Limit, Place, Request, Run, Script, State, Step};
use farm_core::model::{Membership, ModuleName, Readiness};
use farm_core::state::Snapshot;
use farm_core::time::UnixTime;
use farm_host::applog;
use farm_host::cgroup::Cgroup;
use farm_module::Definition;
use farm_telemetry::journal::now_ms;
use program::Program;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::home::Home;
use super::memory::Memory;
use super::readiness::{self, Gate, Wanted};
use super::scripts::{LABEL, LOG_LIMITS, Stage};
use super::supervision::{Judged, Means, Supervision};
use super::{Call, Context, Modules, Token, systemd};

/// How long a drain may take where the definition says nothing: as long as the planner lets connections stay.
const DRAIN: Duration = Duration::from_secs(5 * 60);
/// More than the planner's own limit, which ends the drain of its buckets.
const DRAIN_SLACK: Duration = Duration::from_secs(5);
/// What an application gets of a processor that others want too; 100 is what everybody has.
const WEIGHT: u16 = 50;
/// How long killed processes may take to be gone: the kernel frees their memory first.
const KILLED_WITHIN: Duration = Duration::from_secs(10);
/// How often one that was given up looks whether others still serve, in ms.
const LOOK_EVERY: u64 = 1_000;
/// Pause before the next try if a start fails immediately, so that the retries do not use up the processor.
const PAUSE: Duration = Duration::from_secs(1);

/// A step that is being done; what went wrong with it, in words.
type Work = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

/// See the module.
pub struct Keeper {
    context: Arc<Context>,
    modules: Arc<Modules>,
    name: ModuleName,
    home: Home,
}

/// What a keeper works with once its module can be had.
struct Ready {
    program: Program,
    group: Cgroup,
    log_group: Cgroup,
    check_group: Cgroup,
    token: Token,
    born: u64,
}

/// A keeper that knows what its module is.
struct Kept {
    keeper: Keeper,
    life: Life,
    /// What runs, or ran last, was started from.
    running: Program,
    /// What the next start is from.
    newest: Program,
    group: Cgroup,
    log_group: Cgroup,
    check_group: Cgroup,
    token: Token,
    born: u64,
    gate: Gate,
    supervision: Supervision,
    /// `start_both` has ended, and nothing was stopped since: what belongs to the application is watched.
    runs: bool,
    /// The wait for the checks has ended.
    well: watch::Sender<bool>,
    /// The wait for connections to end is over.
    hurried: watch::Sender<bool>,
    remembered: Memory,
    chatter: Chatter,
    /// What Farm has written into the application log lately.
    logged: Chatter,
    /// When the step that is being done began; `None` once it was written down that it takes long.
    step_begun: Option<UnixTime>,
    /// It was given up while no other node serves it: Farm retries.
    retry_at: Option<UnixTime>,
    /// An operator has started or stopped it here.
    asked: bool,
    shown: (State, Option<Cause>),
    since_ms: u64,
    /// What the last failure was, in words.
    why: String,
    /// It has nothing to do on this node any more.
    gone: bool,
    /// It was to run when the machine began to go down.
    shut: bool,
}

impl Keeper {
    pub fn new(context: Arc<Context>, name: ModuleName, modules: Arc<Modules>) -> Self {
        let home = Home::of(&context.settings.data_dir, &name);
        Self { context, modules, name, home }
    }

    /// Manages the module until it has no part on this node any more, or Raft ends. Its processes keep running then.
    pub async fn run(self, mut calls: mpsc::Receiver<Call>, wanted: Wanted) {
        let mut states = self.context.cluster.states();
        let gate = Gate { context: self.context.clone(), name: self.name.clone(), wanted };
        let publishing = readiness::publish(gate.context.clone(), gate.name.clone(), gate.wanted.subscribe());
        let _publisher = Publisher(tokio::spawn(publishing).abort_handle());
        let holding = systemd::hold_units(gate.context.clone(), gate.name.clone(), gate.wanted.subscribe());
        let _holder = Publisher(tokio::spawn(holding).abort_handle());
        let Some(ready) = self.prepare(&gate, &mut states, &mut calls).await else { return };
        let (mut kept, mut verdicts) = Kept::begin(self, gate, ready);
        let mut work: Option<Work> = None;
        loop {
            let due = kept.settle();
            if work.is_none() {
                work = kept.life.step().map(|step| kept.start(step));
            }
            kept.tell();
            if kept.is_over() {
                break;
            }
            let due = [due, kept.log_slow()].into_iter().flatten().min();
            tokio::select! {
                call = calls.recv() => match call {
                    Some(call) => kept.take(call),
                    None => break,
                },
                ended = finished(&mut work) => {
                    work = None;
                    kept.done(ended);
                }
                Some(judged) = verdicts.recv() => kept.judged(judged),
                () = until(due) => {}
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

    /// Returns what the module is, once it is usable; `None` if this node has no part in it. Until then it gets no clients
    /// here, and requests are refused with the reason.
    async fn prepare(
        &self,
        gate: &Gate,
        states: &mut watch::Receiver<Arc<Snapshot>>,
        calls: &mut mpsc::Receiver<Call>,
    ) -> Option<Ready> {
        let mut told = String::new();
        loop {
            let snapshot = states.borrow_and_update().clone();
            if !self.has_part(&snapshot) {
                return None;
            }
            let why = match self.provide(&snapshot) {
                Ok(ready) => return Some(ready),
                Err(why) => why,
            };
            gate.shut();
            self.modules.show(&self.name, shown::unusable(&self.name, self.context.cluster.me(), &why));
            if why != told {
                self.note("module_unusable", &why);
                // What keeps it from being written is mostly the reason itself: a disk that is full.
                let _ = applog::append(&self.home.log(), LABEL, &why, &LOG_LIMITS);
            }
            told = why;
            tokio::select! {
                changed = states.changed() => changed.ok()?,
                call = calls.recv() => self.refuse(call?, &told),
                // A disk that was full may have room by now.
                () = sleep(PAUSE) => {}
            }
        }
    }

    fn refuse(&self, call: Call, why: &str) {
        if let Call::Want(_, answer) = call {
            let cure = format!("farmctl module applog {}", self.name);
            let _ = answer.send(Err(Problem::new("module_unusable", why.to_owned(), cure)));
        }
    }

    /// Whether this node has anything to do with the module.
    fn has_part(&self, snapshot: &Snapshot) -> bool {
        let has =
            snapshot.state.modules.get(&self.name).is_some_and(farm_core::model::Module::has_application);
        let me = snapshot.state.nodes.get(&self.context.cluster.me());
        has && me.is_some_and(|node| node.membership != Membership::Leaving)
    }

    fn note(&self, kind: &str, text: &str) {
        self.context.journal.note_about(kind, &self.name.0, text, "");
    }
}

/// Ends with the keeper, also when that panics.
struct Publisher(AbortHandle);

impl Drop for Publisher {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// What a step comes to; never, while none is being done.
async fn finished(work: &mut Option<Work>) -> Result<(), String> {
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

impl Kept {
    fn start(&mut self, step: Step) -> Work {
        self.step_begun = Some(UnixTime(now_ms()));
        if let Step::Run(run) = step
            && begins(run)
        {
            self.running = self.newest.clone();
        }
        self.runs = match step {
            Step::Check => true,
            Step::Open | Step::Pause | Step::Gate | Step::Enter(_) => self.runs,
            // What is taken down may die.
            Step::Run(_) | Step::Close { .. } | Step::Kill => false,
        };
        self.attend();
        let (stage, gate) = (self.stage(), self.gate.clone());
        let definition = self.running.definition.clone();
        match step {
            Step::Run(run) => Box::pin(async move {
                if run.script == Script::StartBoth {
                    gate.context.network.add_addresses(&gate.name).await;
                }
                stage.run(run, &definition).await
            }),
            Step::Open => Box::pin(async move {
                gate.open().await;
                Ok(())
            }),
            Step::Close { drain } => {
                let limit = drain.then(|| self::drain(&self.newest.definition) + DRAIN_SLACK);
                let hurried = self.hurried.subscribe();
                Box::pin(async move {
                    gate.close(limit, hurried).await;
                    Ok(())
                })
            }
            Step::Kill => Box::pin(stage.kill(KILLED_WITHIN)),
            Step::Check => Box::pin(self.wait(None)),
            Step::Pause => Box::pin(self.wait(Some(PAUSE))),
            // The life does these by itself.
            Step::Gate | Step::Enter(_) => Box::pin(async { Ok(()) }),
        }
    }

    /// Waits until all checks pass, or there is another request, at most so long.
    fn wait(&self, limit: Option<Duration>) -> impl Future<Output = Result<(), String>> + Send + use<> {
        self.well.send_replace(match limit {
            None => self.supervision.is_well(),
            Some(_) => false,
        });
        let mut well = self.well.subscribe();
        async move {
            let enough = well.wait_for(|well| *well);
            match limit {
                None => drop(enough.await),
                Some(limit) => drop(timeout(limit, enough).await),
            }
            Ok(())
        }
    }

    /// Finds what follows from the checks and from requests; returns when the next disabled check is due.
    fn settle(&mut self) -> Option<UnixTime> {
        let due = [self.supervision.expire(UnixTime(now_ms())), self.retry()].into_iter().flatten().min();
        self.attend();
        let (gate, begun) = self.supervision.assess();
        self.handle(Input::Gate(gate));
        for begun in begun {
            // Before it is up nothing can be done about it, and afterwards it is found again.
            let Some(request) = begun.request.filter(|_| self.life.state().place == Place::Up) else {
                continue;
            };
            self.why = begun.why;
            self.handle(Input::Ask(request, By::Automatism));
        }
        let well = match self.life.step() {
            Some(Step::Check) => self.supervision.is_well(),
            _ => false,
        };
        self.well.send_replace(well || self.life.is_asked());
        self.hurried.send_replace(self.life.is_hurried());
        due
    }

    /// Starts what was given up here when no other node has served it for the retry pause; returns when to look again.
    fn retry(&mut self) -> Option<UnixTime> {
        let (now, before) = (UnixTime(now_ms()), self.retry_at.take());
        let pause = self.life.retries_after()?;
        // A try that was decided on is made also when another node was quicker: what had failed everywhere is over.
        if before.is_none() && !self.gate.is_alone() {
            return Some(UnixTime(now.0 + LOOK_EVERY));
        }
        let due = before.unwrap_or(UnixTime(now.0 + pause.as_millis()));
        if now < due {
            self.retry_at = Some(due);
            return self.retry_at;
        }
        self.handle(Input::Alone);
        None
    }

    /// Watches what is to be watched now.
    fn attend(&mut self) {
        let wanted = self.life.state() != State::STOP || self.life.step().is_some();
        let keeper = &self.keeper;
        let (files, environment) = (self.newest.files.clone(), self.stage_of(&self.newest));
        let definition = self.newest.definition.clone();
        let (group, checks) = (self.group.path().to_owned(), self.check_group.path().to_owned());
        let means = || Means {
            group: group.clone(),
            checks: checks.clone(),
            environment: environment.environment(&definition),
            definition: definition.clone(),
            files: files.clone(),
            modules: keeper.modules.clone(),
            network: keeper.context.network.clone(),
        };
        self.supervision.attend(wanted, self.runs, &means);
    }

    fn done(&mut self, ended: Result<(), String>) {
        let was = self.life.step();
        let ended = match ended {
            Ok(()) => Ended::Well,
            Err(why) => {
                self.keeper.note("script_failed", &why);
                self.log(&why);
                self.why = why;
                Ended::Badly
            }
        };
        if was == Some(Step::Kill) && ended == Ended::Well {
            self.keeper.context.network.release_addresses(&self.keeper.name);
        }
        self.handle(Input::Done(ended));
        if was == Some(Step::Open) && self.life.is_open() {
            self.supervision.rearm();
        }
    }

    fn handle(&mut self, input: Input) {
        self.life.handle(input, UnixTime(now_ms()));
    }

    fn judged(&mut self, judged: Judged) {
        if let Some(changed) = self.supervision.judged(judged) {
            self.keeper.note(changed.kind, &changed.text);
            self.log(&changed.text);
        }
    }

    fn follow(&mut self, snapshot: &Snapshot) {
        if !self.keeper.has_part(snapshot) {
            if !std::mem::replace(&mut self.gone, true) {
                self.handle(Input::Ask(Request::Stop, By::Hand));
            }
            return;
        }
        match self.keeper.program(snapshot, self.newest.revision) {
            Ok(None) => {}
            Ok(Some(program)) => {
                self.life.set_limit(limit(&program.definition));
                self.newest = program;
                self.supervision.define(&self.newest.definition);
                self.supervision.renew_programs();
                let kept = self.keeper.revisions(snapshot).map(|r| r.number);
                let keep: Vec<u64> = kept.chain([self.running.revision]).collect();
                self.keeper.home.tidy(&keep);
            }
            Err(why) => self.keeper.note("module_unusable", &why),
        }
    }

    /// There is nothing to do here any more, and nothing of it runs.
    fn is_over(&self) -> bool {
        let over = self.gone && self.rests();
        if over {
            self.keeper.home.forget();
            // An operator may have put other processes into it.
            let _ = self.group.remove();
            let _ = self.check_group.remove();
        }
        over
    }

    /// It is to run, or comes back by itself: with the next boot, or the next try.
    fn is_wanted(&self) -> bool {
        self.life.is_wanted() || self.shut || self.retry_at.is_some()
    }

    /// It is stopped, and stays so.
    fn rests(&self) -> bool {
        self.life.state() == State::STOP && self.life.step().is_none()
    }

    /// Shows how it is, tells what is new, and remembers what must survive.
    fn tell(&mut self) {
        let now = (self.life.state(), self.life.cause());
        if now != self.shown {
            if now.0 != self.shown.0 {
                self.since_ms = now_ms();
                // A try of many is worth an event when it succeeds, or has failed.
                if now.1 != Some(Cause::Alone) || now.0 == State::UP {
                    self.keeper.note("module_state", &self.sentence());
                }
            }
            self.shown = now;
        }
        let memory = self.memory();
        if memory != self.remembered {
            self.log_failures(&memory);
            if let Err(error) = memory.save(&self.keeper.home.memory()) {
                self.keeper
                    .note("module_forgetful", &format!("the state of the module cannot be saved: {error}"));
            }
            self.remembered = memory;
        }
        self.show();
    }

    fn show(&self) {
        self.keeper.modules.show(&self.keeper.name, self.shown_life());
    }

    fn memory(&self) -> Memory {
        let off = self.supervision.off().iter().map(|(name, until)| (name.clone(), until.map(|t| t.0)));
        let memory = Memory {
            wanted: self.is_wanted(),
            asked: self.asked,
            up: self.life.is_open(),
            busy: !self.rests(),
            waits: self.life.state().place == Place::Wait && self.life.step().is_none(),
            revision: self.running.revision,
            born: self.born,
            failed: self.failure(),
            off: off.collect(),
            ..Memory::default()
        };
        memory.now(self.life.loops())
    }

    fn stage(&self) -> Stage {
        self.stage_of(&self.running)
    }

    fn stage_of(&self, program: &Program) -> Stage {
        let Keeper { context, name, home, .. } = &self.keeper;
        Stage {
            module: name.0.clone(),
            node: context.settings.name.clone(),
            files: program.files.clone(),
            var: home.var(),
            log: home.log(),
            cgroup: self.group.path().to_owned(),
            log_cgroup: self.log_group.path().to_owned(),
            socket: context.settings.socket.clone(),
            token: self.token.iter().map(|byte| format!("{byte:02x}")).collect(),
            program: context.settings.program.clone(),
            runs: self.keeper.modules.runs.clone(),
        }
    }
}

/// Whether a script is on a way up: from then on it is those of the newest revision.
fn begins(run: Run) -> bool {
    match run.script {
        Script::Prestart | Script::StartBoth => true,
        Script::Transition => run.to > run.from,
        Script::StopBoth | Script::Poststop => false,
    }
}

/// How long connections may stay.
fn drain(definition: &Definition) -> Duration {
    definition.drain.map_or(DRAIN, |limit| Duration::from_nanos(limit.0))
}

fn limit(definition: &Definition) -> Limit {
    Limit { max: definition.maxloop, interval: definition.loop_interval }
}

/// What is published when the keeper begins: what runs keeps its clients until it is known to be bad.
fn first_readiness(life: &Life) -> Readiness {
    if life.is_open() { Readiness::Open } else { Readiness::Closed }
}
