//! Members of a group in one process: real stores, real TLS connections over loopback.
#![allow(dead_code, reason = "each test file uses a part")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use farm_auth::tls::Session;
use farm_auth::{Credentials, PrivateKey, Secret, Vault};
use farm_consensus::{
    Applied, Caller, Endpoint, Handle, LogWatch, Options, PeerHandler, ProposeError, Role, Timing,
};
pub use farm_core::apply::LEVEL;
use farm_core::command::{Body, Command};
use farm_core::id::{ClusterId, EntryId, Generation, NodeId};
use farm_core::keyring::{Keyring, Newcomer, Roster, SecretUse, Ticket};
use farm_core::model::{
    HashKey, Membership, ModuleKind, ModuleName, Node, Profile, Role as NodeRole, Weight,
};
use farm_core::state::Snapshot;
use farm_proto::v1;
use farm_store::{LogStore, OpenOptions, Store};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tempfile::TempDir;
use tokio::sync::watch;
use tonic::Status;

pub const CLUSTER: ClusterId = ClusterId([0xfa; 16]);
pub const SECRET: &str = "the secret of this test";
/// Only a hanging test reaches this timeout. It allows for twenty failovers on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// A notification of the log watch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notification {
    Appended(EntryId),
    Truncated(Option<u64>),
    Installed(u64),
}

pub struct Notes(watch::Sender<Vec<Notification>>);

impl Default for Notes {
    fn default() -> Self {
        Self(watch::Sender::new(Vec::new()))
    }
}

impl Notes {
    /// Waits until the notifications so far satisfy `seen`.
    pub async fn until(&self, seen: impl FnMut(&Vec<Notification>) -> bool) -> Vec<Notification> {
        let mut told = self.0.subscribe();
        let found = tokio::time::timeout(PATIENCE, told.wait_for(seen)).await;
        found.expect("told in time").expect("the sender is self").clone()
    }

    /// Subscribes to the notifications.
    pub fn follow(&self) -> watch::Receiver<Vec<Notification>> {
        self.0.subscribe()
    }

    pub fn now(&self) -> Vec<Notification> {
        self.0.borrow().clone()
    }

    fn add(&self, told: Notification) {
        self.0.send_modify(|all| all.push(told));
    }
}

impl LogWatch for Notes {
    fn appended(&self, entry: EntryId, _: &Command) {
        self.add(Notification::Appended(entry));
    }

    fn truncated(&self, after: Option<u64>) {
        self.add(Notification::Truncated(after));
    }

    fn installed(&self, snapshot: &Snapshot) {
        self.add(Notification::Installed(snapshot.last_applied.index));
    }
}

/// Answers `Join` and `Admit`, so that a test can check which callers pass the gate.
struct JoinHandler;

#[tonic::async_trait]
impl PeerHandler for JoinHandler {
    async fn propose(&self, _: Caller, _: v1::ProposeRequest) -> Result<v1::ProposeResponse, Status> {
        Err(Status::unimplemented("propose"))
    }

    async fn admit(&self, from: Session, _: v1::AdmitRequest) -> Result<v1::AdmitResponse, Status> {
        Ok(v1::AdmitResponse { proof: from.peer.to_vec().into(), ..Default::default() })
    }

    async fn find_original(
        &self,
        _: Session,
        _: std::net::IpAddr,
        _: v1::FindOriginalRequest,
    ) -> Result<v1::FindOriginalResponse, Status> {
        Err(Status::unimplemented("find_original"))
    }

    async fn join(&self, _: Caller, _: v1::JoinRequest) -> Result<v1::JoinResponse, Status> {
        Ok(v1::JoinResponse { cluster_name: "welcome".into(), ..Default::default() })
    }

    async fn expiry(&self, _: Caller, _: v1::ExpiryRequest) -> Result<v1::ExpiryResponse, Status> {
        Err(Status::unimplemented("expiry"))
    }

    async fn drain(&self, _: Caller, _: v1::DrainReport) -> Result<v1::DrainAck, Status> {
        Err(Status::unimplemented("drain"))
    }

    async fn look(&self, _: Caller) -> Result<v1::LookResponse, Status> {
        Err(Status::unimplemented("look"))
    }

    async fn control(&self, _: Caller, _: v1::ControlRequest) -> Result<v1::ControlResponse, Status> {
        Err(Status::unimplemented("control"))
    }

    async fn log(&self, _: Caller, _: v1::LogRequest) -> Result<v1::ModuleLogLines, farm_core::Problem> {
        Ok(v1::ModuleLogLines::default())
    }

