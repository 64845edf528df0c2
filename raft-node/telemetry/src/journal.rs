//! The event journal: what happened, when by this node's clock, and what caused it. Kept in memory for
//! `events`, appended to `events.jsonl`, which is bounded by rotation, and told to the system's journal. A thread of its
//! own writes, so that nobody who notes an event waits for a disk.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{SystemTime, UNIX_EPOCH};

use farm_core::id::NodeId;
use farm_proto::v1;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

use crate::journald::Journald;

/// Events kept in memory: an incident with all its causes is some dozens.
pub const KEPT: usize = 2000;
/// Bytes after which the file is rotated; one older file is kept.
const FILE_MAX: u64 = 8 << 20;
/// Events that may wait for the disk: one that stalls for seconds in the worst incident. Later ones stay in memory only.
const WAITING_MAX: usize = 1024;
/// Events a slow follower may lag behind before it is told that it missed some.
const FOLLOW_LAG: usize = 512;

/// One event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Unique in the cluster: node and counter, or the log entry.
    pub id: String,
    /// Wall clock of this node, for people; nothing is decided by it.
    pub time_unix_ms: u64,
    /// The node that says so.
    pub node: u64,
    /// Stable code.
    pub kind: String,
    /// The node, module or service it is about.
    pub resource: String,
    /// One sentence.
    pub text: String,
    /// Id of the event that caused it, or empty.
    pub cause: String,
    /// Raft index, 0 for local events.
    pub index: u64,
    /// Epoch at the time.
    pub epoch: u64,
    /// Nodes and modules that it concerns besides `resource`, by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also: Vec<String>,
    /// This node found out afterwards. The time is when it was; of what comes from the log by the clock of the leader then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub late: bool,
}

impl Record {
    /// Whether both tell of the same event of the log. Another cluster has entries with the same index.
    fn is_same(&self, other: &Self) -> bool {
        self.index == other.index && self.id == other.id && self.text == other.text
    }
}

impl From<Record> for v1::Event {
    fn from(r: Record) -> Self {
        Self {
            id: r.id,
            time_unix_ms: r.time_unix_ms,
            node: r.node,
            kind: r.kind,
            text: r.text,
            cause: r.cause,
            index: r.index,
            epoch: r.epoch,
            resource: r.resource,
            clock_ahead_ms: 0,
            also: r.also,
            late: r.late,
        }
    }
}

/// The journal of this node. Clones share it.
#[derive(Clone)]
pub struct Journal {
    shared: Arc<Shared>,
    /// The id under which events are recorded; 0 outside of a cluster.
    node: NodeId,
    name: Arc<str>,
}

struct Shared {
    inner: Mutex<Inner>,
    follow: broadcast::Sender<Record>,
    // Declared before the thread: it ends when nobody can send any more.
    disk: Option<SyncSender<ToDisk>>,
    writer: Option<JoinHandle<()>>,
    /// The system's journal is told: the standard error need not say it there again.
    told: bool,
}

struct Inner {
    records: VecDeque<Record>,
    counter: u64,
    run: u64,
}

/// Whether the disk has room for what the cluster can do without.
type HasRoom = Box<dyn Fn() -> bool + Send>;

/// What the thread is told.
enum ToDisk {
    Write(Record),
    /// From now on write only while this says that there is room.
    Heed(HasRoom),
}

impl Drop for Shared {
    fn drop(&mut self) {
        drop(self.disk.take());
        if let Some(writer) = self.writer.take() {
            // A panic there has been reported by it.
            let _ = writer.join();
        }
    }
}

impl Journal {
    /// Opens the journal of the node `name` in `dir`; a file that cannot be read or written only costs history.
    #[must_use]
    pub fn open(dir: &Path, name: &str) -> Self {
        Self::open_to(dir, name, Journald::of_system())
    }

