//! The composition root. This file has the life cycle of a node: create or join a cluster, resume, leave. [`start`] builds
//! and stops everything that runs while the node is a member.

mod displaced;
mod engines;
mod rejoin;
mod start;
mod tasks;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use farm_auth::{KeyFiles, Secret, Vault, random};
use farm_consensus::Denied;
use farm_core::access::AccessChange;
use farm_core::apply::LEVEL;
use farm_core::code::EventCode;
use farm_core::command::{Body, Command};
use farm_core::id::{ClusterId, Generation, NodeId};
use farm_core::keyring::{Roster, SecretUse};
use farm_core::model::{HashKey, Link, Node, Profile};
use farm_core::state::ClusterState;
use farm_core::{Fact, Problem, fact};
use farm_dataplane::realtime;
use farm_host::{Netlink, file, links};
use farm_lease::Order;
use farm_mirror::Storage;
use farm_proto::v1;
use farm_store::{OpenOptions, Store};
use farm_telemetry::journal::Journal;
use farm_traffic::LinkConfig;
use farm_wire::Wire;
pub(crate) use tasks::start_threads;
use tokio::sync::{Mutex, mpsc, watch};

use self::start::{Member, MemberId, Setup};
use crate::config::{Config, DEFAULT_PEER_PORT};
use crate::handles::{Handles, Lifecycle};
use crate::health::slow_paths;
use crate::membership::copies::{Displaced, machine_hash};
use crate::membership::join::{Join, JoinCause, bad_answer};
use crate::membership::program::Program;
use crate::membership::rejoin::{Rejoin, former_member};
use crate::membership::restart::Replace;
use crate::membership::{keys, measure};
use crate::operations::console::Console;
use crate::store::{set_aside, store_cure};

/// Raft id of the node that founds a cluster.
const FOUNDER: NodeId = NodeId(1);
/// Interval between retries of a failed disk operation.
const DISK_RETRY: Duration = Duration::from_secs(1);
/// How long a join waits for the log. The leader adds one learner in 20 renewals, which is 5 s in the slowest profile.
const FIRST_STATE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stop waits for a change of membership that is under way.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The running daemon, with or without a cluster.
pub struct Daemon {
    config: Config,
    journal: Journal,
    storage: Arc<dyn Storage>,
    member: watch::Sender<Option<Arc<Member>>>,
    /// How this process was started, and how to replace it with the program that is installed now.
    program: Program,
    replace: mpsc::Sender<Replace>,
    console: Arc<Console>,
    /// The condition of a node that is rejoining a cluster that has continued without it.
    rejoining: watch::Sender<Option<v1::Condition>>,
    /// Held while the node founds, joins, resumes or leaves: one at a time.
    changing: Mutex<()>,
}

impl Daemon {
    /// A daemon without a cluster.
    ///
    /// # Errors
    /// `data_dir` when its directory cannot be made.
    pub fn new(
        config: Config,
        storage: Arc<dyn Storage>,
        program: Program,
        replace: mpsc::Sender<Replace>,
    ) -> Result<Self, Problem> {
        file::create_directories(&config.data_dir, file::TRAVERSABLE_DIRECTORY).map_err(|e| {
            let fact = fact!(
                "data_dir_not_created",
                "cannot create the data directory {path}: {error}",
                path = config.data_dir.display(),
                error = e
            );
            Problem::new("data_dir", fact, format!("mkdir -p {}", config.data_dir.display()))
        })?;
        let journal = Journal::open(&config.data_dir, &config.name);
        let (member, changing) = (watch::channel(None).0, Mutex::new(()));
        let rejoining = watch::Sender::new(None);
        let console = Arc::new(Console::new(config.clone(), journal.clone()));
        Ok(Self { config, journal, storage, member, program, replace, console, rejoining, changing })
    }

    /// The event journal of this node.
    #[must_use]
    pub fn journal(&self) -> Journal {
        self.journal.clone()
    }

    fn member(&self) -> Option<Arc<Member>> {
        self.member.borrow().clone()
    }

    /// The name of this node.
    #[must_use]
    fn name(&self) -> String {
        self.config.name.clone()
    }

