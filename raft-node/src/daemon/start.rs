//! Builds the parts of a member, connects them, and starts their tasks. No other file knows all of them.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use farm_auth::{Credentials, KeyFiles, Secret};
use farm_consensus::{Cluster, Endpoint, Handle, MachineHash, PeerHandler, Peers, Proposer, fetch_outboxes};
use farm_core::command::Command;
use farm_core::id::{ClusterId, Generation, NodeId};
use farm_core::model::{Node, Role};
use farm_core::{Problem, fact};
use farm_lease::{LastRenewals, Observation, Order};
use farm_mirror::Storage;
use farm_store::Store;
use farm_supervisor::{Modules, mirrors_handed_over};
use farm_telemetry::journal::Journal;
use farm_traffic::{DuplicatesWatcher, FilterHost, Follower, HostView, report_drains, watch_sockets};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};

use super::engines::{ModuleNetwork, bind_peers, new_host, random_incarnation, start_lease, start_raft};
use super::tasks::{Tasks, abort_on_panic};
use crate::api::look::SelfReport;
use crate::api::peer::PeerApi;
use crate::config::Config;
use crate::failover::clients::ClientCheck;
use crate::failover::driver::{Driver, INPUTS_MAX};
use crate::failover::effects::{EffectContext, Effects, Feedback};
use crate::failover::election::campaign_on_leader_loss;
use crate::failover::fencing::Fencing;
use crate::failover::prober::{ProbeResults, ProberContext};
use crate::failover::resets::{Lists, Resets, list_connections, share_connections};
use crate::failover::routed::{RoutedContext, announce_routes, check_paths};
use crate::handles::Handles;
use crate::health::{
    ConditionSource, Health, Outages, TrafficHistory, record_log_events, record_observations,
};
use crate::membership::admission::Admission;
use crate::membership::keys::{self, SavedRoster};
use crate::membership::presence::HAND_OVER_MAX;
use crate::membership::program::Program;
use crate::membership::restart::{Replace, Restarts};
use crate::membership::{Generations, Presence};
use crate::metrics;
use crate::operations::backup::DailyBackups;
use crate::operations::certificates::maintain_authority;
use crate::operations::collect::Collector;
use crate::operations::console::Console;
use crate::operations::doctor::Doctor;
use crate::operations::drill::{self, Drills};
use crate::operations::notify::{Notified, Notifier};
use crate::operations::rolling::RollingRestarts;
use crate::tiebreak::{Routers, TieBreakStatus, TieBreaker};

/// Capacity of the alarm queue. It is small because one alarm has the same effect as many.
const ALARMS_MAX: usize = 4;

/// The identity of this node in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberId {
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
    /// Holds the volumes of mirrors.
    pub storage: Arc<dyn Storage>,
    /// The identity of this node.
    pub member_id: MemberId,
    /// This machine.
    pub machine: MachineHash,
    /// Generation that the cluster named when this node joined.
    pub generation: Generation,
    /// Election timing to use until the log provides the profile.
    pub timing: Option<farm_consensus::Timing>,
    /// The keys of this node.
    pub credentials: Credentials,
    /// The journal.
    pub journal: Journal,
    /// This daemon's program.
    pub program: Program,
    /// Asks the main task to replace this process with the program.
    pub replace: mpsc::Sender<Replace>,
    /// The settings of the console.
    pub console: Arc<Console>,
}

/// Owns everything that runs while this node belongs to a cluster.
pub(super) struct Member {
    pub(super) handles: Arc<Handles>,
    pub(super) raft: Handle,
    /// The last renewal of each node. Only the driver writes it.
    heard: LastRenewals,
    tasks: Tasks,
    /// Stops the follower. Its task holds a receiver until the host is cleaned up.
    stop: watch::Sender<bool>,
    announcing_return: OnceLock<AbortHandle>,
}