    async fn drill(&self, _: Caller, _: v1::DrillRequest) -> Result<v1::PeerDrillResponse, Status> {
        Err(Status::unimplemented("drill"))
    }

    async fn pause(&self, _: Caller, _: v1::PauseRequest) -> Result<v1::PauseResponse, Status> {
        Err(Status::unimplemented("pause"))
    }

    async fn piece(&self, _: Caller, _: v1::PieceRequest) -> Result<v1::PieceResponse, Status> {
        Err(Status::unimplemented("piece"))
    }

    async fn tail(&self, _: Caller, _: v1::TailRequest) -> Result<v1::TailResponse, Status> {
        Err(Status::unimplemented("tail"))
    }

    async fn echoes(&self, _: Caller, _: v1::EchoesRequest) -> Result<v1::EchoesResponse, Status> {
        Err(Status::unimplemented("echoes"))
    }

    async fn examine(&self, _: Caller) -> Result<v1::ExamineResponse, Status> {
        Err(Status::unimplemented("examine"))
    }

    async fn connections(
        &self,
        _: Caller,
        _: v1::ConnectionsRequest,
    ) -> Result<v1::ConnectionsResponse, Status> {
        Err(Status::unimplemented("connections"))
    }

    async fn share_connections(
        &self,
        _: Caller,
        _: v1::ConnectionsUpdate,
    ) -> Result<v1::ConnectionsUpdateResponse, Status> {
        Err(Status::unimplemented("share_connections"))
    }

    async fn fetch(&self, _: Caller, _: v1::FetchRequest) -> Result<v1::FetchResponse, Status> {
        Err(Status::unimplemented("fetch"))
    }

    async fn history(&self, _: Caller, _: v1::PeerHistoryRequest) -> Result<v1::PeerHistoryResponse, Status> {
        Err(Status::unimplemented("history"))
    }

    async fn try_service(
        &self,
        _: Caller,
        _: v1::TryServiceRequest,
    ) -> Result<v1::TryServiceResponse, Status> {
        Err(Status::unimplemented("try_service"))
    }

    async fn probe_draft(&self, _: Caller, _: v1::ProbeDraftRequest) -> Result<v1::ProbedServer, Status> {
        Err(Status::unimplemented("probe_draft"))
    }

    async fn preflight(&self, _: Caller, _: v1::PreflightRequest) -> Result<v1::PreflightResponse, Status> {
        Err(Status::unimplemented("preflight"))
    }

    async fn firewall(
        &self,
        _: Caller,
        _: v1::PeerFirewallRequest,
    ) -> Result<v1::PeerFirewallResponse, Status> {
        Err(Status::unimplemented("firewall"))
    }
}

/// A member with its data and its address, running or not.
pub struct Member {
    pub id: NodeId,
    pub address: SocketAddr,
    pub notes: Arc<Notes>,
    /// They outlast a restart, as the files of a daemon do.
    pub credentials: Credentials,
    dir: PathBuf,
    generation: Generation,
    handle: Option<Handle>,
}

impl Member {
    pub fn handle(&self) -> &Handle {
        self.handle.as_ref().expect("this member runs")
    }

    pub fn endpoint(&self) -> Endpoint {
        [self.address].into_iter().collect()
    }

    pub fn runs(&self) -> bool {
        self.handle.is_some()
    }

    pub fn dir(&self) -> &std::path::Path {
        &self.dir
    }

    pub fn open(&self) -> Store {
        open(&self.dir)
    }

    pub async fn start(&mut self) {
        self.notes = Arc::default();
        let listener = TcpListener::bind(self.address).expect("the address is free");
        self.address = listener.local_addr().expect("it is bound");
        let options = Options {
            me: self.id,
            cluster: CLUSTER,
            level: LEVEL,
            credentials: self.credentials.clone(),
            generation: self.generation,
            timing: Some(Timing::of(Profile::Standard)),
            yields: false,
            machine: [0; 32],
            on_thread_start: || {},
            store: Arc::new(self.open()) as Arc<dyn LogStore>,
            watch: self.notes.clone(),
            fatal: Arc::new(|reason| panic!("a member ended: {reason}")),
        };
        let handle = Handle::start(options).await.expect("it starts");
        handle.serve(vec![listener], Arc::new(JoinHandler)).await.expect("it listens");
        self.handle = Some(handle);
    }

