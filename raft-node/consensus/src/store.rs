//! openraft's log storage over the durable store. [`LogWatch`] is notified of each durable change before openraft.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use farm_core::id::NodeId;
use farm_store::Done;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use prost::bytes::Bytes;
use tokio::sync::watch;

use crate::codec::{self, RaftWire, bytes};
use crate::hooks::LogWatch;
use crate::runs::OwnStore;
use crate::types::{Entry, LogId, Payload, Proposal, Types, Vote, entry_id};

/// Record of the last entry known to be committed. Written along with the log, never waited for: after a crash it may
/// be behind, then the state catches up from the log as soon as a leader is heard.
const COMMITTED: &str = "committed";
/// Entries sent at once hold at most this much, so that a message stays well below its limit.
const READ_MAX: usize = 2 << 20;

/// The log of this node.
#[derive(Clone)]
pub(crate) struct Log {
    disk: Arc<dyn farm_store::LogStore>,
    watch: Arc<dyn LogWatch>,
    own: OwnStore,
    durable_index: DurableIndex,
    commit_index: CommitIndex,
    voted_term: VotedTerm,
}

/// The last index known to be committed. It may not be on the local disk yet. Clones share it.
#[derive(Clone, Debug, Default)]
struct CommitIndex(Arc<AtomicU64>);

/// The highest term for which this node has started to persist a vote. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct VotedTerm(Arc<AtomicU64>);

impl VotedTerm {
    /// Whether a vote for a term later than `term` is durable or being written.
    pub(crate) fn exceeds(&self, term: u64) -> bool {
        self.0.load(Ordering::Relaxed) > term
    }
}

/// The last entry that is durable in this node's log. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct DurableIndex(watch::Sender<u64>);

impl DurableIndex {
    /// Returns when the entry at `index` is durable.
    pub(crate) async fn wait_for(&self, index: u64) {
        // The sender lives as long as `self`.
        let _ = self.0.subscribe().wait_for(|durable_index| *durable_index >= index).await;
    }
}

impl Log {
    pub(crate) fn new(disk: Arc<dyn farm_store::LogStore>, watch: Arc<dyn LogWatch>, own: OwnStore) -> Self {
        let durable_index = DurableIndex(watch::Sender::new(disk.bounds().end().unwrap_or_default()));
        Self {
            disk,
            watch,
            own,
            durable_index,
            commit_index: CommitIndex::default(),
            voted_term: VotedTerm::default(),
        }
    }

    /// Tracks the term of this node's latest vote.
    pub(crate) fn voted_term(&self) -> VotedTerm {
        self.voted_term.clone()
    }

    /// Tracks the last durable index.
    pub(crate) fn durable_index(&self) -> DurableIndex {
        self.durable_index.clone()
    }

    /// All entries, parsed.
    pub(crate) fn entries(&self) -> io::Result<Vec<Entry>> {
        Self::read_from(&*self.disk, 0..u64::MAX)
    }

    /// The entries of `range` that `disk` holds, parsed.
    pub(crate) fn read_from(disk: &dyn farm_store::LogStore, range: Range<u64>) -> io::Result<Vec<Entry>> {
        disk.read(range)?.iter().map(|(_, bytes)| parse(bytes)).collect()
    }

    fn read(&self, range: Range<u64>, max: usize) -> io::Result<Vec<Entry>> {
        self.disk.read_limited(range, max)?.iter().map(|(_, bytes)| parse(bytes)).collect()
    }
}

/// Notifies `watch` of the commands among `entries`.
pub(crate) fn notify_appended(watch: &dyn LogWatch, entries: &[Entry]) {
    for entry in entries {
        match &entry.payload {
            Payload::Normal(Proposal(command, _)) => watch.appended(entry_id(&entry.log_id), command),
            Payload::Blank | Payload::Membership(_) => {}
        }
    }
}

/// The last entry that `disk` says is committed.
pub(crate) fn committed(disk: &dyn farm_store::LogStore) -> io::Result<Option<LogId>> {
    let record = disk.meta(COMMITTED).filter(|record| !record.is_empty());
    record.map(|r| parse(&r)).transpose()
}

