//! The event journal: what happened, when by this node's clock, and what caused it. Events are kept in memory for
//! `events`, appended to the rotated file `events.jsonl`, and sent to journald. A dedicated thread writes them, so
//! recording an event never waits for the disk.
//!
//! The same thread writes the record of incidents, `incidents.jsonl`. It has the events that are part of an incident, and the
//! node's observations. It is separate, so that audit events and messages of scripts cannot push an incident out.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{SystemTime, UNIX_EPOCH};

use farm_core::code::{EventCode, EventRow};
use farm_core::id::NodeId;
use farm_core::{Fact, Problem};
use farm_proto::v1;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

use crate::journald::Journald;
use crate::redact::{Redact, redact_fact};

/// Events kept in memory: an incident with all its causes is some dozens.
pub const KEPT: usize = 2000;
/// Bytes after which the file is rotated; one older file is kept.
const FILE_MAX: u64 = 8 << 20;
/// Capacity of the write queue: enough for a disk that stalls for seconds in the worst incident. Further events stay in
/// memory only.
const WAITING_MAX: usize = 1024;
/// Events a slow follower may lag behind before it is told that it missed some.
const FOLLOW_LAG: usize = 512;

/// One event.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// Unique in the cluster: node and counter, or the log entry.
    pub id: String,
    /// This node's wall clock, for display only.
    pub time_unix_ms: u64,
    /// The node that recorded the event.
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
    /// This node learned of the event later. The time is when it happened; for log events, by the clock of the leader
    /// at that time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub late: bool,
    /// The code and the values of `text`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coded_text: Option<v1::Fact>,
    /// The revision that an audited call stored, and who made the call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorship: Option<v1::Authorship>,
    /// This node had no lease, so this is only its view.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub isolated: bool,
    /// This node did not see the change itself, so the time is only a bound.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub inexact: bool,
    /// Set in an entry of the record of incidents that is not an event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observation: Option<v1::Observation>,
}

impl Record {
    /// An event that has only its sentence so far.
    #[must_use]
    pub fn saying(fact: Fact) -> Self {
        Self { coded_text: farm_wire::coded(&fact), text: fact.text, ..Self::default() }
    }

    fn is_of_incident(&self) -> bool {
        self.observation.is_some() || EventRow::of(&self.kind).is_recorded()
    }

    /// Whether both describe the same log event. The index is not enough, because another cluster uses the same
    /// indexes.
    fn is_same(&self, other: &Self) -> bool {
        self.index == other.index && self.id == other.id && self.text == other.text
    }
}

