//! Supervises the applications of modules on this node. Each module has a *keeper*, a task that drives its life cycle, runs
//! its scripts and watches its processes.
//!
//! Tasks owned: [`Modules::run`], which spawns one keeper per module that has an application. They end when the node stops
//! or leaves the cluster. Applications outlive them: the next daemon finds them in their cgroups.
#![forbid(unsafe_code)]

mod attract;
mod context;
mod draft;
mod home;
mod keeper;
mod memory;
mod mirror;
mod readiness;
mod runs;
mod scripts;
mod supervision;
mod systemd;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use attract::Attraction;
pub use context::{Context, Network, Settings};
pub use draft::installation;
use farm_consensus::Cluster;
use farm_core::code::EventCode;
use farm_core::life::{By, Request};
use farm_core::mirror::Measured;
use farm_core::model::{Membership, ModuleKind, ModuleName, Node, Readiness, Role};
use farm_core::state::ClusterState;
use farm_core::time::UnixTime;
use farm_core::{Fact, Problem, fact};
use farm_host::applog::{self, Cursor};
use farm_mirror::{Storage, Survey};
use farm_module::{Action, Definition};
use farm_proto::v1;
use farm_telemetry::redact::Redact;
pub use home::Home;
use keeper::Keeper;
use mirror::Volumes;
pub use mirror::packages::open_scratch_directories;
pub use mirror::{MirrorRoute, distrust_volumes, first_port, mirrors_handed_over, volume_home};
use readiness::Wanted;
pub use runs::{RunLabels, Runs};
pub use scripts::{LOG_LIMITS, Verb};
pub use supervision::verdict;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout;

/// Capacity of a keeper's queue. A keeper handles each call within milliseconds.
const CALLS_MAX: usize = 32;

/// Pause before a keeper that panicked is started again, so that it does not spin.
const AFTER_PANIC: Duration = Duration::from_secs(1);

/// How long a request waits for the keeper of a module that was just applied. It is shorter than the caller's timeout.
const KEEPER_TIMEOUT: Duration = Duration::from_secs(6);

/// A request to a keeper. The reply is sent when the request is accepted, before it is carried out.
pub enum Call {
    /// A request from an operator.
    Want(Want, oneshot::Sender<Result<(), Problem>>),
    /// A request from one of the module's scripts.
    Script(Verb, oneshot::Sender<Result<v1::ScriptResponse, Problem>>),
}

/// An operator's request for a module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Want {
    /// A life cycle request, and its origin.
    Life(Request, By),
    /// A stop, because the machine goes down.
    ShutDown,
    /// Disables the named check until the given time, or indefinitely.
    Off(String, Option<UnixTime>),
    /// Enables the named check again.
    On(String),
    /// Kills the processes to simulate a crash.
    Kill,
    /// Compares the volumes of a mirror.
    Verify,
    /// Mounts the volume of a mirror without its application, or unmounts it.
    Mount(bool),
}

impl Want {
    /// Converts from protobuf.
    ///
    /// # Errors
    /// `bad_request` if the action is unknown.
    fn parse(request: &v1::ControlRequest) -> Result<Self, Problem> {
        let by = if request.no_drain { By::Haste } else { By::Hand };
        let resource = || request.resource.clone();
        let until = (request.until_ms > 0).then_some(UnixTime(request.until_ms));
        Ok(match v1::ModuleAction::try_from(request.action) {
            Ok(v1::ModuleAction::Start) => Self::Life(Request::Start, by),
            Ok(v1::ModuleAction::Stop) => Self::Life(Request::Stop, by),
            Ok(v1::ModuleAction::Restart) => Self::Life(Request::Restart, by),
            Ok(v1::ModuleAction::Stopstart) => Self::Life(Request::StopStart, by),
            Ok(v1::ModuleAction::Shutdown) => Self::ShutDown,
            Ok(v1::ModuleAction::CheckOff) => Self::Off(resource(), until),
            Ok(v1::ModuleAction::CheckOn) => Self::On(resource()),
            Ok(v1::ModuleAction::Kill) => Self::Kill,
            Ok(v1::ModuleAction::Verify) => Self::Verify,
            Ok(v1::ModuleAction::Mount) => Self::Mount(true),
            Ok(v1::ModuleAction::Unmount) => Self::Mount(false),
            Ok(v1::ModuleAction::Unspecified) | Err(_) => {
                let fact = fact!(
                    "unknown_module_action",
                    "{action} is not an action for modules",
                    action = request.action
                );
                return Err(Problem::new("bad_request", fact, "farmctl module --help"));
            }
        })
    }
}