/// The term of the vote in `disk`.
pub(crate) fn term_of(disk: &dyn farm_store::LogStore) -> io::Result<u64> {
    let vote: Option<Vote> = disk.vote().map(|vote| parse(&vote)).transpose()?;
    Ok(vote.map_or(0, |vote| vote.leader_id.term))
}

/// Forgets the leader of the previous run until it makes contact, because it may no longer lead. openraft does this
/// only if this node was the leader.
pub(crate) async fn forget_leader(disk: &dyn farm_store::LogStore, me: NodeId) -> io::Result<()> {
    let vote: Option<Vote> = disk.vote().map(|vote| parse(&vote)).transpose()?;
    match vote.filter(|vote| vote.committed && vote.leader_id.node_id != me.0) {
        Some(vote) => {
            let vote = Vote { committed: false, ..vote };
            durable(|done| disk.save_vote(bytes(&vote).into(), done)).await
        }
        None => Ok(()),
    }
}

/// Waits until a request to the store is durable.
pub(crate) async fn durable(request: impl FnOnce(Done)) -> io::Result<()> {
    let (tx, rx) = tokio::sync::oneshot::channel();
    request(Box::new(move |result| {
        // The receiver is gone only if the runtime is shutting down.
        let _ = tx.send(result);
    }));
    rx.await.unwrap_or_else(|_| Err(io::ErrorKind::BrokenPipe.into()))
}

/// For requests whose failure the store's own hook reports.
fn ignore_result() -> Done {
    Box::new(|_| {})
}

fn parse<T>(bytes: &[u8]) -> io::Result<T>
where
    T: RaftWire,
    T::Proto: prost::Message + Default,
{
    codec::parse(bytes).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(at) => *at,
        Bound::Excluded(at) => at.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(at) => at.saturating_add(1),
        Bound::Excluded(at) => *at,
        Bound::Unbounded => u64::MAX,
    };
    start..end.max(start)
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        self.read(half_open(&range), usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start..end, READ_MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.disk.vote().map(|b| parse(&b)).transpose()
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let bounds = self.disk.bounds();
        let purged: Option<LogId> = bounds.purged.map(|p| parse(&p.marker)).transpose()?;
        let last = match bounds.last {
            Some(last) => self.read(last..last.saturating_add(1), usize::MAX)?.first().map(|e| e.log_id),
            None => None,
        };
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.or(purged) })
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.voted_term.0.fetch_max(vote.leader_id.term, Ordering::Relaxed);
        durable(|done| self.disk.save_vote(bytes(vote).into(), done)).await?;
        self.own.record_vote(vote.leader_id.term);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let record = committed.as_ref().map(bytes).unwrap_or_default();
        self.disk.put_meta(COMMITTED, record.into(), ignore_result());
        if let Some(id) = committed {
            // An entry may be committed before it is durable here. The callback in `append` records it then.
            self.commit_index.0.fetch_max(id.index, Ordering::SeqCst);
            let durable_index = *self.durable_index.0.borrow();
            self.own.record_committed(id.index.min(durable_index));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        committed(&*self.disk)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let records: Vec<(u64, Bytes)> = entries.iter().map(|e| (e.log_id.index, bytes(e).into())).collect();
        let (watch, begun) = (self.watch.clone(), Instant::now());
        let (own, durable_index, commit_index) =
            (self.own.clone(), self.durable_index(), self.commit_index.clone());
        let last = entries.last().map(|entry| entry.log_id.index);
        let done = move |result: io::Result<()>| {
            if result.is_ok() {
                if let Some(last) = last {
                    durable_index.0.send_replace(last);
                    own.record_committed(last.min(commit_index.0.load(Ordering::SeqCst)));
                }
                watch.flushed(begun.elapsed());
                // Install the fences before the entries are acknowledged.
                notify_appended(&*watch, &entries);
            }
            flushed.io_completed(result);
        };
        self.disk.append(records, Box::new(done));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let after = last.map(|id| id.index);
        durable(|done| self.disk.truncate_after(after, done)).await?;
        // Lower the index only now, after the callbacks of all earlier appends have run.
        self.durable_index.0.send_replace(after.unwrap_or_default());
        self.watch.truncated(after);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        // No need to wait: reads already omit the purged entries.
        self.disk.purge(upto.index, bytes(&upto).into(), ignore_result());
        Ok(())
    }
}
