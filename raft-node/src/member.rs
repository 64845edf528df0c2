//! A member of a cluster: everything that runs once this node belongs to one.
//!
//! Tasks owned, all ended by [`Member::stop`]: the driver, the follower of the state, the drain surveys, the
//! watch over guard and filter, the journal of replicated events. Each is cancel-safe: they are level-triggered.

mod assembly;
pub mod contest;
mod fencing;
mod heir;
mod macs;
mod odds;
mod outage;
mod part;
mod prober;
mod record;
mod routers;
mod stay;
mod vigil;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use farm_consensus::{Cluster, Endpoint, Handle, PeerClients, ProposeError, Proposed, Proposer, Role};
use farm_core::Problem;
use farm_core::command::{Body, Command};
use farm_core::condition::Absence;
use farm_core::id::{ClusterId, Generation, NodeId};
use farm_core::lease::Heard;
use farm_core::model::{ModuleName, Node, VirtualIp};
use farm_core::state::{ClusterState, Snapshot};
use farm_lease::{HeardBy, LeaseHandle, Observation, Order};
use farm_proto::v1;
use farm_store::Store;
use farm_supervisor::Modules;
use farm_telemetry::journal::Journal;
use farm_traffic::{FilterHost, Follower, HostView};
use futures::FutureExt;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinHandle, JoinSet};

use self::assembly::{
    bind_peers, control_runtime, draw_incarnation, new_collector, new_host, start_lease, start_raft,
};
use self::fencing::{Fencing, Flushes};
use crate::api::peer::{Lost, Serving};
use crate::collect::Collector;
use crate::config::Config;
use crate::doctor::Doctor;
use crate::drill::{self, Conductor};
use crate::driver::{Driver, INPUTS_MAX};
use crate::effects::{Effects, Feedback, Means};
use crate::http::Listening;
use crate::look::{Mirror, Told};
use crate::replace::Program;
use crate::restart::{Replace, Restarts};
use crate::secret::Secret;
use crate::{condition, notify};

/// How long a planned stop waits for its buckets and flows to go elsewhere; then it stops anyway and says so. Shorter
/// than the service manager waits before it kills.
pub const HAND_OVER_MAX: Duration = Duration::from_secs(110);
/// How often conditions are checked while no client asks.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long it then waits for another leader; electing one takes as long as not to wait.
const HEIR_MAX: Duration = Duration::from_secs(1);
/// Alarms that may wait; one is as good as many.
const ALARMS_MAX: usize = 4;

/// How often the wall clock is looked at while something waits for it: it may be set.
const CLOCK_EVERY: Duration = Duration::from_secs(10);

/// The identity of this node in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Belonging {
    /// The cluster.
    pub cluster: ClusterId,
    /// This node's id in it.
    pub node: NodeId,
}

/// What a member is started from.
pub struct Setup {
    /// The daemon's configuration.
    pub config: Config,
    /// The durable log.
    pub store: Store,
    /// The identity of this node.
    pub belonging: Belonging,
    /// Generation that the cluster named when this node joined.
    pub generation: Generation,
    /// Election times until the log says which.
    pub timing: Option<farm_consensus::Timing>,
    /// The cluster secret.
    pub secret: Secret,
    /// The journal.
    pub journal: Arc<Journal>,
    /// This daemon's program.
    pub program: PathBuf,
    /// Where its HTTP server listens.
    pub http: Arc<Listening>,
}

/// A running member.
pub struct Member {
    /// This node.
    pub me: NodeId,
    /// Its name and places.
    pub config: Config,
    /// Its lease.
    pub lease: LeaseHandle,
    /// Its filter and host.
    pub host: Arc<HostView>,
    /// Its journal.
    pub journal: Arc<Journal>,
    /// Applications of modules on it.
    pub modules: Arc<Modules>,
    /// What people were told.
    pub told: Arc<Told>,
    /// How long its store takes to make entries durable.
    pub flushes: Arc<Flushes>,
    /// Runs the checks of `doctor`.
    pub doctor: Arc<Doctor>,
    /// Collects the parts of a snapshot.
    pub collector: Arc<Collector>,
    /// The daemon's program.
    pub program: PathBuf,
    /// Where its HTTP server listens.
    pub http: Arc<Listening>,
    /// How the contest with the one other voter stands.
    pub contest: contest::Standing,
    drills: mpsc::Sender<drill::Call>,
    /// What it knows of its cluster.
    pub cluster: Cluster,
    pub(crate) raft: Handle,
    proposer: Proposer,
    heard: HeardBy,
    duplicates: Arc<farm_traffic::Duplicates>,
    pub(crate) mirror: Mirror,
    /// Last entry of the log when this run began.
    found: u64,
    dated: condition::Dated,
    stop: watch::Sender<bool>,
    tasks: Mutex<JoinSet<()>>,
    coming_back: Mutex<Option<AbortHandle>>,
    follower: Mutex<Option<JoinHandle<()>>>,
    /// Driver and follower: what stands between an observation and the filter.
    control: Option<Runtime>,
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(control) = self.control.take() {
            // The last reference may go away on another runtime, where blocking is not allowed.
            control.shutdown_background();
        }
    }
}