    fn set_rejoining(&self, condition: Option<v1::Condition>) {
        self.rejoining.send_replace(condition);
    }

    /// Starts with the membership in the store, if there is one, or continues to rejoin.
    ///
    /// # Errors
    /// A store that cannot be trusted, or a part that cannot start.
    pub async fn resume(self: &Arc<Self>) -> Result<(), Problem> {
        let _guard = self.changing.lock().await;
        let Some((store, member_id)) = self.open_own_store()? else {
            if let Some(rejoin) = Rejoin::load(&self.config.data_dir)? {
                tokio::spawn(self.clone().rejoin(rejoin));
            }
            return Ok(());
        };
        let here = self.describe().await?;
        if let Some(displaced) = Displaced::detect(&store, &here) {
            tokio::spawn(self.clone().resume_displaced(displaced));
            return Ok(());
        }
        self.resume_as(store, member_id, here).await
    }

    async fn resume_as(
        self: &Arc<Self>,
        store: Store,
        member_id: MemberId,
        here: Node,
    ) -> Result<(), Problem> {
        let member = self.start(store, member_id, &here, Generation::default(), None).await?;
        member.announce_return(here);
        Ok(())
    }

    /// Joins the cluster of `peer` under `name`. `former` is the previous id of a node that rejoins automatically,
    /// otherwise 0. Also returns the profile of the cluster.
    async fn join_as(
        self: &Arc<Self>,
        name: &str,
        peer: SocketAddr,
        former: NodeId,
        cause: JoinCause,
    ) -> Result<(v1::JoinClusterResponse, Profile), Problem> {
        let _guard = self.changing.lock().await;
        self.ensure_not_member()?;
        // Check that this node can start before the cluster counts it as a member.
        let store = self.open_unused_store()?;
        let node = Node { name: name.to_owned(), ..self.describe().await? };
        let request =
            v1::JoinRequest { node: Some(node.to_wire()), feature_level: LEVEL.0, former: former.0 };
        let join = Join { peer, request, files: self.key_files(), secret_file: &self.config.secret_file };
        let answer = join.run(cause).await?;
        let malformed = |what: &dyn std::fmt::Display| bad_answer(peer, what);
        let cluster: [u8; 16] = answer
            .cluster
            .as_ref()
            .try_into()
            .map_err(|_| malformed(&fact!("no_cluster_id", "no cluster id")))?;
        let member_id = MemberId { cluster: ClusterId(cluster), node: NodeId(answer.node) };
        let generation =
            answer.generation.map(Generation::from_wire).transpose().map_err(|e| malformed(&e))?;
        let profile = Profile::from_wire(answer.profile).map_err(|e| malformed(&e))?;
        let timing = Some(farm_consensus::Timing::of(profile));
        self.start(store, member_id, &node, generation.unwrap_or_default(), timing).await?;
        let v1::JoinResponse { node, cluster, cluster_name: name, .. } = answer;
        Ok((v1::JoinClusterResponse { node, cluster, name }, profile))
    }

    /// Hands the buckets over and stops.
    pub async fn stop(&self) {
        // The task that holds it may wait for room on a full disk.
        let Ok(_guard) = tokio::time::timeout(STOP_TIMEOUT, self.changing.lock()).await else { return };
        let member = self.member.send_replace(None);
        if let Some(member) = member {
            member.hand_over().await;
            member.stop().await;
        }
    }

    async fn start(
        self: &Arc<Self>,
        store: Store,
        member_id: MemberId,
        here: &Node,
        generation: Generation,
        timing: Option<farm_consensus::Timing>,
    ) -> Result<Arc<Member>, Problem> {
        let (config, journal) = (self.config.clone(), self.journal.of(member_id.node));
        let (program, replace) = (self.program.clone(), self.replace.clone());
        let console = self.console.clone();
        let credentials = keys::load(&config, &store, member_id.cluster, member_id.node)?;
        let setup = Setup {
            config,
            store,
            storage: self.storage.clone(),
            member_id,
            machine: machine_hash(here),
            generation,
            timing,
            credentials,
            journal,
            program,
            replace,
            console,
        };
        let member = Member::start(setup).await?;
        self.member.send_replace(Some(member.clone()));
        // The rejoin is over, whether the node joined automatically or by command.
        self.set_rejoining(None);
        if let Err(problem) = Rejoin::forget(&self.config.data_dir) {
            tracing::warn!("{}", problem.fact);
        }
        tokio::spawn(self.clone().follow_membership(member.clone()));
        Ok(member)
    }

