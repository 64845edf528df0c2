//! openraft's state machine over the core's replicated state. The state lives in memory; what is durable is the log and
//! the last snapshot.

use std::io;
use std::sync::Arc;

use farm_core::apply::Outcome;
use farm_core::event::Event;
use farm_core::id::EntryId;
use farm_core::state::{ClusterState, Snapshot};
use farm_telemetry::journal::now_ms;
use farm_wire::{decode, encode};
use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use tokio::sync::{broadcast, watch};

use crate::codec::{self, bytes};
use crate::gate::Gate;
use crate::hooks::LogWatch;
use crate::store::durable;
use crate::types::{LogId, Payload, Proposal, RaftSnapshot, SnapshotMeta, StoredMembers, Types, entry_id};

/// Record of the highest generation this node has seen.
pub(crate) const GENERATION: &str = "generation";
/// Events that a slow subscriber may be behind before it misses some (it is told how many). A failover makes a few dozen.
const EVENTS_MAX: usize = 4096;

/// What applying an entry gives its proposer; `None` for entries of Raft itself.
pub type Reply = Option<Outcome>;

/// An event of the log. Every member sees the same ones, in the same order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogEvent {
    /// The entry that made it.
    pub entry: EntryId,
    /// Its position among the events of that entry.
    pub position: usize,
    /// The event.
    pub event: Event,
    /// Unix time in ms, taken before anything reacts to the event.
    pub at_ms: u64,
    /// Whether other nodes applied the entry earlier. `at_ms` is then the leader's time of the proposal.
    pub late: bool,
}

/// The channels that publish the state and its events.
#[derive(Clone)]
pub(crate) struct Published {
    pub(crate) state: watch::Sender<Arc<Snapshot>>,
    pub(crate) events: broadcast::Sender<LogEvent>,
}

impl Published {
    pub(crate) fn new() -> Self {
        let nothing = Snapshot { state: ClusterState::default(), last_applied: EntryId::default() };
        Self { state: watch::Sender::new(Arc::new(nothing)), events: broadcast::Sender::new(EVENTS_MAX) }
    }
}

/// The state machine.
pub(crate) struct Machine {
    disk: Arc<dyn farm_store::LogStore>,
    watch: Arc<dyn LogWatch>,
    gate: Gate,
    published: Published,
    state: ClusterState,
    last: Option<LogId>,
    members: StoredMembers,
    last_snapshot: LastSnapshot,
}

/// The last entry of the snapshot on disk. openraft may build one snapshot while it installs another. The older must
/// not overwrite the newer, because the log is purged up to the newer one.
type LastSnapshot = Arc<tokio::sync::Mutex<Option<LogId>>>;

impl Machine {
    /// Restores the state machine from the last snapshot, and notifies `watch` of it.
    ///
    /// # Errors
    /// A snapshot that cannot be read.
    pub(crate) fn recover(
        disk: Arc<dyn farm_store::LogStore>,
        watch: Arc<dyn LogWatch>,
        gate: Gate,
        published: Published,
    ) -> io::Result<Self> {
        let (state, last, members) = (ClusterState::default(), None, StoredMembers::default());
        let mut machine = Self {
            disk,
            watch,
            gate,
            published,
            state,
            last,
            members,
            last_snapshot: LastSnapshot::default(),
        };
        if let Some(snapshot) = machine.disk.snapshot()? {
            let meta = read_meta(&snapshot.meta)?;
            machine.replace(&meta, &snapshot.data)?;
            machine.last_snapshot = Arc::new(tokio::sync::Mutex::new(meta.last_log_id));
        }
        Ok(machine)
    }

    fn replace(&mut self, meta: &SnapshotMeta, data: &[u8]) -> io::Result<()> {
        self.state = decode(data).map_err(invalid)?;
        self.last = meta.last_log_id;
        self.members = meta.last_membership.clone();
        let snapshot = self.snapshot();
        self.watch.installed(&snapshot);
        self.publish(snapshot);
        Ok(())
    }