impl Member {
    /// Starts everything; the node renews, grants and serves as soon as the state says so.
    ///
    /// # Errors
    /// A [`Problem`] of the first part that cannot start.
    pub async fn start(setup: Setup) -> Result<Arc<Self>, Problem> {
        let me = setup.belonging.node;
        let mut host = new_host(&setup)?;
        // Before the node takes part, because loading the filter takes up to a second.
        host.look_ahead().await;
        let listeners = bind_peers(&setup.config)?;
        let gauge = setup.store.gauge();
        setup.journal.heed(move || gauge.has_room());
        let run = draw_incarnation()?;
        let (lease, observations) = start_lease(&setup, run)?;
        let (appended, appended_seen) = watch::channel(0);
        let fencing = Arc::new(Fencing::new(lease.clone(), appended));
        let raft = start_raft(&setup, fencing.clone()).await?;
        let found = *appended_seen.borrow();
        let (feedback, inputs) = mpsc::channel(INPUTS_MAX);
        let peers = PeerClients::new(raft.gate().clone(), raft.state());
        let proposer = Proposer { me, raft: raft.clone(), peers, disk: setup.store.gauge() };
        let heard = HeardBy::default();
        let of = heard.clone();
        let cluster =
            Cluster::new(&raft, Arc::new(move |id| lock(&of).get(&id).map(|o| o.heard)), farm_lease::now);
        let mirror = Mirror::new(run, lease.clone(), host.view(), setup.store.gauge());
        let (drills, rehearsed) = mpsc::channel(drill::CALLS_MAX);
        let collector = Arc::new(new_collector(&setup, &raft, &mirror, heard.clone()));
        let serving = Serving {
            proposer: proposer.clone(),
            mirror: mirror.clone(),
            driver: feedback.clone(),
            drills: drills.clone(),
            collector: collector.clone(),
            appended: appended_seen,
            lost: Lost { me, raft: raft.clone(), heard: heard.clone(), since: farm_lease::now() },
        };
        raft.serve(listeners, Arc::new(serving)).await.map_err(|e| {
            Problem::new("bind_failed", format!("cannot answer peers: {e}"), "farmctl cluster status")
        })?;
        let member = Arc::new(Self {
            me,
            lease,
            host: host.view(),
            journal: setup.journal,
            modules: mirror.modules.clone(),
            told: mirror.told.clone(),
            doctor: collector.doctor.clone(),
            collector,
            program: setup.program,
            http: setup.http,
            contest: contest::Standing::default(),
            drills,
            cluster,
            raft,
            proposer,
            heard,
            duplicates: Arc::default(),
            flushes: fencing.flushes.clone(),
            mirror,
            found,
            dated: condition::Dated::default(),
            stop: watch::channel(false).0,
            tasks: Mutex::default(),
            coming_back: Mutex::default(),
            follower: Mutex::default(),
            control: Some(control_runtime()?),
            config: setup.config,
        });
        member.run(host, observations, feedback, inputs);
        lock(&member.tasks).spawn(Conductor { member: member.clone(), calls: rehearsed }.run());
        Ok(member)
    }