impl Redact for Record {
    fn redacted(self) -> Self {
        let (text, coded_text) = redact_fact(&self.text, self.coded_text);
        Self { text, coded_text, ..self }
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
            coded_text: r.coded_text,
            authorship: r.authorship,
            isolated: r.isolated,
            inexact: r.inexact,
            observation: r.observation,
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
    // Must be dropped before `writer` is joined, because the thread runs until the channel closes.
    disk: Option<SyncSender<ToDisk>>,
    writer: Option<JoinHandle<()>>,
    /// Events go to journald directly. Logging them to standard error would duplicate them.
    has_journald: bool,
}

struct Inner {
    records: VecDeque<Record>,
    incidents: VecDeque<Record>,
    counter: u64,
    run: u64,
}

/// Whether the disk has room for nonessential data.
type HasRoom = Box<dyn Fn() -> bool + Send>;

/// A message to the writer thread.
enum ToDisk {
    Write(Box<Record>),
    /// From now on, write the file only while this returns `true`.
    SetSpaceCheck(HasRoom),
}

impl Drop for Shared {
    fn drop(&mut self) {
        drop(self.disk.take());
        if let Some(writer) = self.writer.take() {
            // If the thread panicked, the panic has already been reported.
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

    /// Like [`Journal::open`], with an explicit connection to journald.
    #[must_use]
    pub(crate) fn open_to(dir: &Path, name: &str, journald: Option<Journald>) -> Self {
        let has_journald = journald.is_some();
        let path = dir.join("events.jsonl");
        let records = read_back(&path);
        let (incident_file, incidents) = open_incidents(dir, &records);
        let inner = Inner { records, incidents, counter: 0, run: now_ms() };
        let (disk, orders) = sync_channel(WAITING_MAX);
        let file = JournalFile { file: append_to(&path), path, has_room: None, journald };
        let writer = std::thread::Builder::new()
            .name("farm-journal".into())
            .spawn(move || file.run(incident_file, &orders));
        let writer = writer.map_err(|error| tracing::warn!(%error, "events are kept in memory only")).ok();
        let follow = broadcast::channel(FOLLOW_LAG).0;
        let shared = Shared { inner: Mutex::new(inner), follow, disk: Some(disk), writer, has_journald };
        Self { shared: Arc::new(shared), node: NodeId(0), name: name.into() }
    }

    /// The same journal, for a node that has the id `node` in its cluster.
    #[must_use]
    pub fn of(&self, node: NodeId) -> Self {
        Self { node, ..self.clone() }
    }

    /// Writes the file only while `has_room`: otherwise the disk is needed for the log.
    pub fn write_only_while(&self, has_room: impl Fn() -> bool + Send + 'static) {
        self.enqueue(ToDisk::SetSpaceCheck(Box::new(has_room)));
    }

    fn enqueue(&self, order: ToDisk) {
        // If the queue is full or closed, events are still kept in memory.
        let _ = self.shared.disk.as_ref().is_some_and(|disk| disk.try_send(order).is_ok());
    }

    /// Records an event about this node.
    pub fn note(&self, kind: EventCode, text: Fact) {
        self.note_about(kind, &self.name, text, "");
    }

    /// Records an event about `resource`. Returns its id, which later events can name as their `cause`.
    pub fn note_about(&self, kind: EventCode, resource: &str, text: Fact, cause: &str) -> String {
        self.add_now(kind.as_str(), resource, text, cause)
    }

    /// Records an error that no caller waits for, under the code of that error. `None` is this node.
    pub fn note_problem(&self, resource: Option<&str>, problem: &Problem) {
        self.add_now(&problem.code, resource.unwrap_or(&self.name), problem.observed(), "");
    }

    fn add_now(&self, kind: &str, resource: &str, text: Fact, cause: &str) -> String {
        self.add(Record {
            time_unix_ms: now_ms(),
            node: self.node.0,
            kind: kind.into(),
            resource: resource.into(),
            cause: cause.into(),
            ..Record::saying(text)
        })
    }

    /// Records an event with the caller's timestamp, which may be in the past. Assigns and returns its id.
    pub fn add(&self, record: Record) -> String {
        let id = {
            let mut inner = self.lock();
            inner.counter += 1;
            format!("n{}-{:x}-{}", record.node, inner.run, inner.counter)
        };
        self.put(Record { id: id.clone(), ..record });
        id
    }

    /// Adds a record, without the secrets in its text. Skips duplicates that come from replaying the log after a restart.
    pub fn put(&self, record: Record) {
        let record = record.redacted();
        if record.late && self.lock().records.iter().any(|known| known.is_same(&record)) {
            return;
        }
        if !self.shared.has_journald {
            let Record { kind, resource, cause, text, .. } = &record;
            tracing::info!(%kind, %resource, %cause, "{text}");
        }
        self.enqueue(ToDisk::Write(Box::new(record.clone())));
        let mut inner = self.lock();
        keep(&mut inner.records, record.clone());
        if record.is_of_incident() {
            keep(&mut inner.incidents, record.clone());
        }
        // No follower is listening: nothing to do.
        let _ = self.shared.follow.send(record);
    }

    /// Adds an observation to the record of incidents. It is no event, so it does not enter the journal.
    pub fn observe(&self, record: Record) {
        let record = record.redacted();
        self.enqueue(ToDisk::Write(Box::new(record.clone())));
        keep(&mut self.lock().incidents, record);
    }

    /// The last `n` entries of the record of incidents, oldest first.
    #[must_use]
    pub fn incidents(&self, n: usize) -> Vec<Record> {
        let inner = self.lock();
        inner.incidents.iter().skip(inner.incidents.len().saturating_sub(n)).cloned().collect()
    }

    /// The last `n` records, oldest first, and a subscription to later ones.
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
    fn run(mut self, mut incidents: Self, orders: &Receiver<ToDisk>) {
        while let Ok(order) = orders.recv() {
            match order {
                ToDisk::Write(record) => {
                    let (is_event, has_room) = (record.observation.is_none(), self.has_room());
                    if let Some(journald) = self.journald.as_mut().filter(|_| is_event) {
                        journald.send(&record);
                    }
                    if has_room && is_event {
                        self.write(&record);
                    }
                    if has_room && record.is_of_incident() {
                        incidents.write(&record);
                    }
                }
                ToDisk::SetSpaceCheck(has_room) => self.has_room = Some(has_room),
            }
        }
    }

    fn has_room(&self) -> bool {
        self.has_room.as_ref().is_none_or(|has_room| has_room())
    }

    fn write(&mut self, record: &Record) {
        let Ok(mut line) = serde_json::to_vec(record) else { return };
        line.push(b'\n');
        if self.file.is_none() {
            self.file = append_to(&self.path);
        }
        let written = self.file.as_mut().map(|f| f.write_all(&line).and_then(|()| f.metadata()));
        match written {
            Some(Ok(meta)) if meta.len() > FILE_MAX => self.rotate(),
            Some(Ok(_)) | None => {}
            // The event stays in memory, and the next one opens the file again.
            Some(Err(_)) => self.file = None,
        }
    }

    fn rotate(&mut self) {
        // If the rename fails, the file keeps growing.
        if std::fs::rename(&self.path, self.path.with_extension("1.jsonl")).is_ok() {
            self.file = append_to(&self.path);
        }
    }
}

fn keep(records: &mut VecDeque<Record>, record: Record) {
    if records.len() == KEPT {
        records.pop_front();
    }
    records.push_back(record);
}

/// Opens the record of incidents, and adds the later `events`, which an earlier version of Farm has written.
fn open_incidents(dir: &Path, events: &VecDeque<Record>) -> (JournalFile, VecDeque<Record>) {
    let path = dir.join("incidents.jsonl");
    let newer = read_back(&path);
    let mut kept =
        if newer.len() < KEPT { read_back(&path.with_extension("1.jsonl")) } else { VecDeque::new() };
    for record in newer {
        keep(&mut kept, record);
    }
    let mut file = JournalFile { file: append_to(&path), path, has_room: None, journald: None };
    let last = kept.iter().map(|record| record.time_unix_ms).max();
    for event in events.iter().filter(|event| event.is_of_incident() && Some(event.time_unix_ms) > last) {
        file.write(event);
        keep(&mut kept, event.clone());
    }
    (file, kept)
}

/// Opens the file for appending and starts a new line, because the previous run may have died in the middle of one.
fn append_to(path: &Path) -> Option<File> {
    let opened = farm_files::open(path, File::options().append(true));
    let mut file =
        opened.inspect_err(|error| tracing::warn!(%error, "events are kept in memory only")).ok()?;
    let torn = file.metadata().is_ok_and(|m| m.len() > 0);
    if torn { file.write_all(b"\n").ok().map(|()| file) } else { Some(file) }
}

fn read_back(path: &Path) -> VecDeque<Record> {
    let Ok(file) = File::open(path) else { return VecDeque::new() };
    let lines = BufReader::new(file).split(b'\n').map_while(Result::ok);
    let mut records: VecDeque<Record> = lines.filter_map(|l| serde_json::from_slice(&l).ok()).collect();
    let extra = records.len().saturating_sub(KEPT);
    // Earlier versions stored events without redacting them.
    records.drain(extra..).map(Record::redacted).collect()
}

/// Wall clock in milliseconds since 1970, for display.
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
            let cause = journal.note_about(EventCode::NodeSilent, "node2", "node2 is silent".into(), "");
            journal.note_about(EventCode::BucketsMoved, "web", "its buckets move".into(), &cause);
            cause
        };
        let (records, _) = Journal::open(dir.path(), "node1").tail(10);
        assert_eq!(records.len(), 2);
        assert_eq!(records[1].cause, cause);
        assert_ne!(records[0].id, records[1].id);
    }

