//! Watches the processes and health checks of a module, each in its own task, and evaluates the rules on the results.

mod reported;
mod watcher;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use farm_consensus::Cluster;
use farm_core::code::EventCode;
use farm_core::life::{Gate, Request};
use farm_core::resource::{Change, Damping, Health, Resource, Verdict};
use farm_core::rule::{Healths, Rules};
use farm_core::time::UnixTime;
use farm_core::{Fact, fact};
use farm_module::{Action, Check, Definition, On, Probe, Process, When};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
pub use watcher::verdict;
pub(crate) use watcher::{body_pattern, check_network};

use super::Modules;
use crate::Network;
use crate::scripts::ScriptRunner;

/// Capacity of the queue of results to the keeper.
const VERDICTS_MAX: usize = 64;

/// One result of watching a process or running a check.
pub struct Observation {
    resource: String,
    /// Identifies the watcher task, so that results from before a restart are ignored.
    round: u64,
    verdict: Verdict,
    /// The grace period after the start is still running, so a failure does not count.
    early: bool,
}

/// The paths and handles that a watcher needs.
#[derive(Clone)]
pub struct WatchContext {
    /// Cgroup of the module.
    pub group: PathBuf,
    /// Parent cgroup of the check programs. Each check has its own child.
    pub checks: PathBuf,
    /// Provides the files, the environment and the log of these programs.
    pub runner: ScriptRunner,
    /// The module's newest revision.
    pub definition: Arc<Definition>,
    /// Knows where other modules run.
    pub cluster: Cluster,
    /// The modules of this node.
    pub modules: Arc<Modules>,
    /// Provides this node's lease.
    pub network: Arc<dyn Network>,
}

/// How far a module is, which decides what is watched.
#[derive(Clone, Copy, Default)]
pub struct Stage {
    /// It is not stopped.
    pub wanted: bool,
    /// Its start scripts have finished, and no stop has begun.
    pub runs: bool,
    /// It has `start_prim`, and the same holds for its `start_both`.
    pub has_base: bool,
    /// It has `start_prim`, which is left to another server.
    pub stands_by: bool,
    /// It is ready in the state SECOND.
    pub is_secondary: bool,
}

/// The watchers and rules of one module.
pub struct Supervision {
    stage: Stage,
    sender: mpsc::Sender<Observation>,
    round: u64,
    watched: BTreeMap<String, Watched>,
    rules: Rules,
    /// The disabled checks, each with its expiry.
    off: BTreeMap<String, Option<UnixTime>>,
}

/// A process or a health check from the definition.
#[derive(Clone, PartialEq, Eq)]
enum Monitor {
    Process(Process),
    Check(Check),
}

struct Watched {
    monitor: Monitor,
    resource: Resource,
    round: u64,
    /// Used by a `monitor` check only.
    results: reported::Results,
    /// Aborted when it is dropped.
    task: Option<Task>,
}

struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A rule whose condition has just become true.
pub struct TriggeredRule {
    /// The rule's action.
    pub request: Option<Request>,
    /// The cause, for the operator.
    pub why: Fact,
}

/// A change in the health of a process or check.
pub struct HealthEvent {
    /// Kind of the event.
    pub kind: EventCode,
    /// Text of the event.
    pub text: Fact,
}

impl Monitor {
    fn name(&self) -> String {
        match self {
            Self::Process(process) => process.resource(),
            Self::Check(check) => check.resource(),
        }
    }

    fn when(&self) -> When {
        match self {
            // Only a module without scripts waits for a process.
            Self::Process(process) if process.action == Action::Wait => When::Always,
            Self::Process(_) => When::Up,
            Self::Check(check) => check.when,
        }
    }

    fn on(&self) -> On {
        match self {
            Self::Process(process) => process.on,
            Self::Check(check) => check.on,
        }
    }

    fn action(&self) -> Action {
        match self {
            Self::Process(process) => process.action,
            Self::Check(check) => check.action,
        }
    }

    /// Processes need no damping, because the kernel reports their state reliably.
    fn damping(&self) -> Damping {
        match self {
            Self::Process(_) => Damping::NONE,
            Self::Check(check) => check.damping,
        }
    }
}

impl Supervision {
    /// Starts without watchers. Results arrive on the returned receiver. `off` has the checks that were disabled earlier.
    pub fn new(off: BTreeMap<String, Option<UnixTime>>) -> (Self, mpsc::Receiver<Observation>) {
        let (sender, receiver) = mpsc::channel(VERDICTS_MAX);
        let rules = Rules::default();
        (Self { stage: Stage::default(), sender, round: 0, watched: BTreeMap::new(), rules, off }, receiver)
    }