    /// Updates the keys first, so that a reader of the state can call its members and open its files.
    fn publish(&self, snapshot: Snapshot) {
        self.gate.credentials().follow(&snapshot);
        self.published.state.send_replace(Arc::new(snapshot));
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot {
            state: self.state.clone(),
            last_applied: self.last.as_ref().map(entry_id).unwrap_or_default(),
        }
    }

    fn apply_one(&mut self, id: LogId, payload: Payload) -> io::Result<Reply> {
        let reply = match payload {
            Payload::Blank => None,
            Payload::Normal(Proposal(command, proposed)) => {
                let entry = entry_id(&id);
                let outcome = self.state.apply(&command, entry).map_err(invalid)?;
                let late = self.gate.is_late(entry.index);
                // Entries of earlier versions do not say when they were proposed.
                let at_ms = if late && proposed.0 > 0 { proposed.0 } else { now_ms() };
                for (position, event) in outcome.events.iter().enumerate() {
                    // Sending fails only if there is no subscriber.
                    let event = event.clone();
                    let _ = self.published.events.send(LogEvent { entry, position, event, at_ms, late });
                }
                Some(outcome)
            }
            Payload::Membership(members) => {
                self.members = StoredMembers::new(Some(id), members);
                None
            }
        };
        self.last = Some(id);
        Ok(reply)
    }

    /// Persists a higher generation before the gate announces it to peers.
    async fn persist_generation(&self) -> io::Result<()> {
        let generation = self.state.generation;
        if generation > self.gate.generation() {
            durable(|done| self.disk.put_meta(GENERATION, encode(&generation).into(), done)).await?;
            self.gate.raise(generation);
        }
        Ok(())
    }
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn read_meta(bytes: &[u8]) -> io::Result<SnapshotMeta> {
    codec::parse(bytes).map_err(invalid)
}

/// Stores the snapshot, unless a newer one is already stored.
async fn store(
    disk: &Arc<dyn farm_store::LogStore>,
    last_snapshot: &LastSnapshot,
    meta: &SnapshotMeta,
    data: Vec<u8>,
) -> io::Result<()> {
    let mut last_snapshot = last_snapshot.lock().await;
    if *last_snapshot > meta.last_log_id {
        return Ok(());
    }
    let snapshot = farm_store::Snapshot { meta: bytes(meta).into(), data: data.into() };
    durable(|done| disk.put_snapshot(snapshot, done)).await?;
    *last_snapshot = meta.last_log_id;
    Ok(())
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembers)> {
        Ok((self.last, self.members.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let mut replies = Vec::new();
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let reply = self.apply_one(entry.log_id, entry.payload)?;
            replies.extend(responder.map(|responder| (responder, reply)));
        }
        self.persist_generation().await?;
        // Publish first, so that a proposer that gets its reply sees the effect in the state.
        self.publish(self.snapshot());
        for (responder, reply) in replies {
            responder.send(reply);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let meta = SnapshotMeta { last_log_id: self.last, last_membership: self.members.clone() };
        Builder {
            disk: self.disk.clone(),
            last_snapshot: self.last_snapshot.clone(),
            meta,
            state: self.state.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Vec<u8>) -> io::Result<()> {
        // Decode first, so that an unreadable snapshot is never stored.
        decode::<ClusterState>(&data).map_err(invalid)?;
        store(&self.disk, &self.last_snapshot, meta, data.clone()).await?;
        self.replace(meta, &data)?;
        self.persist_generation().await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let Some(stored) = self.disk.snapshot()? else { return Ok(None) };
        Ok(Some(RaftSnapshot { meta: read_meta(&stored.meta)?, snapshot: stored.data.to_vec() }))
    }
}

/// Writes a copy of the state as a snapshot, while the state machine keeps applying entries.
pub(crate) struct Builder {
    disk: Arc<dyn farm_store::LogStore>,
    last_snapshot: LastSnapshot,
    meta: SnapshotMeta,
    state: ClusterState,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let data = encode(&self.state);
        store(&self.disk, &self.last_snapshot, &self.meta, data.clone()).await?;
        Ok(RaftSnapshot { meta: self.meta.clone(), snapshot: data })
    }
}