    /// Waits until the membership ends, and sets the store aside. A node that left may join again under a new id. A
    /// node whose membership was ended by others rejoins automatically. Its applications keep running and are adopted
    /// again, except those that must stop without a lease.
    async fn follow_membership(self: Arc<Self>, member: Arc<Member>) {
        tokio::select! {
            () = member.handles.cluster.removed() => {
                // A node that was removed while it was cut off may have continued alone.
                member.handles.lease.give(Order::End);
                // Wait for the applications, because nothing stops them once the member is gone.
                member.handles.modules.wait_stopped().await;
                self.end_membership(member, None).await;
            }
            why = member.handles.cluster.overruled() => {
                member.handles.modules.wait_stopped_without_lease(&member.handles.cluster).await;
                if matches!(why, Denied::Copied { .. }) {
                    // The volumes are in the same directory as the store.
                    let distrust = || farm_supervisor::distrust_volumes(&self.config.data_dir);
                    self.retry_until_done(|| distrust().map_err(|problem| problem.observed())).await;
                }
                let reporter = member.raft.gate().told_by().map(|ip| SocketAddr::new(ip, self.config.ports.peer));
                let rejoin = Rejoin::of(&member.handles.cluster, &why, reporter);
                if self.end_membership(member, Some(&rejoin)).await {
                    self.rejoin(rejoin).await;
                }
            }
        }
    }

    /// Stops `member` and sets its log aside. Returns `false` if it is no longer the current member.
    async fn end_membership(&self, member: Arc<Member>, rejoin: Option<&Rejoin>) -> bool {
        let _guard = self.changing.lock().await;
        let is_current = self.member.borrow().as_ref().is_some_and(|m| Arc::ptr_eq(m, &member));
        if !is_current {
            return false;
        }
        // Save this first, so that the rejoin continues if the daemon restarts.
        if let Some(rejoin) = rejoin {
            self.retry_until_done(|| {
                rejoin.save(&self.config.data_dir).map_err(|problem| problem.observed())
            })
            .await;
        }
        self.set_rejoining(rejoin.map(|rejoin| {
            rejoin.condition(&self.name(), &fact!("membership_ending", "its old membership is being ended"))
        }));
        self.member.send_replace(None);
        member.stop().await;
        drop(member);
        let (kind, why) = match rejoin {
            Some(rejoin) => (EventCode::Rejoining, rejoin.why()),
            None => (EventCode::Left, fact!("left_cluster", "this node left the cluster")),
        };
        let aside = self.set_log_aside().await;
        if rejoin.is_none() {
            self.retry_until_done(|| self.key_files().forget().map_err(|problem| problem.observed())).await;
        }
        let text = fact!("log_kept", "{why}; its log is kept in {path}", why, path = aside.display());
        self.journal.note(kind, text);
        true
    }

    /// Returns the new path of the log.
    async fn set_log_aside(&self) -> PathBuf {
        let failed = |error: &dyn std::fmt::Display| {
            fact!(
                "log_not_set_aside",
                "the log of the previous membership cannot be set aside: {error}",
                error
            )
        };
        self.retry_until_done(|| farm_store::quarantine(&self.store_dir()).map_err(|e| failed(&e))).await
    }

    /// Retries `step` until it succeeds, and reports the first failure. A full disk may get free space again, and
    /// nothing else would resume the work then.
    async fn retry_until_done<T>(&self, mut step: impl FnMut() -> Result<T, Fact>) -> T {
        let mut told = false;
        loop {
            match step() {
                Ok(done) => return done,
                Err(fact) => {
                    if !std::mem::replace(&mut told, true) {
                        self.journal.note(EventCode::DataDir, fact);
                    }
                    tokio::time::sleep(DISK_RETRY).await;
                }
            }
        }
    }