/// Limit on the lines of a log that one request returns.
const LINES_MAX: u64 = 10_000;

/// Reads a module's application log on this node: the last lines, or the lines after a cursor.
///
/// # Errors
/// `log_unreadable`, with the file system's error.
pub async fn log(data_dir: &Path, request: v1::LogRequest) -> Result<v1::ModuleLogLines, Problem> {
    let v1::LogRequest { module, last, file, offset } = request;
    let directory = Home::of(data_dir, &ModuleName(module)).log();
    let lines = usize::try_from(last.min(LINES_MAX)).unwrap_or(usize::MAX);
    let shown = directory.display().to_string();
    let read = tokio::task::spawn_blocking(move || match file {
        0 if lines > 0 => applog::tail(&directory, lines),
        file => applog::since(&directory, Cursor { file, offset }),
    });
    let failed = |error: &dyn std::fmt::Display| {
        Problem::new("log_unreadable", Fact::foreign(format!("{shown}: {error}")), format!("df {shown}"))
    };
    let (lines, Cursor { file, offset }) = read.await.map_err(|e| failed(&e))?.map_err(|e| failed(&e))?;
    Ok(v1::ModuleLogLines { lines, file, offset })
}

/// The secret that authenticates a module's scripts.
pub type Token = [u8; 16];

/// The handle to all keepers of this node.
pub struct Modules {
    kept: Mutex<BTreeMap<ModuleName, KeeperHandle>>,
    /// Incremented when a keeper starts, ends or publishes a new status.
    changes: watch::Sender<u64>,
    /// The control group in which all of them run.
    root: OnceLock<String>,
    /// How long scripts took.
    pub runs: Arc<Runs>,
    volumes: Arc<Volumes>,
    keeper_ended: Notify,
    attraction: Arc<Attraction>,
}

/// The modules that need a keeper on this node.
fn managed_modules(cluster: &Cluster) -> Vec<ModuleName> {
    let state = &cluster.snapshot().state;
    state.modules.keys().filter(|name| is_managed(cluster, state, name)).cloned().collect()
}

/// Whether the module has an application that belongs on this node.
fn is_managed(cluster: &Cluster, state: &ClusterState, name: &ModuleName) -> bool {
    // A node that is leaving stops its applications, and starts none.
    let runs = |node: &Node| node.role == Role::Server && node.membership != Membership::Leaving;
    let belongs = state.modules.get(name).is_some_and(|module| {
        module.has_application()
            && (module.mirror.is_none() || mirror::seat(state, cluster.me(), name).is_some())
    });
    belongs && state.nodes.get(&cluster.me()).is_some_and(runs) && !cluster.is_shut_out()
}

/// Whether the application may be running, and has a check that stops it when this node loses its lease.
fn needs_lease(life: &v1::ModuleLife) -> bool {
    let stops = |r: &v1::Resource| {
        let action = [Action::Wait, Action::Stop].iter().any(|action| r.action == action.name());
        r.name.starts_with("cluster.") && action && !r.off
    };
    // A stopping module enters WAIT before its last process is killed.
    match life.place() {
        _ if life.needs_lease => true,
        // No result yet.
        v1::Place::Unspecified => true,
        // A frozen primary cannot stop until it has rejoined and knows the record.
        _ if life.replica.as_ref().is_some_and(|replica| replica.frozen) => false,
        v1::Place::Up | v1::Place::Prim | v1::Place::Alone | v1::Place::Second => {
            life.resources.iter().any(stops)
        }
        v1::Place::Wait | v1::Place::Stop => life.busy && life.resources.iter().any(stops),
    }
}

struct KeeperHandle {
    calls: mpsc::Sender<Call>,
    /// `None` until the module is set up.
    token: Option<Token>,
    life: v1::ModuleLife,
    wanted: Wanted,
}

impl Modules {
    /// No keepers yet. Mirrors keep their volumes in `storage`, below `data_dir`.
    #[must_use]
    pub fn new(storage: Arc<dyn Storage>, data_dir: &Path) -> Self {
        Self {
            kept: Mutex::default(),
            changes: watch::Sender::default(),
            root: OnceLock::new(),
            runs: Arc::default(),
            volumes: Arc::new(Volumes::new(storage, data_dir)),
            keeper_ended: Notify::new(),
            attraction: Arc::default(),
        }
    }

    /// Checks whether this server can hold the data of a new mirror.
    pub async fn preflight(&self, definition: &Definition) -> Survey {
        self.volumes.preflight(definition).await
    }