    /// Ends at once: nothing is handed over, no other member is told.
    pub async fn stop(&mut self) {
        if let Some(handle) = self.handle.take() {
            handle.shutdown().await;
        }
    }

    /// Waits until this member's view of the group is as wanted.
    pub async fn sees(&self, what: &str, wanted: impl FnMut(&Role) -> bool) -> Role {
        let mut role = self.handle().role();
        let seen = tokio::time::timeout(PATIENCE, role.wait_for(wanted)).await;
        seen.unwrap_or_else(|_| panic!("node {} never saw: {what}", self.id)).expect("it runs").clone()
    }

    /// Waits until `entry` is applied here.
    pub async fn applied(&self, entry: EntryId) -> Arc<Snapshot> {
        let mut state = self.handle().state();
        let there =
            tokio::time::timeout(PATIENCE, state.wait_for(|s| s.last_applied.index >= entry.index)).await;
        there.unwrap_or_else(|_| panic!("node {} never applied {entry:?}", self.id)).expect("it runs").clone()
    }
}

fn open(dir: &std::path::Path) -> Store {
    let mut options = OpenOptions::new(Arc::new(|reason| panic!("a store failed: {reason}")));
    options.allow_volatile = true;
    options.ballast = 0;
    Store::open(dir, &options).expect("the store opens").0
}

/// A group; its data goes away with it.
pub struct Group {
    pub members: BTreeMap<NodeId, Member>,
    dir: TempDir,
}

impl Group {
    /// One member that has founded the cluster.
    pub async fn found() -> Self {
        let keyring = Vault::default().first_keyring(NodeId(1), key(0).public(), SecretUse::JoinOnly);
        Self::found_with(keyring.expect("randomness")).await
    }

    /// The founder of a cluster that only has its shared secret.
    pub async fn found_without_keys() -> Self {
        Self::found_with(Keyring::default()).await
    }

    async fn found_with(keyring: Keyring) -> Self {
        // In memory: a disk that is busy for longer than a leader's lease would have it refuse commands.
        let dir = tempfile::tempdir_in("/dev/shm").expect("a scratch directory");
        let mut group = Self { members: BTreeMap::new(), dir };
        let me = NodeId(1);
        let address = free_address();
        group.begin(me, Roster::default(), address).await;
        let founder = group.at(me);
        founder.handle().initialize(founder.endpoint()).await.expect("initialized");
        founder.sees("itself leading", |r| r.leader == Some(me)).await;
        let body = Body::Found {
            cluster: CLUSTER,
            name: "test".into(),
            hash_key: HashKey([1; 16]),
            profile: Profile::Fast,
            node: node(me.0, "first", address),
            nonce: 42,
            keyring: Box::new(keyring),
        };
        group.do_at(me, body).await;
        group.do_at(me, Body::ModulePut { name: web(), kind: ModuleKind::Farm }).await;
        group
    }

    /// `n` members, all voting.
    pub async fn of(n: usize) -> Self {
        let mut group = Self::found().await;
        while group.members.len() < n {
            group.join().await;
        }
        let all: BTreeSet<NodeId> = group.members.keys().copied().collect();
        let leader = group.at(NodeId(1));
        leader.handle().set_voters(all.clone()).await.expect("all vote");
        for member in group.members.values() {
            member.sees("all voting", |r| r.voters == all && r.leader.is_some()).await;
        }
        group
    }

    /// Admits one more as a learner, under the id that the log gives it, and waits until it has caught up.
    pub async fn join(&mut self) -> NodeId {
        self.join_as(NodeRole::Server).await
    }

    pub async fn join_as(&mut self, role: NodeRole) -> NodeId {
        let leader = self.leader().await;
        let name = format!("node{}", self.members.len());
        let address = free_address();
        let (node, key) = (Node { role, ..node(0, &name, address) }, key(self.members.len()).public());
        let data = self.at(leader).credentials.vault().wrap_for([key]);
        let newcomer = Newcomer { node, key, ticket: Ticket::Invitation, data };
        let applied = self.do_at(leader, Body::NodeAdmit(Box::new(newcomer))).await;
        self.agree(applied.entry).await;
        let id = applied.outcome.result.expect("it may join").node.expect("it has an id");
        self.begin(id, self.at(leader).credentials.roster(), address).await;
        let endpoint = self.at(id).endpoint();
        self.at(leader).handle().add_learner(id, endpoint).await.expect("a learner");
        self.at(leader).sees("the newcomer caught up", |r| r.caught_up.contains(&id)).await;
        id
    }

