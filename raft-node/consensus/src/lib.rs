//! The replicated log and the group that keeps it. The only crate that names openraft.
//!
//! ```text
//! propose ─▶ openraft ─▶ store::Log ─▶ farm-store      (durable, then LogWatch, then counted)
//!               │  ▲
//!               │  └──── server ◀─ gate ◀─ listener    (keys; cluster and generation on every message)
//!               └▶ network ─▶ link ─▶ peers
//!               └▶ machine: core apply ─▶ state(), events()
//! ```
//! Everything here runs on a tokio runtime of its own, which the [`Handle`] carries: nothing that a client of the API
//! does can delay a heartbeat.
#![forbid(unsafe_code)]

mod cluster;
mod codec;
#[cfg(test)]
mod codec_test;
mod connections;
mod denied;
mod dial;
mod fetch;
mod founded;
mod gate;
mod heartbeats;
mod held;
mod hooks;
mod link;
mod listener;
mod machine;
mod members;
mod network;
mod outbox;
mod peers;
mod proposed;
mod proposer;
mod role;
mod roster;
mod runs;
mod serve;
mod server;
mod start;
mod store;
#[cfg(test)]
mod store_test;
mod takeover;
mod timing;
mod types;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

pub use cluster::{Cluster, HeardOf, SILENT};
pub use denied::{Denied, refusal};
pub use dial::{DialError, dial_admission};
use farm_auth::Credentials;
use farm_core::apply::Outcome;
use farm_core::command::Command;
use farm_core::id::{ClusterId, EntryId, FeatureLevel, Generation, Leadership, NodeId};
use farm_core::state::Snapshot;
use farm_core::time::UnixTime;
use farm_core::{Fact, fact};
use farm_telemetry::journal::now_ms;
pub use fetch::fetch_outboxes;
pub use founded::found;
pub use gate::{Caller, Gate, Stamp};
pub use held::StoredState;
pub use hooks::LogWatch;
pub use link::{CallError, Client, Link};
pub use machine::LogEvent;
use machine::{Machine, Published};
pub use members::MembersError;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
pub use peers::Peers;
pub use proposed::Proposed;
pub use proposer::Proposer;
pub use role::{Role, no_leader};
pub use runs::{MachineHash, OwnStore, Runs, last_machine};
pub use server::{PeerHandler, servers_only};
pub use start::owner;
use store::VotedTerm;
use takeover::Overruled;
pub use takeover::{Ineligible, TakeOver};
pub use timing::Timing;
use tokio::runtime::Runtime;
use tokio::sync::{Mutex, MutexGuard, broadcast, watch};
pub use types::Endpoint;
use types::{LeaderId, Proposal, Types, entry_id};

/// Entries per append. 64 of the largest (a Move of all buckets to 32 nodes) make 2 MiB.
const ENTRIES_PER_APPEND: u64 = 64;
/// A snapshot is made after this many entries: replaying a thousand takes milliseconds, and they hold a few MiB at most.
const SNAPSHOT_EVERY: u64 = 1_000;
/// Entries retained after compaction, so that a member that missed a failover or two needs no snapshot.
const ENTRIES_KEPT: u64 = 500;
/// Timeout for sending, storing and installing a snapshot (tens of MiB at worst).
const SNAPSHOT_TIMEOUT_MS: u64 = 10_000;
/// Raft's runtime has no blocking tasks, and what it polls returns within microseconds.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Threads of Raft's runtime: Raft's own task, and one for connections and the state machine.
const THREADS: usize = 2;

type RaftOf = openraft::Raft<Types, Machine>;
/// Called once, with the reason, when Raft fails permanently. The daemon exits here.
pub type Fatal = Arc<dyn Fn(&str) + Send + Sync>;

/// What Raft needs to start.
pub struct Options {
    /// This node: the log index of the entry that admitted it (the founder: 1). Never reused.
    pub me: NodeId,
    /// The cluster.
    pub cluster: ClusterId,
    /// Newest feature level this version knows.
    pub level: FeatureLevel,
    /// The keys of this node. Raft keeps them up to date.
    pub credentials: Credentials,
    /// The generation from the `Join` response. The recorded one is used if it is higher.
    pub generation: Generation,
    /// Election times; `None`: those of the profile in the log, or of `standard` if there is none.
    pub timing: Option<Timing>,
    /// Whether this node prefers other nodes as leader. Set on a witness, which hands leadership over.
    pub yields: bool,
    /// This machine. It is recorded with the run; see [`last_machine`].
    pub machine: MachineHash,
    /// The durable store.
    pub store: Arc<dyn farm_store::LogStore>,
    /// Is notified of every change of the durable log before Raft is.
    pub watch: Arc<dyn LogWatch>,
    /// Called when Raft fails permanently.
    pub fatal: Fatal,
    /// Runs first on each thread of Raft, to raise its priority.
    pub on_thread_start: fn(),
}