impl Member {
    /// Starts everything. The node renews, grants and serves as soon as the agreed state says so.
    pub(super) async fn start(setup: Setup) -> Result<Arc<Self>, Problem> {
        let tasks = Tasks::new()?;
        let mut host = new_host(&setup, &tasks)?;
        // Before the node takes part, because loading the filter takes up to a second.
        host.self_test().await;
        let listeners = bind_peers(&setup.config)?;
        let disk = setup.store.gauge();
        setup.journal.write_only_while(move || disk.has_room());
        let run = random_incarnation()?;
        let (lease, observations) = start_lease(&setup, run)?;
        let (on_append, appended) = watch::channel(0);
        let fencing = Arc::new(Fencing::new(lease, on_append));
        let raft = start_raft(&setup, fencing.clone()).await?;
        let last_at_start = *appended.borrow();
        let heard = LastRenewals::default();
        let h = Arc::new(handles(&setup, &raft, &fencing, host.view(), heard.clone()));

        let (feedback, inputs) = mpsc::channel(INPUTS_MAX);
        let (drills, drill_calls) = mpsc::channel(drill::CALLS_MAX);
        let (probes, lists) = (Arc::<ProbeResults>::default(), Lists::default());
        let roster = SavedRoster::new(h.credentials.clone());
        let report = SelfReport {
            run,
            lease: h.lease.clone(),
            host: h.host.clone(),
            modules: h.modules.clone(),
            tie_break: h.tie_break.clone(),
            told: h.notifier.told.clone(),
            probes: probes.clone(),
            disk: setup.store.gauge(),
            cluster: h.cluster.clone(),
            credentials: h.credentials.clone(),
            roster: roster.clone(),
            traffic: h.traffic.clone(),
            console: setup.console.clone(),
        };
        let peer_api: Arc<dyn PeerHandler> = Arc::new(PeerApi {
            peers: h.peers.clone(),
            proposer: h.proposer.clone(),
            raft: raft.clone(),
            report,
            driver: feedback.clone(),
            drills,
            collector: collector(&setup, &h, heard.clone()),
            appended,
            admission: h.admission.clone(),
            lists: lists.clone(),
        });
        h.peers.answer_with(&peer_api);
        raft.serve(listeners, peer_api).await.map_err(|e| {
            let fact = fact!("peers_not_served", "cannot answer peers: {error}", error = e);
            Problem::new("bind_failed", fact, "farmctl cluster status")
        })?;

        let stop = watch::Sender::new(false);
        let member = Self { handles: h, raft, heard, tasks, stop, announcing_return: OnceLock::new() };
        let (announce, announcements) = mpsc::channel(1);
        member.start_keys(&setup, roster);
        member.start_health();
        member.start_traffic(&setup.config, host, announcements);
        member.start_failover(observations, (feedback, inputs), announce);
        if setup.config.role == Role::Server {
            member.start_host_tasks();
            member.start_prober(probes.clone());
            member.start_resets(lists, probes);
        }
        member.start_tie_break();
        member.start_membership(&setup, last_at_start);
        member.start_supervisor(&setup);
        member.start_operations(&setup, drill_calls);
        Ok(Arc::new(member))
    }

    fn start_keys(&self, setup: &Setup, roster: SavedRoster) {
        let h = &self.handles;
        self.tasks.spawn_urgent(keys::update_lease_keys(h.credentials.clone(), h.lease.clone()));
        self.tasks.spawn(roster.run(KeyFiles::new(&setup.config.data_dir), h.journal.clone()));
        self.tasks.spawn(self.raft.clone().refresh_roster());
        self.tasks.spawn(keys::rotate_data_key(h.cluster.clone(), h.proposer.clone()));
        self.tasks.spawn(keys::drop_clear_entries(self.raft.clone()));
        self.tasks.spawn(maintain_authority(setup.console.watch(), h.cluster.clone(), h.proposer.clone()));
    }

    fn start_health(&self) {
        let h = &self.handles;
        let outages = Outages {
            name: h.name.clone(),
            cluster: h.cluster.clone(),
            journal: h.journal.clone(),
            lease: h.lease.clone(),
            host: h.host.clone(),
        };
        self.tasks.spawn(record_log_events(&self.raft, h.journal.clone()));
        self.tasks.spawn(h.health.clone().track_conditions());
        self.tasks.spawn(outages.run());
        self.tasks.spawn(record_observations(h.health.clone(), h.journal.clone()));
    }

    fn start_traffic(&self, config: &Config, filter: FilterHost, announcements: mpsc::Receiver<()>) {
        let Handles { cluster, peers, journal, lease, host, .. } = &*self.handles;
        let (me, socketless) = (cluster.me(), || host.socketless.clone());
        let (alarm, alarms) = mpsc::channel(ALARMS_MAX);
        let follower = Follower::new(me, lease.clone(), filter, journal.clone());
        let following = follower.run(cluster.states(), alarms, announcements, self.stop.subscribe());
        let running = self.stop.subscribe();
        self.tasks.spawn_urgent(async move {
            abort_on_panic("follower", following).await;
            drop(running);
        });
        self.tasks.spawn(farm_traffic::watch_host(alarm));

        // These list every socket of the host, so they must not have a high priority.
        let peers = peers.clone();
        let report = move |module, state| {
            let peers = peers.clone();
            async move { peers.drain(&module, &state).await }
        };
        let drains = host.drains.clone();
        self.tasks.spawn(report_drains(me, lease.clone(), cluster.states(), drains, socketless(), report));
        self.tasks.spawn(host.spreads.clone().run(me, cluster.states(), socketless()));
        self.tasks.spawn(watch_sockets(me, lease.clone(), cluster.states(), socketless(), journal.clone()));

        for (link, vlan) in config.links.iter().map(|link| link.vlan).enumerate() {
            let (host, state, journal) = (host.clone(), cluster.states(), journal.clone());
            self.tasks.spawn(DuplicatesWatcher { link, vlan, host, state, journal }.run());
        }
    }