    /// The same, also to `journald`.
    #[must_use]
    pub(crate) fn open_to(dir: &Path, name: &str, journald: Option<Journald>) -> Self {
        let told = journald.is_some();
        let path = dir.join("events.jsonl");
        let inner = Inner { records: read_back(&path), counter: 0, run: now_ms() };
        let (disk, orders) = sync_channel(WAITING_MAX);
        let file = JournalFile { file: append_to(&path), path, has_room: None, journald };
        let writer = std::thread::Builder::new().name("farm-journal".into()).spawn(move || file.run(&orders));
        let writer = writer.map_err(|error| tracing::warn!(%error, "events are kept in memory only")).ok();
        let follow = broadcast::channel(FOLLOW_LAG).0;
        let shared = Shared { inner: Mutex::new(inner), follow, disk: Some(disk), writer, told };
        Self { shared: Arc::new(shared), node: NodeId(0), name: name.into() }
    }

    /// The same journal, for a node that has the id `node` in its cluster.
    #[must_use]
    pub fn of(&self, node: NodeId) -> Self {
        Self { node, ..self.clone() }
    }

    /// Writes the file only while `has_room`: otherwise the disk is needed for the log.
    pub fn write_only_while(&self, has_room: impl Fn() -> bool + Send + 'static) {
        self.tell(ToDisk::Heed(Box::new(has_room)));
    }

    fn tell(&self, order: ToDisk) {
        // Full or ended: the journal in memory goes on.
        let _ = self.shared.disk.as_ref().is_some_and(|disk| disk.try_send(order).is_ok());
    }

    /// Records an event about this node.
    pub fn note(&self, kind: &str, text: impl Into<String>) {
        self.note_about(kind, &self.name, text, "");
    }

    /// Records an event about `resource`. Returns its id, which later events can name as their `cause`.
    pub fn note_about(&self, kind: &str, resource: &str, text: impl Into<String>, cause: &str) -> String {
        self.add(Record {
            time_unix_ms: now_ms(),
            node: self.node.0,
            kind: kind.into(),
            resource: resource.into(),
            text: text.into(),
            cause: cause.into(),
            ..Record::default()
        })
    }

    /// The same, of what may have happened before it is noted; the record gets its id here.
    pub fn add(&self, record: Record) -> String {
        let id = {
            let mut inner = self.lock();
            inner.counter += 1;
            format!("n{}-{:x}-{}", record.node, inner.run, inner.counter)
        };
        self.put(Record { id: id.clone(), ..record });
        id
    }

    /// Adds a record; not a second time what a daemon learns again from its log after a restart.
    pub fn put(&self, record: Record) {
        if record.late && self.lock().records.iter().any(|known| known.is_same(&record)) {
            return;
        }
        if !self.shared.told {
            let Record { kind, resource, cause, text, .. } = &record;
            tracing::info!(%kind, %resource, %cause, "{text}");
        }
        self.tell(ToDisk::Write(record.clone()));
        let mut inner = self.lock();
        if inner.records.len() == KEPT {
            inner.records.pop_front();
        }
        inner.records.push_back(record.clone());
        // No follower is listening: nothing to do.
        let _ = self.shared.follow.send(record);
    }