/// Why Raft did not start.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.to_fact())]
pub enum StartError {
    /// The store belongs to another member.
    OtherNode {
        /// The owner of the store.
        recorded: NodeId,
        /// The node that was to start.
        given: NodeId,
    },
    /// The store belongs to another cluster.
    OtherCluster,
    /// The store cannot be read or written, or holds what this version does not know.
    Store(#[from] io::Error),
    /// The runtime could not be made, or Raft refused to start.
    Raft(String),
}

impl StartError {
    /// The message, with its code and values.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        match self {
            Self::OtherNode { recorded, given } => fact!(
                "store_of_other_node",
                "the store belongs to node {recorded}, not to {given}; move the data directory aside, or start it as that node",
                recorded,
                given
            ),
            Self::OtherCluster => fact!(
                "store_of_other_cluster",
                "the store belongs to another cluster; move the data directory aside and let the node join"
            ),
            Self::Store(error) => fact!("store_unusable", "the log cannot be used: {error}", error),
            Self::Raft(error) => fact!("raft_not_started", "Raft cannot start: {error}", error),
        }
    }
}

/// A command that has been applied to the state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Applied {
    /// Its entry.
    pub entry: EntryId,
    /// What it did.
    pub outcome: Outcome,
}

/// Why a command has no outcome.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.to_fact())]
pub enum ProposeError {
    /// Another node is the leader, or there is none; or the leadership is not the one asked for. Nothing was appended.
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The command cannot be written in a form that every member reads. Nothing was appended.
    Malformed(#[from] farm_wire::WireError),
    /// The leadership changed, or no majority answered in time: the command may or may not take effect.
    Unknown,
    /// Raft has stopped.
    Stopped(String),
}

impl ProposeError {
    /// The message, with its code and values.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        match self {
            Self::Malformed(error) => fact!("command_malformed", "the command is malformed: {error}", error),
            Self::Unknown => fact!(
                "command_outcome_unknown",
                "it is not known whether the command takes effect; check the state before you repeat it"
            ),
            Self::Stopped(error) => fact!("raft_stopped", "Raft has stopped: {error}", error),
            Self::NotLeader { leader: Some(leader) } => {
                fact!("ask_leader", "this node is not the leader; ask node {leader}", leader)
            }
            Self::NotLeader { leader: None } => {
                fact!("ask_later", "this node is not the leader; ask again when there is a leader")
            }
        }
    }
}

/// The running Raft. Clones share it; it ends with [`Handle::shutdown`] or the last clone.
#[derive(Clone)]
pub struct Handle {
    inner: Arc<Inner>,
}

struct Inner {
    me: NodeId,
    raft: RaftOf,
    gate: Gate,
    timing: Timing,
    /// Weak, so that the store is closed when Raft stops.
    disk: Weak<dyn farm_store::LogStore>,
    overruled: Overruled,
    decided: watch::Sender<Option<TakeOver>>,
    published: Published,
    voted_term: VotedTerm,
    role: watch::Receiver<Role>,
    membership: Mutex<()>,
    stopping: Arc<AtomicBool>,
    threads: std::sync::Mutex<Threads>,
}

impl Inner {
    fn disk(&self) -> io::Result<Arc<dyn farm_store::LogStore>> {
        self.disk.upgrade().ok_or_else(|| io::Error::other("Raft has ended"))
    }

    fn threads(&self) -> std::sync::MutexGuard<'_, Threads> {
        // Poisoning is harmless: the value is always consistent.
        self.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Release);
    }
}

/// Owns Raft's runtime until shutdown takes it.
struct Threads(Option<Runtime>);

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // Possibly dropped on another runtime, where blocking is not allowed.
            runtime.shutdown_background();
        }
    }
}

impl Handle {
    /// Recovers the log and starts Raft. All entries are replayed to `watch` first.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(options: Options) -> Result<Self, StartError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("farm-raft")
            .on_thread_start(options.on_thread_start)
            .enable_all()
            .build()
            .map_err(|e| StartError::Raft(e.to_string()))?;
        let starting = runtime.spawn(start::start_raft(options));
        // Shuts the runtime down if this future is dropped.
        let threads = Threads(Some(runtime));
        let inner = starting.await.map_err(|e| StartError::Raft(e.to_string()))??;
        *inner.threads() = threads;
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Appends `command` and waits until it is applied here.
    ///
    /// # Errors
    /// [`ProposeError`].
    pub async fn propose(&self, command: Command) -> Result<Applied, ProposeError> {
        self.write(command, None).await
    }

    /// Like [`Handle::propose`], but only within `leadership`, because what a leader observed in one term may be stale
    /// in the next. Waits as long as that leadership lasts, since the entry can still be committed.
    ///
    /// # Errors
    /// [`ProposeError`]; `NotLeader` also when this node leads again, in another term; `Unknown` when the leadership
    /// ended first.
    pub async fn propose_as(
        &self,
        leadership: Leadership,
        command: Command,
    ) -> Result<Applied, ProposeError> {
        self.write(command, Some(leadership)).await
    }