    fn ensure_not_member(&self) -> Result<(), Problem> {
        let Some(member) = self.member() else { return Ok(()) };
        let snapshot = member.handles.cluster.snapshot();
        let fact = fact!(
            "already_member",
            "{name} is already a member of cluster {cluster}",
            name = self.config.name,
            cluster = snapshot.state.name
        );
        if snapshot.state.nodes.len() > 1 {
            return Err(Problem::new("already_member", fact, "farmctl node leave"));
        }
        let fact = fact!(
            "already_only_member",
            "{fact}, as its only node; to give up the cluster, stop farmd, set its log aside and start farmd again",
            fact
        );
        Err(Problem::new("already_member", fact, set_aside(&self.store_dir())))
    }

    fn key_files(&self) -> KeyFiles {
        KeyFiles::new(&self.config.data_dir)
    }

    fn store_dir(&self) -> PathBuf {
        self.config.store_dir()
    }

    /// The store and its owner, if it has one.
    fn open_own_store(&self) -> Result<Option<(Store, MemberId)>, Problem> {
        if !self.store_dir().exists() {
            return Ok(None);
        }
        let store = self.open_store()?;
        Ok(farm_consensus::owner(&store).map(|(node, cluster)| (store, MemberId { cluster, node })))
    }

    fn open_unused_store(&self) -> Result<Store, Problem> {
        let store = self.open_store()?;
        if farm_consensus::owner(&store).is_some() {
            let fact = fact!(
                "old_log",
                "{path} has the log of a previous membership",
                path = self.store_dir().display()
            );
            return Err(Problem::new("old_log", fact, set_aside(&self.store_dir())));
        }
        Ok(store)
    }

    fn open_store(&self) -> Result<Store, Problem> {
        let fatal: farm_store::FatalHook = Arc::new(|error| {
            // A store that failed once is not trusted again. After the abort the lease expires, and the node stops
            // accepting clients.
            tracing::error!(%error, "the store failed");
            std::process::abort();
        });
        let writer_started = Arc::new(realtime::prefer);
        let options = OpenOptions { writer_started, ..OpenOptions::new(fatal) };
        let opened = Store::open(&self.store_dir(), &options);
        opened
            .map(|(store, _)| store)
            .map_err(|e| Problem::new(e.code(), Fact::foreign(&e), store_cure(&e, &self.store_dir())))
    }

    async fn choose_profile(&self, asked: i32) -> Result<(Profile, Vec<String>), Problem> {
        if asked != v1::Profile::Unspecified as i32 {
            let profile = Profile::from_wire(asked);
            return profile.map(|p| (p, vec!["it was requested".into()])).map_err(|e| {
                Problem::new("bad_request", Fact::foreign(e), "farmctl cluster init --profile fast")
            });
        }
        let dir = self.config.data_dir.clone();
        let measured = tokio::task::spawn_blocking(move || measure::measure(&dir)).await;
        match measured {
            Ok(Ok(measured)) => Ok(measured.propose()),
            Ok(Err(e)) => Err(Problem::new(
                "data_dir",
                fact!("disk_not_measured", "cannot measure the disk: {error}", error = e),
                format!("df {}", self.config.data_dir.display()),
            )),
            Err(e) => Err(Problem::new(
                "measure_failed",
                Fact::foreign(e),
                "farmctl cluster init --profile standard",
            )),
        }
    }

    /// This node as the cluster will know it.
    async fn describe(&self) -> Result<Node, Problem> {
        Ok(self.config.described(self.links().await?))
    }

    async fn links(&self) -> Result<Vec<Link>, Problem> {
        let unknown = |name: &str, e: &dyn std::fmt::Display| {
            let fact =
                fact!("service_interface_failed", "service interface {name}: {error}", name, error = e);
            Problem::new("unknown_interface", fact, "ip -brief link")
        };
        let netlink = Netlink::open().map_err(|e| unknown("", &e))?;
        let mut found = Vec::new();
        for LinkConfig { device, vlan, .. } in &self.config.links {
            let link = links::by_name(&netlink, device).await.map_err(|e| unknown(device, &e))?;
            let addresses = link.addresses.iter().map(|a| (a.addr(), a.prefix_len())).collect();
            found.push(Link { name: link.name, mac: link.mac, addresses, vlan: *vlan });
        }
        Ok(found)
    }
}