    fn run(
        self: &Arc<Self>,
        host: FilterHost,
        observations: mpsc::Receiver<Observation>,
        feedback: mpsc::Sender<Feedback>,
        inputs: mpsc::Receiver<Feedback>,
    ) {
        let (announce, announcements) = mpsc::channel(1);
        let (alarm, alarms) = mpsc::channel(ALARMS_MAX);
        let effects = Effects::new(Means {
            me: self.me,
            raft: self.raft.clone(),
            lease: self.lease.clone(),
            peers: self.proposer.peers.clone(),
            back: feedback.clone(),
            announce,
            journal: self.journal.clone(),
        });
        let driver = Driver::new(self.me, self.raft.clone(), effects, self.heard.clone());
        let follower = Follower::new(self.me, self.lease.clone(), host, self.journal.clone());
        let following = follower.run(self.raft.state(), alarms, announcements, self.stop.subscribe());
        let control = self.control.as_ref().expect("it goes with the member").handle();
        *lock(&self.follower) = Some(control.spawn(vital("follower", following)));
        let mut tasks = lock(&self.tasks);
        tasks.spawn_on(vital("driver", driver.run(observations, inputs)), control);
        // A survey walks every socket of the host: it must not go before ordinary work.
        tasks.spawn(self.clone().survey(feedback));
        tasks.spawn(farm_traffic::watch_host(alarm));
        let (lease, journal) = (self.lease.clone(), self.journal.clone());
        let elsewhere = self.host.elsewhere.clone();
        tasks.spawn(self.mirror.spreads.clone().run(self.me, self.raft.state(), elsewhere.clone()));
        tasks.spawn(farm_traffic::watch_sockets(self.me, lease, self.raft.state(), elsewhere, journal));
        tasks.spawn(self.clone().keep_dates());
        tasks.spawn(self.clone().note_outages());
        tasks.spawn(notify::run(self.clone()));
        tasks.spawn(self.modules.clone().run(Arc::new(self.context())));
        tasks.spawn(self.clone().close_at_odds());
        tasks.spawn(self.clone().seek_overruled());
        tasks.spawn(self.clone().find_its_place());
        tasks.spawn(self.clone().be_believed());
        tasks.spawn(self.clone().end_maintenance());
        tasks.spawn(self.clone().follow_macs());
        tasks.spawn(self.clone().say_decisions());
        tasks.spawn_on(self.clone().hold_contests(), control);
        tasks.spawn_on(self.clone().probe_others(), control);
        tasks.spawn_on(self.clone().succeed(), control);
        tasks.spawn(self.clone().tell_contests());
        tasks.spawn(self.clone().keep_rehearsed());
        tasks.spawn(self.clone().ask_routers());
        tasks.spawn(self.clone().keep_vigil());
        for link in 0..self.config.links.len() {
            let watcher = farm_traffic::DuplicatesWatcher {
                link,
                vlan: self.config.links[link].vlan,
                host: self.host.clone(),
                state: self.raft.state(),
                duplicates: self.duplicates.clone(),
                journal: self.journal.clone(),
            };
            tasks.spawn(watcher.run(self.me.0));
        }
        tasks.spawn(self.write_events());
    }

    /// What applications need of this member.
    fn context(&self) -> farm_supervisor::Context {
        farm_supervisor::Context {
            cluster: self.cluster.clone(),
            proposer: self.proposer.clone(),
            journal: self.journal.clone(),
            network: Arc::new(assembly::ModuleNetwork { lease: self.lease.clone(), host: self.host.clone() }),
            settings: self.config.supervisor(&self.program),
        }
    }

    /// Reports this node's sockets to the leader.
    async fn survey(self: Arc<Self>, own: mpsc::Sender<Feedback>) {
        let tell = |module, state| {
            let (member, own) = (self.clone(), own.clone());
            async move {
                match member.role().leader {
                    // Full: the next survey repeats it.
                    Some(leader) if leader == member.me => {
                        let _ = own.try_send(Feedback::Drain { node: member.me, module, state });
                    }
                    Some(leader) => member.proposer.peers.drain(leader, member.me, &module, &state).await,
                    None => {}
                }
            }
        };
        let drains = self.mirror.drains.clone();
        let elsewhere = self.host.elsewhere.clone();
        farm_traffic::report_drains(self.me, self.lease.clone(), self.raft.state(), drains, elsewhere, tell)
            .await;
    }