    fn start_failover(
        &self,
        observations: mpsc::Receiver<Observation>,
        (feedback, inputs): (mpsc::Sender<Feedback>, mpsc::Receiver<Feedback>),
        announce: mpsc::Sender<()>,
    ) {
        let (h, me) = (&self.handles, self.raft.me());
        let effects = Effects::new(EffectContext {
            me,
            raft: self.raft.clone(),
            lease: h.lease.clone(),
            peers: h.peers.clone(),
            journal: h.journal.clone(),
            feedback,
            announce,
        });
        let driver = Driver::new(me, self.raft.clone(), effects, self.heard.clone());
        self.tasks.spawn_urgent(abort_on_panic("driver", driver.run(observations, inputs)));
        self.tasks.spawn_urgent(campaign_on_leader_loss(h.cluster.clone(), self.raft.clone()));
        self.tasks.spawn(fetch_outboxes(h.cluster.clone(), h.peers.clone()));
    }

    fn start_prober(&self, results: Arc<ProbeResults>) {
        self.start_routed(results.clone());
        let h = &self.handles;
        let (alarm, alarms) = mpsc::channel(ALARMS_MAX);
        let check = ClientCheck {
            cluster: h.cluster.clone(),
            peers: h.peers.clone(),
            host: h.host.clone(),
            lease: h.lease.clone(),
            modules: h.modules.clone(),
            results: results.clone(),
        };
        self.tasks.spawn(farm_traffic::watch_host(alarm));
        self.tasks.spawn(check.run(alarms));
        self.tasks.spawn(h.traffic.clone().record(h.cluster.clone(), h.host.clone(), h.modules.clone()));
        self.tasks.spawn(h.traffic.clone().copy(h.cluster.clone(), h.peers.clone()));
        let prober = ProberContext {
            cluster: h.cluster.clone(),
            lease: h.lease.clone(),
            host: h.host.clone(),
            heard: self.heard.clone(),
            results,
        };
        self.tasks.spawn_urgent(prober.run());
    }

    fn start_resets(&self, lists: Lists, probes: Arc<ProbeResults>) {
        let Handles { cluster, peers, journal, lease, host, .. } = &*self.handles;
        let (list, own) = watch::channel(Arc::default());
        self.tasks.spawn(list_connections(cluster.clone(), host.clone(), journal.clone(), list));
        self.tasks.spawn(share_connections(cluster.clone(), peers.clone(), own.clone()));
        let (cluster, lease, journal) = (cluster.clone(), lease.clone(), journal.clone());
        let socketless = host.socketless.clone();
        self.tasks.spawn(Resets { cluster, lease, journal, own, socketless, lists, probes }.run());
    }

    fn start_routed(&self, results: Arc<ProbeResults>) {
        let h = &self.handles;
        let context = RoutedContext {
            cluster: h.cluster.clone(),
            peers: h.peers.clone(),
            lease: h.lease.clone(),
            host: h.host.clone(),
            modules: h.modules.clone(),
            heard: self.heard.clone(),
            results,
        };
        self.tasks.spawn_urgent(announce_routes(context.clone()));
        self.tasks.spawn(check_paths(context));
    }

    /// Starts what applications expect of a virtual IP beyond the filter.
    fn start_host_tasks(&self) {
        let Handles { cluster, journal, host, .. } = &*self.handles;
        let task = farm_traffic::HostTask {
            me: cluster.me(),
            states: cluster.states(),
            view: host.clone(),
            journal: journal.clone(),
            stop: self.stop.subscribe(),
        };
        let (alarm, alarms) = mpsc::channel(ALARMS_MAX);
        self.tasks.spawn(farm_traffic::watch_host(alarm));
        self.tasks.spawn(farm_traffic::follow_udp_services(task.clone(), alarms));
        let (alarm, alarms) = mpsc::channel(ALARMS_MAX);
        self.tasks.spawn(farm_traffic::watch_host(alarm));
        self.tasks.spawn(farm_traffic::follow_hop(task.clone(), alarms));
        self.tasks.spawn(farm_traffic::follow_local_clients(task));
    }