    /// The last `n` records, oldest first, and what follows them.
    pub fn tail(&self, n: usize) -> (Vec<Record>, broadcast::Receiver<Record>) {
        let inner = self.lock();
        let skip = inner.records.len().saturating_sub(n);
        (inner.records.iter().skip(skip).cloned().collect(), self.shared.follow.subscribe())
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // A panic while noting an event must not silence the journal.
        self.shared.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The file and the system's journal, owned by the thread.
struct JournalFile {
    journald: Option<Journald>,
    path: PathBuf,
    file: Option<File>,
    has_room: Option<HasRoom>,
}

impl JournalFile {
    fn run(mut self, orders: &Receiver<ToDisk>) {
        while let Ok(order) = orders.recv() {
            match order {
                ToDisk::Write(record) => {
                    if let Some(journald) = &mut self.journald {
                        journald.send(&record);
                    }
                    if self.has_room() {
                        self.write(&record);
                    }
                }
                ToDisk::Heed(has_room) => self.has_room = Some(has_room),
            }
        }
    }

    fn has_room(&self) -> bool {
        self.has_room.as_ref().is_none_or(|has_room| has_room())
    }

    fn write(&mut self, record: &Record) {
        let Ok(mut line) = serde_json::to_vec(record) else { return };
        line.push(b'\n');
        let written = self.file.as_mut().map(|f| f.write_all(&line).and_then(|()| f.metadata()));
        match written {
            Some(Ok(meta)) if meta.len() > FILE_MAX => self.rotate(),
            Some(Ok(_)) | None => {}
            // The journal in memory goes on.
            Some(Err(_)) => self.file = None,
        }
    }

    fn rotate(&mut self) {
        // If the rename fails the file only grows on.
        if std::fs::rename(&self.path, self.path.with_extension("1.jsonl")).is_ok() {
            self.file = append_to(&self.path);
        }
    }
}

/// The file, at the start of a line: the last run may have died within one.
fn append_to(path: &Path) -> Option<File> {
    let mut file = OpenOptions::new().create(true).append(true).open(path).ok()?;
    let torn = file.metadata().is_ok_and(|m| m.len() > 0);
    if torn { file.write_all(b"\n").ok().map(|()| file) } else { Some(file) }
}

fn read_back(path: &Path) -> VecDeque<Record> {
    let Ok(file) = File::open(path) else { return VecDeque::new() };
    let lines = BufReader::new(file).lines().map_while(Result::ok);
    let mut records: VecDeque<Record> = lines.filter_map(|l| serde_json::from_str(&l).ok()).collect();
    let extra = records.len().saturating_sub(KEPT);
    records.drain(..extra);
    records
}

/// Wall clock in milliseconds since 1970, for people.
#[must_use]
pub fn now_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_survive_a_restart_and_keep_their_cause() {
        let dir = tempfile::tempdir().expect("tempdir");
        let cause = {
            let journal = Journal::open(dir.path(), "node1");
            let cause = journal.note_about("node_silent", "node2", "node2 is silent", "");
            journal.note_about("buckets_moved", "web", "its buckets move", &cause);
            cause
        };
        let (records, _) = Journal::open(dir.path(), "node1").tail(10);
        assert_eq!(records.len(), 2);
        assert_eq!(records[1].cause, cause);
        assert_ne!(records[0].id, records[1].id);
    }

    #[test]
    fn what_the_log_tells_again_after_a_restart_is_noted_once() {
        let dir = tempfile::tempdir().expect("tempdir");
        let moved = Record { id: "log-7.0".into(), index: 7, text: "moved".into(), ..Record::default() };
        Journal::open(dir.path(), "node1").put(Record { time_unix_ms: 10, ..moved.clone() });
        let journal = Journal::open(dir.path(), "node1");
        journal.put(Record { time_unix_ms: 99, late: true, ..moved.clone() });
        journal.put(Record { text: "of another cluster".into(), late: true, ..moved });
        let told: Vec<(u64, String)> =
            journal.tail(10).0.into_iter().map(|r| (r.time_unix_ms, r.text)).collect();
        assert_eq!(told, [(10, "moved".into()), (0, "of another cluster".into())]);
    }

    #[test]
    fn a_torn_line_costs_only_itself() {
        let dir = tempfile::tempdir().expect("tempdir");
        Journal::open(dir.path(), "node1").note_about("a", "b", "c", "");
        let path = dir.path().join("events.jsonl");
        let mut bytes = std::fs::read(&path).expect("written");
        bytes.extend_from_slice(b"{\"id\":\"half");
        std::fs::write(&path, bytes).expect("torn");
        Journal::open(dir.path(), "node1").note_about("d", "b", "c", "");
        let kinds: Vec<String> =
            Journal::open(dir.path(), "node1").tail(10).0.into_iter().map(|r| r.kind).collect();
        assert_eq!(kinds, ["a", "d"]);
    }
}