    fn incident_kinds(dir: &Path) -> Vec<String> {
        Journal::open(dir, "node1").incidents(KEPT).into_iter().map(|record| record.kind).collect()
    }

    #[test]
    fn other_events_do_not_push_an_incident_out() {
        let dir = tempfile::tempdir().expect("tempdir");
        let journal = Journal::open(dir.path(), "node1");
        journal.note_about(EventCode::NodeSilent, "node2", "node2 does not respond".into(), "");
        let observation = Some(v1::Observation::default());
        journal.observe(Record { kind: "disk_full".into(), observation, ..Record::default() });
        assert_eq!(journal.tail(10).0.len(), 1, "an observation is no event");
        for _ in 0..KEPT {
            journal.note(EventCode::ScriptLog, "a line".into());
        }
        assert_eq!(journal.incidents(10).len(), 2);
        drop(journal);
        assert_eq!(incident_kinds(dir.path()), ["node_silent", "disk_full"]);
    }

    #[test]
    fn a_record_of_the_first_version_opens() {
        let dir = tempfile::tempdir().expect("tempdir");
        let line = r#"{"id":"node1-5-0","time_unix_ms":5,"node":1,"kind":"clients_unserved","resource":"shop","text":"","cause":"","index":0,"epoch":0,"also":["node2"],"late":true,"isolated":true,"inexact":true,"observation":{"next":"","unserved_permille":333,"ended":false}}"#;
        std::fs::write(dir.path().join("incidents.1.jsonl"), line).expect("written");
        let record = Journal::open(dir.path(), "node1").incidents(1).remove(0);
        assert!(record.isolated && record.inexact, "{record:?}");
        assert_eq!(record.observation.map(|observation| observation.unserved_permille), Some(333));
    }