    fn start_tie_break(&self) {
        let tie_break = || self.handles.tie_break.clone();
        self.tasks.spawn_urgent(tie_break().decide());
        self.tasks.spawn(tie_break().record_results());
        self.tasks.spawn(tie_break().run_self_tests());
        self.tasks.spawn(tie_break().ping_routers());
        self.tasks.spawn(tie_break().watch_start_alone());
    }

    fn start_membership(&self, setup: &Setup, last_at_start: u64) {
        let h = &self.handles;
        let generations = Generations {
            cluster: h.cluster.clone(),
            peers: h.peers.clone(),
            journal: h.journal.clone(),
            raft: self.raft.clone(),
            lease: h.lease.clone(),
            tie_break: h.tie_break.clone(),
        };
        self.tasks.spawn(generations.clone().end_lease_on_conflict());
        self.tasks.spawn(generations.clone().poll_overruled());
        self.tasks.spawn(generations.clone().renew_once_leader_known());
        self.tasks.spawn(generations.clone().grant_once_verified());
        self.tasks.spawn(generations.propose_takeovers());
        self.tasks.spawn(self.presence().end_maintenance());
        self.tasks.spawn(self.presence().follow_macs());
        let (program, main) = (setup.program.clone(), setup.replace.clone());
        self.tasks.spawn(Restarts { presence: self.presence(), program, main, last_at_start }.run());
    }

    fn start_supervisor(&self, setup: &Setup) {
        let h = &self.handles;
        let context = farm_supervisor::Context {
            cluster: h.cluster.clone(),
            proposer: h.proposer.clone(),
            journal: h.journal.clone(),
            network: Arc::new(ModuleNetwork { lease: h.lease.clone(), host: h.host.clone() }),
            settings: setup.config.supervisor(setup.program.path()),
        };
        self.tasks.spawn(h.modules.clone().run(Arc::new(context)));
    }

    fn start_operations(&self, setup: &Setup, calls: mpsc::Receiver<drill::Call>) {
        let h = &self.handles;
        let drills =
            Drills { cluster: h.cluster.clone(), peers: h.peers.clone(), health: h.health.clone(), calls };
        let backups = DailyBackups::of(&setup.config);
        self.tasks.spawn(drills.run());
        self.tasks.spawn(backups.run(h.cluster.clone(), setup.store.gauge(), h.journal.clone()));
        self.tasks.spawn(h.notifier.clone().run());
        let (cluster, proposer, modules) = (h.cluster.clone(), h.proposer.clone(), h.modules.clone());
        self.tasks.spawn(RollingRestarts { cluster, peers: h.peers.clone(), proposer, modules }.run());
    }

    fn presence(&self) -> Presence {
        let h = &self.handles;
        Presence {
            cluster: h.cluster.clone(),
            proposer: h.proposer.clone(),
            journal: h.journal.clone(),
            lease: h.lease.clone(),
            host: h.host.clone(),
        }
    }

    /// Creates the cluster: makes this node the only voter, then commits the first commands.
    ///
    /// # Errors
    /// `init_failed` if a command is refused or cannot be committed.
    pub(super) async fn found(
        &self,
        node: &Node,
        commands: impl Iterator<Item = Command>,
    ) -> Result<(), Problem> {
        let failed = |e: &dyn std::fmt::Display| {
            Problem::new(
                "init_failed",
                fact!("init_failed", "the cluster could not be created: {error}", error = e),
                "farmctl cluster status",
            )
        };
        self.raft.initialize(Endpoint::of(node)).await.map_err(|e| failed(&e))?;
        for command in commands {
            let proposed = self.handles.proposer.propose_and_learn(command).await.map_err(|e| failed(&e))?;
            if let Some(refused) = proposed.refused {
                return Err(Problem::new("init_failed", refused.observed(), refused.cure));
            }
        }
        Ok(())
    }

    /// After a restart: tells the cluster that `node` is back.
    pub(super) fn announce_return(&self, node: Node) {
        self.announcing_return.get_or_init(|| self.tasks.spawn(self.presence().announce_return(node)));
    }