    /// Switches to a new definition. Watchers of unchanged processes and checks keep running.
    pub fn define(&mut self, definition: &Definition) {
        let processes = definition.processes.iter().cloned().map(Monitor::Process);
        let monitors = processes.chain(definition.checks.iter().cloned().map(Monitor::Check));
        let mut before = std::mem::take(&mut self.watched);
        for monitor in monitors {
            let name = monitor.name();
            let same = before.remove(&name).filter(|watched| watched.monitor == monitor);
            let resource = Resource::new(UnixTime(now_ms()));
            let watched = same.unwrap_or(Watched {
                monitor,
                resource,
                round: 0,
                results: Default::default(),
                task: None,
            });
            self.watched.insert(name, watched);
        }
        let rules = definition.all_rules();
        if self.rules.all() != rules {
            self.rules = Rules::new(rules);
        }
        self.off.retain(|name, _| self.watched.contains_key(name));
    }

    /// Aborts the watchers of check programs, so that the next update starts them with the files of the new revision.
    pub fn restart_program_checks(&mut self) {
        let programs = |w: &&mut Watched| matches!(&w.monitor, Monitor::Check(c) if matches!(c.probe, Probe::Program(_) | Probe::Monitor { .. }));
        self.watched.values_mut().filter(programs).for_each(|watched| watched.task = None);
    }

    /// Takes a result that a script reports. Returns `false` unless `name` is a `monitor` check.
    pub fn set(&self, name: &str, result: Verdict) -> bool {
        let is_monitor = |w: &&Watched| matches!(&w.monitor, Monitor::Check(c) if matches!(c.probe, Probe::Monitor { .. }));
        let Some(watched) = self.watched.get(name).filter(is_monitor) else { return false };
        // A failure that arrives after the stop must not count against the next start.
        watched.results.send_replace(Some(result).filter(|r| watched.task.is_some() || *r == Verdict::Good));
        true
    }

    /// Starts and stops watchers.
    pub fn update_watchers(&mut self, stage: Stage, context: &dyn Fn() -> WatchContext) {
        self.stage = stage;
        let now = UnixTime(now_ms());
        for watched in self.watched.values_mut() {
            let attended = match (watched.monitor.when(), watched.monitor.on()) {
                (When::Up, On::Active) => stage.runs && !stage.stands_by,
                (When::Up, On::All) => stage.runs || stage.has_base || stage.is_secondary,
                (When::Up, On::Secondary) => stage.is_secondary,
                (When::Always, _) => stage.wanted,
            };
            match (attended, watched.task.is_some()) {
                (true, false) => {
                    self.round += 1;
                    watched.round = self.round;
                    watched.resource.forget(now);
                    let (monitor, results) = (watched.monitor.clone(), watched.results.clone());
                    let watcher =
                        watcher::watch(monitor, self.round, context(), results, self.sender.clone());
                    watched.task = Some(Task(tokio::spawn(watcher)));
                }
                (false, true) => {
                    watched.task = None;
                    watched.results = Default::default();
                    watched.resource.forget(now);
                }
                (true, true) | (false, false) => {}
            }
        }
    }

    /// Records a result. Returns an event if the health changed in a way that is worth reporting.
    pub fn on_observation(&mut self, observation: Observation) -> Option<HealthEvent> {
        let watched = self.watched.get_mut(&observation.resource)?;
        if watched.task.is_none() || watched.round != observation.round {
            return None;
        }
        if let (true, Verdict::Bad(why) | Verdict::Unknown(why)) = (observation.early, &observation.verdict) {
            watched.resource.excuse(why.clone());
            return None;
        }
        let before = watched.resource.health();
        let changed =
            watched.resource.judge(observation.verdict, watched.monitor.damping(), UnixTime(now_ms()));
        let name = &observation.resource;
        let why = watched.resource.why();
        let process = matches!(watched.monitor, Monitor::Process(_));
        let (kind, text) = match watched.resource.health() {
            Health::Down if process => (EventCode::ProcessDown, why.clone()),
            Health::Down => (EventCode::CheckDown, fact!("check_down", "{name} is down: {why}", name, why)),
            Health::Unknown => (
                EventCode::CheckUnknown,
                fact!("check_unknown", "{name} cannot be checked: {why}", name, why),
            ),
            Health::Up if before == Health::Init => return None,
            Health::Up => (EventCode::CheckUp, fact!("check_up", "{name} is up again", name)),
            Health::Init => return None,
        };
        changed.then_some(HealthEvent { kind, text })
    }