    #[test]
    fn the_events_of_an_earlier_version_enter_the_record_once() {
        let dir = tempfile::tempdir().expect("tempdir");
        Journal::open(dir.path(), "node1").note(EventCode::QuorumLost, "node1 lost quorum".into());
        std::fs::remove_file(dir.path().join("incidents.jsonl")).expect("it was written");
        for _ in 0..2 {
            assert_eq!(incident_kinds(dir.path()), ["quorum_lost"]);
        }
    }

    #[test]
    fn replayed_events_are_recorded_once() {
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
    fn writing_resumes_after_a_full_disk() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("events.jsonl");
        let full = File::options().write(true).open("/dev/full").expect("a device that is always full");
        let mut file = JournalFile { journald: None, path: path.clone(), file: Some(full), has_room: None };
        let [lost, kept] = ["lost", "kept"].map(|kind| Record { kind: kind.into(), ..Record::default() });
        file.write(&lost);
        file.write(&kept);
        assert_eq!(read_back(&path), [kept]);
    }

    #[test]
    fn a_torn_line_costs_only_itself() {
        let dir = tempfile::tempdir().expect("tempdir");
        Journal::open(dir.path(), "node1").note_about(EventCode::Left, "b", "c".into(), "");
        let path = dir.path().join("events.jsonl");
        let mut bytes = std::fs::read(&path).expect("written");
        bytes.extend_from_slice(b"{\"id\":\"half of a character: \xc3");
        std::fs::write(&path, bytes).expect("torn");
        Journal::open(dir.path(), "node1").note_about(EventCode::Restored, "b", "c".into(), "");
        let kinds: Vec<String> =
            Journal::open(dir.path(), "node1").tail(10).0.into_iter().map(|r| r.kind).collect();
        assert_eq!(kinds, ["left", "restored"]);
    }
}