    async fn write(&self, command: Command, only: Option<Leadership>) -> Result<Applied, ProposeError> {
        // Check that the command decodes, because an unreadable entry would stop every member.
        farm_wire::decode::<Command>(&farm_wire::encode(&command))?;
        let (responder, reply) = ProgressResponder::complete_only();
        let mut request = self.inner.raft.write(Proposal(command, UnixTime(now_ms()))).responder(responder);
        if let Some(l) = only {
            request = request.with_leader(LeaderId { term: l.term, node_id: l.leader.0 });
        }
        request.await.map_err(|e| ProposeError::Stopped(e.to_string()))?;
        let mut role = self.role();
        let patience = async {
            if let Some(l) = only {
                // An error means that Raft has stopped, which also ends the leadership.
                drop(role.wait_for(|role| role.leadership != Some(l)).await);
            }
            tokio::time::sleep(self.patience()).await;
        };
        let written = tokio::select! {
            biased;
            written = reply => written,
            () = patience => return Err(ProposeError::Unknown),
        };
        let response = written.map_err(|_| ProposeError::Unknown)?.map_err(propose_error)?;
        let outcome = response.data.expect("only entries of Raft itself have no outcome");
        Ok(Applied { entry: entry_id(&response.log_id), outcome })
    }

    /// Subscribes to the replicated state.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.inner.published.state.subscribe()
    }

    /// Subscribes to future events. A subscriber that falls 4096 events behind learns how many it missed.
    #[must_use]
    pub fn events(&self) -> broadcast::Receiver<LogEvent> {
        self.inner.published.events.subscribe()
    }

    /// Subscribes to this node's view of the group.
    #[must_use]
    pub fn role(&self) -> watch::Receiver<Role> {
        self.inner.role.clone()
    }

    /// This node.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.inner.me
    }

    /// This node's credentials, for calls to peers.
    #[must_use]
    pub fn gate(&self) -> &Gate {
        &self.inner.gate
    }

    /// The election times in force; see [`Timing`] on changing them.
    #[must_use]
    pub fn timing(&self) -> Timing {
        self.inner.timing
    }

    /// Starts an election if the leader's lease has expired on a majority. Does nothing if this node has already voted
    /// in a term later than `after`, because that would restart the election.
    ///
    /// # Errors
    /// [`ProposeError::Stopped`].
    pub async fn campaign(&self, after: u64) -> Result<(), ProposeError> {
        if self.inner.voted_term.exceeds(after) {
            return Ok(());
        }
        self.inner.raft.trigger().elect(true).await.map_err(|e| ProposeError::Stopped(e.to_string()))
    }

    /// Starts building a snapshot in the background.
    ///
    /// # Errors
    /// [`ProposeError::Stopped`].
    pub async fn trigger_snapshot(&self) -> Result<(), ProposeError> {
        self.inner.raft.trigger().snapshot().await.map_err(|e| ProposeError::Stopped(e.to_string()))
    }

    /// Replaces the entries with unencrypted module files by a snapshot, so that a new witness is not sent them.
    pub async fn drop_clear_entries(&self) {
        let index = self.state().borrow().state.keyring.clear_until;
        let (metrics, trigger) = (self.raft().metrics(), self.raft().trigger());
        // Raft ignores these requests while it builds or sends a snapshot. They fail only when it has ended.
        while metrics.borrow_watched().purged.map_or(0, |purged| purged.index) < index {
            let covered = metrics.borrow_watched().snapshot.is_some_and(|last| last.index >= index);
            let asked = if covered { trigger.purge_log(index).await } else { trigger.snapshot().await };
            if asked.is_err() {
                return;
            }
            tokio::time::sleep(self.timing().heartbeat).await;
        }
    }

    /// Stops Raft, the servers of [`Handle::serve`] and the runtime. Pending commands fail. On return, the store and
    /// the listeners are released. Must not be called on Raft's runtime, for example by a [`PeerHandler`].
    pub async fn shutdown(&self) {
        self.inner.stopping.store(true, Ordering::Release);
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::error!("Raft did not end cleanly: {error}");
        }
        let runtime = self.inner.threads().0.take();
        if let Some(runtime) = runtime {
            let ended = tokio::task::spawn_blocking(move || runtime.shutdown_timeout(SHUTDOWN_TIMEOUT)).await;
            ended.expect("ending a runtime does not panic");
        }
    }

    fn raft(&self) -> &RaftOf {
        &self.inner.raft
    }

    fn patience(&self) -> Duration {
        self.inner.timing.patience()
    }

    async fn lock_membership(&self) -> MutexGuard<'_, ()> {
        self.inner.membership.lock().await
    }
}

fn propose_error(error: ClientWriteError<Types>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(to) => ProposeError::NotLeader { leader: to.leader_id.map(NodeId) },
        ClientWriteError::LogEntryDiscarded(_)
        | ClientWriteError::ChangeMembershipError(_)
        | ClientWriteError::PreconditionFailed(_) => ProposeError::Unknown,
    }
}