    /// Measures this server's copy of the data of a mirror: its volume, or else each of its directories.
    ///
    /// # Errors
    /// They cannot be read.
    pub async fn content(&self, definition: &Definition, in_volume: bool) -> Result<Measured, Problem> {
        self.volumes.content(definition, in_volume).await
    }

    /// The status of every application on this node.
    #[must_use]
    pub fn lives(&self) -> Vec<v1::ModuleLife> {
        self.lock().values().map(|kept| kept.life.clone()).collect()
    }

    /// The free space in the volume of a mirror, and the count of bytes written to it; `None` unless it is mounted here.
    #[must_use]
    pub fn volume_use(&self, name: &ModuleName) -> Option<(u64, Option<u64>)> {
        let free = self.life(name)?.replica?.free_bytes?;
        Some((free, self.volumes.written_bytes(name)))
    }

    /// The conditions of the routed addresses that the script `attract` has not moved to this node yet.
    #[must_use]
    pub fn attraction(&self) -> Vec<v1::Condition> {
        self.attraction.conditions()
    }

    /// The status of one application on this node.
    #[must_use]
    pub fn life(&self, name: &ModuleName) -> Option<v1::ModuleLife> {
        self.lock().get(name).map(|kept| kept.life.clone())
    }

    /// The local view of whether a module accepts clients here; `None` until its keeper has determined that.
    #[must_use]
    pub fn readiness(&self, name: &ModuleName) -> Option<Readiness> {
        self.lock().get(name).and_then(|kept| *kept.wanted.borrow())
    }

    /// The name of a module's state on this node, and whether the module is ready in that state.
    #[must_use]
    pub fn place(&self, name: &ModuleName) -> Option<(&'static str, bool)> {
        let kept = self.lock();
        let life = &kept.get(name)?.life;
        let place = match life.place() {
            v1::Place::Unspecified | v1::Place::Stop => "STOP",
            v1::Place::Wait => "WAIT",
            v1::Place::Up => "UP",
            v1::Place::Prim => "PRIM",
            v1::Place::Alone => "ALONE",
            v1::Place::Second => "SECOND",
        };
        Some((place, life.status() == v1::LifeStatus::Ready))
    }

    /// Waits until all keepers have ended, that is, this node has left and all its applications are stopped.
    pub async fn wait_stopped(&self) {
        self.until(BTreeMap::is_empty).await;
    }

    /// Waits until all applications that need a lease have stopped. The lease must already be gone: their checks stop them.
    pub async fn wait_stopped_without_lease(&self, cluster: &Cluster) {
        let is_stopped = |kept: Option<&KeeperHandle>| kept.is_some_and(|kept| !needs_lease(&kept.life));
        self.until(|keepers| managed_modules(cluster).iter().all(|name| is_stopped(keepers.get(name)))).await;
    }