    /// The applied state.
    #[must_use]
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.cluster.snapshot()
    }

    /// The applied state, each time it changes.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.cluster.states()
    }

    /// Notes what happened on this node.
    pub fn note(&self, kind: &str, text: impl Into<String>) {
        self.journal.note(self.me.0, kind, &self.config.name, text, "");
    }

    /// Whether its disk has room for what the cluster can do without.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.proposer.disk.has_room()
    }

    /// Who leads and votes, as this node knows.
    #[must_use]
    pub fn role(&self) -> Role {
        self.cluster.role()
    }

    /// The same, each time it changes.
    #[must_use]
    pub fn roles(&self) -> watch::Receiver<Role> {
        self.cluster.roles()
    }

    /// When `node` was last heard by this node's elector.
    #[must_use]
    pub fn heard(&self, node: NodeId) -> Option<Heard> {
        self.cluster.heard(node)
    }

    /// Whether `node` answers probes: it says itself which nodes it reaches.
    #[must_use]
    pub fn answers_probes(&self, node: NodeId) -> bool {
        lock(&self.heard).get(&node).is_some_and(|o| o.aside.reach.is_some())
    }

    /// Carries out planned restarts of this daemon.
    pub fn follow_restarts(self: &Arc<Self>, program: Program, main: mpsc::Sender<Replace>) {
        let restarts = Restarts { member: self.clone(), program, main, found: self.found };
        lock(&self.tasks).spawn(restarts.run());
    }

    /// How `node` is, from itself; `None` when it does not answer at once.
    pub async fn look(&self, node: NodeId) -> Option<v1::LookResponse> {
        if node == self.me { Some(self.look_here()) } else { self.proposer.peers.look(node).await }
    }

    /// How connections of `module` lie over this node's buckets; none before they were counted.
    #[must_use]
    pub fn spread(&self, module: &ModuleName) -> Option<farm_traffic::Spread> {
        self.mirror.spreads.of(module)
    }

    /// How this node is.
    #[must_use]
    pub fn look_here(&self) -> v1::LookResponse {
        self.mirror.look()
    }

    /// Why `node` cannot serve; `None` when it can, or when this node's elector is not to hear it.
    #[must_use]
    pub fn absence(&self, node: NodeId) -> Option<Absence> {
        self.absence_in(&self.snapshot().state, node)
    }

    /// The same by the state that the caller has.
    #[must_use]
    pub fn absence_in(&self, state: &ClusterState, node: NodeId) -> Option<Absence> {
        self.cluster.absence(state, node)
    }

    /// Hosts that are no members and have a virtual IP too, as this node hears.
    #[must_use]
    pub fn duplicates(&self) -> Vec<(VirtualIp, farm_host::Mac)> {
        self.duplicates.at(tokio::time::Instant::now())
    }

    /// Everything that is not green, as this node sees it.
    #[must_use]
    pub fn conditions(&self) -> Vec<farm_proto::v1::Condition> {
        condition::conditions(self, &self.dated)
    }

    /// Looks now and then, so that a condition is as old as it is, not as old as the first question about it.
    async fn keep_dates(self: Arc<Self>) {
        loop {
            drop(self.conditions());
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Puts `command` into the log, here or through the leader; waits for a leader for a while. Then this node knows the
    /// result too, so the next query to it finds what was answered, unless it has lost contact in the meantime.
    ///
    /// # Errors
    /// [`ProposeError`] when there is none, or the command's fate is unknown.
    pub async fn propose(&self, command: Command) -> Result<Proposed, ProposeError> {
        self.proposer.propose_and_learn(command).await
    }

    /// Founds the cluster: this node alone votes, then the first command.
    ///
    /// # Errors
    /// When the log does not take it.
    pub async fn found(&self, node: &Node, command: Command) -> Result<(), Problem> {
        let failed = |e: &dyn std::fmt::Display| {
            Problem::new(
                "init_failed",
                format!("the cluster could not be created: {e}"),
                "farmctl cluster status",
            )
        };
        self.raft.initialize(Endpoint::of(node)).await.map_err(|e| failed(&e))?;
        let proposed = self.propose(command).await.map_err(|e| failed(&e))?;
        match proposed.refused {
            None => Ok(()),
            Some(refused) => Err(Problem::new("init_failed", refused.fact, refused.cure)),
        }
    }

    /// Tries until the log has it, or the cluster refuses it.
    pub async fn insist(&self, body: Body) {
        let command = Command::any(body);
        loop {
            match self.propose(command.clone()).await {
                Ok(Proposed { refused: None, .. }) => return,
                Ok(Proposed { refused: Some(why), .. }) => {
                    self.journal.note(self.me.0, &why.code, &self.config.name, why.fact, "");
                    return;
                }
                Err(error) => tracing::warn!(%error, "the command was not accepted yet; retrying"),
            }
        }
    }

    /// Returns when the cluster has forgotten this node.
    pub async fn removed(&self) {
        self.cluster.removed().await;
    }

    /// Ends everything: address, filter, lease, Raft.
    pub async fn stop(&self) {
        self.stop.send_replace(true);
        let follower = lock(&self.follower).take();
        if let Some(follower) = follower {
            // It ends after the host is as it was before; a panic there has been reported by it.
            let _ = follower.await;
        }
        self.lease.give(Order::End);
        lock(&self.tasks).abort_all();
        self.raft.shutdown().await;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    // What these mutexes hold is whole at every step; a panic elsewhere does not spoil it.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A daemon that looks alive but no longer decides, or no longer applies, is worse than none: the lease closes what
/// this process served.
async fn vital(what: &'static str, work: impl Future<Output = ()>) {
    if std::panic::AssertUnwindSafe(work).catch_unwind().await.is_err() {
        tracing::error!("the {what} panicked");
        std::process::abort();
    }
}