#[tonic::async_trait]
impl Lifecycle for Daemon {
    async fn found(self: Arc<Self>, request: v1::InitRequest) -> Result<v1::InitResponse, Problem> {
        let _guard = self.changing.lock().await;
        self.ensure_not_member()?;
        let (profile, reasons) = self.choose_profile(request.profile).await?;
        let node = Node { id: FOUNDER, ..self.describe().await? };
        let cluster = ClusterId(random()?);
        let name = if request.name.is_empty() { "farm".to_string() } else { request.name };
        let (hash_key, nonce) = (HashKey(random()?), u64::from_le_bytes(random()?));
        let (files, secret) = (self.key_files(), SecretUse::JoinOnly);
        let key = files.next_key()?.public();
        let keyring = Box::new(Vault::default().first_keyring(FOUNDER, key, secret)?);
        let body = Body::Found { cluster, name, hash_key, profile, node: node.clone(), nonce, keyring };
        // A new cluster starts at the highest feature level of this version.
        let command = Command { level: LEVEL, ..Command::any(body) };
        ClusterState::default().dry_run(&command)?;
        Secret::load_or_create(&self.config.secret_file)?;
        let store = self.open_unused_store()?;
        files.use_next_key()?;
        files.save(&Roster {
            cluster,
            secret,
            members: [(FOUNDER, (key, node.role))].into(),
            ..Roster::default()
        })?;
        let member_id = MemberId { cluster, node: FOUNDER };
        let timing = Some(farm_consensus::Timing::of(profile));
        let member = self.start(store, member_id, &node, Generation::default(), timing).await?;
        let for_scripts =
            (!request.stay_closed).then(|| Command::any(Body::Access(AccessChange::OpenAtSecretJoin)));
        member.found(&node, [command].into_iter().chain(for_scripts)).await?;
        let cluster = cluster.0.to_vec().into();
        Ok(v1::InitResponse { cluster, node: FOUNDER.0, profile: profile.to_wire(), reasons })
    }

    async fn join(
        self: Arc<Self>,
        request: v1::JoinClusterRequest,
    ) -> Result<v1::JoinClusterResponse, Problem> {
        let cause = if request.token.is_empty() {
            JoinCause::Command
        } else {
            JoinCause::Invited(request.token.parse()?)
        };
        let peer = parse_peer(&request.peer)?;
        let (joined, profile) = self.join_as(&self.config.name, peer, NodeId(0), cause).await?;
        if let Some(member) = self.member() {
            // A script uses this node next. Until it has the log, it refuses readers and takes the cluster for not founded.
            let mut states = member.handles.cluster.states();
            let known = states.wait_for(|s| s.state.access_on(NodeId(joined.node)).is_some());
            if tokio::time::timeout(FIRST_STATE_TIMEOUT, known).await.is_err() {
                tracing::warn!("this node has joined, but has not received the log yet");
                slow_paths::check_join(peer, profile).await?;
            }
        }
        Ok(joined)
    }

    fn console(&self) -> Arc<Console> {
        self.console.clone()
    }

    fn config(&self) -> &Config {
        &self.config
    }

    fn why_outside(&self) -> Option<v1::Condition> {
        let was_member = || {
            self.key_files().roster().is_ok_and(|roster| roster.is_some())
                || farm_store::has_quarantined(&self.store_dir())
        };
        // The lock is held while a member starts or stops.
        let is_former = || self.changing.try_lock().is_ok() && was_member();
        self.rejoining.borrow().clone().or_else(|| is_former().then(|| former_member(&self.config.name)))
    }

    fn handles(&self) -> Option<Arc<Handles>> {
        self.member().map(|member| member.handles.clone())
    }
}

fn parse_peer(text: &str) -> Result<SocketAddr, Problem> {
    let with_port = text.parse::<SocketAddr>();
    let alone = || text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, DEFAULT_PEER_PORT));
    with_port.or_else(|_| alone()).map_err(|_| {
        let fact = fact!("bad_peer", "{text} is not an address of a member (IP or IP:PORT)", text);
        Problem::new("bad_peer", fact, "farmctl node join 192.0.2.11:7601")
    })
}

#[cfg(test)]
mod tests;