    async fn until(&self, holds: impl Fn(&BTreeMap<ModuleName, KeeperHandle>) -> bool) {
        let mut changes = self.changes.subscribe();
        while !holds(&self.lock()) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Sends a request to the module's keeper, and returns when it is accepted.
    ///
    /// # Errors
    /// `no_application` if the module has no application here, `module_gone` if the keeper ends in the meantime,
    /// `bad_request` if the action is unknown, or the keeper's own error.
    pub async fn control(&self, request: &v1::ControlRequest) -> Result<(), Problem> {
        let name = ModuleName(request.module.clone());
        let want = Want::parse(request)?;
        let calls = self.calls(&name).await.ok_or_else(|| {
            let fact =
                fact!("no_application", "{name} has no scripts: there is nothing to start or stop", name);
            Problem::new("no_application", fact, format!("farmctl module show {name}"))
        })?;
        let gone = || {
            let fact = fact!("module_gone", "{name} is no longer managed on this node", name);
            Problem::new("module_gone", fact, format!("farmctl module show {name}"))
        };
        let (answer, answered) = oneshot::channel();
        calls.send(Call::Want(want, answer)).await.map_err(|_| gone())?;
        answered.await.map_err(|_| gone())?
    }

    /// The channel to a module's keeper. Waits for the keeper, because the module may just have been applied on another
    /// node.
    async fn calls(&self, name: &ModuleName) -> Option<mpsc::Sender<Call>> {
        let mut changes = self.changes.subscribe();
        let found = async {
            loop {
                if let Some(kept) = self.lock().get(name) {
                    return Some(kept.calls.clone());
                }
                changes.changed().await.ok()?;
            }
        };
        timeout(KEEPER_TIMEOUT, found).await.ok().flatten()
    }

    /// Passes a script's request to the keeper that issued `token`.
    ///
    /// # Errors
    /// `bad_token` if the token belongs to no module, or the keeper's own error.
    pub async fn said(&self, token: &[u8], verb: Verb) -> Result<v1::ScriptResponse, Problem> {
        let refused = || {
            let fact =
                fact!("script_token_unknown", "FARM_TOKEN does not belong to a script that this daemon runs");
            Problem::new("bad_token", fact, "farmctl script --help")
        };
        let calls = self
            .lock()
            .values()
            .find(|kept| kept.token.as_ref().is_some_and(|t| t == token))
            .map(|kept| kept.calls.clone());
        let (answer, answered) = oneshot::channel();
        calls.ok_or_else(refused)?.send(Call::Script(verb, answer)).await.map_err(|_| refused())?;
        answered.await.map_err(|_| refused())?
    }

    /// Runs a keeper for every module in the agreed state that has an application.
    pub async fn run(self: Arc<Self>, context: Arc<Context>) {
        if self.root.get().is_none() {
            // It is set only here.
            let _ = self.root.set(systemd::root(&context.settings).await);
        }
        let mut states = context.cluster.states();
        let (mut keepers, mut names) = (JoinSet::new(), BTreeMap::new());
        let mut pause = Duration::ZERO;
        let mut sweeper = JoinSet::new();
        sweeper.spawn(self.volumes.clone().sweep(context.clone(), self.clone()));
        let mut holder = JoinSet::new();
        holder.spawn(
            self.attraction.clone().run(context.clone(), self.root.get().cloned().unwrap_or_default()),
        );
        loop {
            states.mark_unchanged();
            for name in managed_modules(&context.cluster) {
                if self.has_keeper(&name) {
                    continue;
                }
                let keeper = self.keeper(&context, &name);
                let id = keepers.spawn(async move {
                    tokio::time::sleep(pause).await;
                    keeper.await;
                });
                names.insert(id.id(), name);
            }
            tokio::select! {
                changed = states.changed() => if changed.is_err() { return },
                Some(ended) = keepers.join_next_with_id() => {
                    let id = ended.as_ref().map_or_else(JoinError::id, |(id, ())| *id);
                    // A panic leaves the application running, and the next keeper adopts it.
                    pause = if ended.is_ok() { Duration::ZERO } else { AFTER_PANIC };
                    if let Some(name) = names.remove(&id) {
                        if let Err(error) = ended {
                            let fact = fact!("keeper_failed", "the task that manages {name} failed, and is being restarted: {error}", name, error);
                            context.journal.note_about(EventCode::KeeperFailed, &name.0, fact, "");
                        }
                        self.lock().remove(&name);
                        self.runs.forget(&name);
                        self.keeper_ended.notify_one();
                        self.changed();
                    }
                }
            }
        }
    }

    /// Registers a keeper for the module, and returns its future.
    fn keeper(
        self: &Arc<Self>,
        context: &Arc<Context>,
        name: &ModuleName,
    ) -> impl Future<Output = ()> + use<> {
        let (calls, called) = mpsc::channel(CALLS_MAX);
        let wanted = Wanted::new(None);
        let life = v1::ModuleLife {
            module: name.0.clone(),
            node: context.cluster.me().0,
            ..v1::ModuleLife::default()
        };
        self.lock().insert(name.clone(), KeeperHandle { calls, token: None, life, wanted: wanted.clone() });
        let kind =
            context.cluster.snapshot().state.modules.get(name).map_or(ModuleKind::Farm, |module| module.kind);
        self.runs.begin(name, kind);
        self.changed();
        Keeper::new(context.clone(), name.clone(), self.clone()).run(called, wanted)
    }

    fn has_keeper(&self, name: &ModuleName) -> bool {
        self.lock().contains_key(name)
    }

    fn changed(&self) {
        self.changes.send_modify(|changes| *changes += 1);
    }

    /// Registers the token that the module's scripts present.
    fn set_token(&self, name: &ModuleName, token: Token) {
        if let Some(kept) = self.lock().get_mut(name) {
            kept.token = Some(token);
        }
    }

    fn publish_status(&self, name: &ModuleName, life: v1::ModuleLife) {
        let life = life.redacted();
        let new = self.lock().get_mut(name).is_some_and(|kept| {
            let new = kept.life != life;
            kept.life = life;
            new
        });
        if new {
            self.changed();
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<ModuleName, KeeperHandle>> {
        // Every change of the map is atomic, so a panic cannot leave it inconsistent.
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