    /// Before a planned stop: moves the clients and the leadership to other nodes.
    pub(super) async fn hand_over(&self) {
        if let Some(task) = self.announcing_return.get() {
            task.abort();
        }
        let deadline = Instant::now() + HAND_OVER_MAX;
        self.presence().hand_over().await;
        if timeout_at(deadline, mirrors_handed_over(&self.handles.cluster)).await.is_err() {
            tracing::warn!(
                "stopping, although this server is still the primary of a mirror, or the active server of a standby module"
            );
        }
        // The service manager would kill a stop that takes longer.
        let _ = timeout_at(deadline, self.handles.host.routing.withdraw()).await;
    }

    /// Removes the virtual IPs and the filter, then stops the lease, the tasks and Raft.
    pub(super) async fn stop(&self) {
        self.handles.host.routing.stop_announcing();
        self.stop.send_replace(true);
        self.stop.closed().await;
        self.handles.lease.give(Order::End);
        self.tasks.abort_all();
        self.raft.shutdown().await;
    }
}

/// Builds the handles from the bottom up. It starts no task.
fn handles(
    setup: &Setup,
    raft: &Handle,
    fencing: &Fencing,
    host: Arc<HostView>,
    heard: LastRenewals,
) -> Handles {
    let (name, journal, lease) = (setup.config.name.clone(), setup.journal.clone(), fencing.lease.clone());
    let heard = move |id| heard.lock().unwrap_or_else(PoisonError::into_inner).get(&id).map(|o| o.heard);
    let cluster = Cluster::new(raft, Arc::new(heard), farm_lease::now);
    let peers = Peers::new(raft.gate().clone(), cluster.clone());
    let proposer = Proposer::new(raft.clone(), peers.clone(), setup.store.gauge(), journal.clone());
    let tie_break = Arc::new(TieBreaker {
        cluster: cluster.clone(),
        proposer: proposer.clone(),
        peers: peers.clone(),
        journal: journal.clone(),
        raft: raft.clone(),
        lease: lease.clone(),
        last_held: setup.config.socket.with_file_name("lock-held"),
        status: TieBreakStatus::default(),
        routers: Routers::default(),
    });
    let told = Arc::<Notified>::default();
    let health = Arc::new(Health {
        name: name.clone(),
        cluster: cluster.clone(),
        peers: peers.clone(),
        lease: lease.clone(),
        host: host.clone(),
        tie_break: tie_break.clone(),
        sources: condition_sources(setup, told.clone()),
        configured_open: setup.config.https.open,
        history: Mutex::default(),
        earlier_owners: Mutex::default(),
        incident: Mutex::default(),
        incidents: Default::default(),
    });
    let notifier = Arc::new(Notifier {
        name: name.clone(),
        cluster: cluster.clone(),
        peers: peers.clone(),
        journal: journal.clone(),
        health: health.clone(),
        config: setup.config.notify.clone(),
        told,
    });
    Handles {
        admission: Arc::new(admission(setup, raft, &cluster, &proposer)),
        credentials: setup.credentials.clone(),
        name,
        cluster,
        proposer,
        peers,
        journal,
        lease,
        host,
        modules: Arc::new(Modules::new(setup.storage.clone(), &setup.config.data_dir)),
        tie_break,
        health,
        traffic: Arc::new(TrafficHistory::new(&setup.config.data_dir, setup.store.gauge())),
        notifier,
        flushes: fencing.flushes.clone(),
        store_dir: setup.config.store_dir(),
    }
}

fn admission(setup: &Setup, raft: &Handle, cluster: &Cluster, proposer: &Proposer) -> Admission {
    Admission {
        cluster: cluster.clone(),
        proposer: proposer.clone(),
        journal: setup.journal.clone(),
        raft: raft.clone(),
        secret: Secret::load(&setup.config.secret_file).ok(),
        since: farm_lease::now(),
        invitations: Mutex::default(),
    }
}

fn condition_sources(setup: &Setup, told: Arc<Notified>) -> Vec<ConditionSource> {
    let (name, console) = (setup.config.name.clone(), setup.console.clone());
    vec![Box::new(move || told.conditions(&name)), Box::new(move || metrics::conditions(&console.listening))]
}

fn collector(setup: &Setup, h: &Handles, heard: LastRenewals) -> Collector {
    let (me, config) = (h.cluster.me(), setup.config.clone());
    let doctor =
        Doctor::new(me, config.clone(), h.credentials.clone(), h.cluster.states(), h.host.clone(), heard);
    Collector {
        config,
        journal: h.journal.clone(),
        cluster: h.cluster.clone(),
        peers: h.peers.clone(),
        host: h.host.clone(),
        doctor: Arc::new(doctor),
    }
}