    /// Evaluates the rules against the current health.
    pub fn assess(&mut self) -> (Gate, Vec<TriggeredRule>) {
        let assessment = self.rules.assess(&self.healths());
        let begun = assessment.begun.iter().map(|at| {
            let rule = &self.rules.all()[*at];
            let watched = self.watched.get(&rule.name);
            let why = match watched {
                Some(Watched { monitor: Monitor::Process(_), resource, .. }) => resource.why().clone(),
                Some(Watched { resource, .. }) => {
                    fact!("check_down", "{name} is down: {why}", name = rule.name, why = resource.why())
                }
                None => fact!("rule_holds", "rule {rule} holds", rule = rule.name),
            };
            TriggeredRule { request: rule.request, why }
        });
        (assessment.gate, begun.collect())
    }

    /// Lets rules that still hold trigger again. Called when the application is up again.
    pub fn rearm(&mut self) {
        self.rules.rearm();
    }

    /// Whether the module can accept clients: all processes and checks of the application that have an action are passing.
    /// An unknown result does not block it.
    pub fn checks_pass(&self) -> bool {
        self.obstacles().next().is_none()
    }

    /// Whether those of them pass that a standby module watches on all servers.
    pub fn base_passes(&self) -> bool {
        self.obstacles().all(|(_, watched)| watched.monitor.on() != On::All)
    }

    /// The process or check that blocks the start, with the reason if one is known.
    pub fn awaited(&self) -> Option<Fact> {
        let (name, watched) =
            self.obstacles().max_by_key(|(_, watched)| !watched.resource.why().is_empty())?;
        Some(Fact::from(name).because(watched.resource.why().clone()))
    }

    fn obstacles(&self) -> impl Iterator<Item = (&String, &Watched)> {
        let counts = |(name, watched): &(&String, &Watched)| {
            watched.monitor.when() == When::Up
                && watched.monitor.on() != On::Secondary
                && (watched.monitor.on() == On::All || !self.stage.stands_by)
                && watched.monitor.action() != Action::NoAction
                && !self.off.contains_key(*name)
        };
        let bad = |(_, watched): &(&String, &Watched)| {
            matches!(watched.resource.health(), Health::Init | Health::Down)
        };
        self.watched.iter().filter(counts).filter(bad)
    }

    /// Disables a check until the given time or, with `None`, indefinitely. Returns `false` if the name is unknown.
    pub fn switch_off(&mut self, name: &str, until: Option<UnixTime>) -> bool {
        let known = self.watched.contains_key(name);
        if known {
            self.off.insert(name.to_owned(), until);
        }
        known
    }

    /// Enables a check again. Returns `false` if the name is unknown.
    pub fn switch_on(&mut self, name: &str) -> bool {
        self.off.remove(name);
        self.watched.contains_key(name)
    }

    /// The disabled checks, each with its expiry.
    pub fn off(&self) -> &BTreeMap<String, Option<UnixTime>> {
        &self.off
    }

    /// Enables the checks whose disabling has expired. Returns the next expiry.
    pub fn expire(&mut self, now: UnixTime) -> Option<UnixTime> {
        self.off.retain(|_, until| until.is_none_or(|until| until > now));
        self.off.values().flatten().min().copied()
    }

    /// The names of all processes and checks.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.watched.keys().map(String::as_str)
    }

    /// The status of all processes and checks.
    pub fn resources(&self) -> Vec<v1::Resource> {
        self.watched.iter().map(|(name, watched)| self.to_wire(name, watched)).collect()
    }

    fn to_wire(&self, name: &str, watched: &Watched) -> v1::Resource {
        let change = |change: &Change| v1::ResourceChange {
            at_ms: change.at.0,
            to: state(change.to).into(),
            why: change.why.clone(),
        };
        let resource = &watched.resource;
        v1::Resource {
            name: name.to_owned(),
            state: state(resource.health()).into(),
            since_ms: resource.since().0,
            detail: resource.why().to_string(),
            coded_detail: farm_wire::coded(resource.why()),
            action: watched.monitor.action().name().to_owned(),
            off: self.off.contains_key(name),
            off_until_ms: self.off.get(name).copied().flatten().map_or(0, |until| until.0),
            history: resource.history().map(change).collect(),
        }
    }

    fn healths(&self) -> Healths {
        let health = |(name, watched): (&String, &Watched)| {
            let off = self.off.contains_key(name);
            (name.clone(), if off { Health::Up } else { watched.resource.health() })
        };
        self.watched.iter().map(health).collect()
    }
}

const fn state(health: Health) -> v1::ResourceState {
    match health {
        Health::Init => v1::ResourceState::Init,
        Health::Up => v1::ResourceState::Up,
        Health::Down => v1::ResourceState::Down,
        Health::Unknown => v1::ResourceState::Unknown,
    }
}