    async fn begin(&mut self, id: NodeId, roster: Roster, address: SocketAddr) {
        let dir = self.dir.path().join(id.to_string());
        let generation = roster.generation;
        let credentials = Credentials::new(key(self.members.len()), Some(SECRET.as_bytes().into()), roster);
        let mut member =
            Member { id, address, notes: Arc::default(), credentials, dir, generation, handle: None };
        member.start().await;
        self.members.insert(id, member);
    }

    pub fn at(&self, id: NodeId) -> &Member {
        self.members.get(&id).expect("a member")
    }

    pub fn at_mut(&mut self, id: NodeId) -> &mut Member {
        self.members.get_mut(&id).expect("a member")
    }

    pub fn others(&self, id: NodeId) -> Vec<NodeId> {
        self.members.keys().copied().filter(|n| *n != id).collect()
    }

    /// Waits until a running member reports itself as leader. Followers may still name a stopped leader, and a refused
    /// member knows none.
    pub async fn leader(&self) -> NodeId {
        let running = self.members.values().filter(|m| m.runs());
        let leads = running.map(|m| m.sees("itself leading", move |r| r.leader == Some(m.id)));
        let mut leads: FuturesUnordered<_> = leads.collect();
        leads.next().await.expect("somebody runs").leader.expect("just seen")
    }

    /// Applies a command by way of `id`, which leads, and expects it to change the state.
    pub async fn do_at(&self, id: NodeId, body: Body) -> Applied {
        let command = Command { level: LEVEL, base: None, body };
        changed(self.at(id).handle().propose(command).await)
    }

    /// Like [`Group::do_at`], with retries on the current leader, because a leader refuses commands while it lacks a
    /// quorum. The command may be applied twice if the leader changes.
    pub async fn decide(&self, body: Body) -> Applied {
        let decided = async {
            loop {
                let command = Command { level: LEVEL, base: None, body: body.clone() };
                match self.at(self.leader().await).handle().propose(command).await {
                    Err(ProposeError::NotLeader { .. } | ProposeError::Unknown) => {}
                    proposed => break changed(proposed),
                }
            }
        };
        tokio::time::timeout(PATIENCE, decided).await.expect("they go on")
    }

    /// Waits until all running members have applied `entry`, asserts that their states are equal, and returns that
    /// state.
    pub async fn agree(&self, entry: EntryId) -> Arc<Snapshot> {
        let mut said: Vec<Arc<Snapshot>> = Vec::new();
        for member in self.members.values().filter(|m| m.runs()) {
            said.push(member.applied(entry).await);
        }
        assert!(said.iter().all(|s| s.state == said[0].state), "members disagree after {entry:?}");
        said.swap_remove(0)
    }
}

/// The key of the member that joins after `earlier` others.
pub fn key(earlier: usize) -> PrivateKey {
    PrivateKey::from_seed(&[earlier as u8; 32])
}

/// The credentials of a node that calls with `secret`.
pub fn with_secret(secret: &str) -> Credentials {
    Credentials::new(key(99), Some(Secret::from(secret.as_bytes())), Roster::default())
}

fn changed(proposed: Result<Applied, ProposeError>) -> Applied {
    let applied = proposed.expect("applied");
    assert!(applied.outcome.is_applied(), "refused: {:?}", applied.outcome.refusal());
    applied
}

pub fn web() -> ModuleName {
    ModuleName("web".into())
}

/// A command whose effect [`weight_in`] reads.
pub fn weight(weight: u16) -> Body {
    Body::WeightSet { module: web(), node: NodeId(1), weight: Weight(weight) }
}

pub fn weight_in(snapshot: &Snapshot) -> u16 {
    snapshot.state.modules[&web()].weights[&NodeId(1)].0
}

/// A free port on a loopback address that is unique by process id and counter. No other test can take it before the
/// member starts, or while it is stopped.
fn free_address() -> SocketAddr {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    let address = Ipv4Addr::new(127, high, low, NEXT.fetch_add(1, Ordering::Relaxed));
    let listener = TcpListener::bind((address, 0)).expect("a free port");
    listener.local_addr().expect("bound")
}

fn node(id: u64, name: &str, address: SocketAddr) -> Node {
    Node {
        id: NodeId(id),
        name: name.into(),
        role: NodeRole::Server,
        membership: Membership::Member,
        addresses: BTreeMap::from([("lan".to_owned(), address.ip())]),
        links: Vec::new(),
        peer_port: address.port(),
        lease_port: 7601,
        api_port: 7600,
        room: String::new(),
    }
}
