//! Writes this node's record of incidents, and reads those of all nodes for `farmctl why` and the status.

mod list;
mod overruled;

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use farm_core::id::NodeId;
use farm_core::incident::{Bound, Entry, Interruption, Known, Observation, Question, Story, story};
use farm_core::observation::{EarlierOwners, Recorder, module_names, moved_shares, shares};
use farm_core::state::ClusterState;
use farm_core::time::{BootTime, Span, UnixTime};
use farm_proto::v1;
use farm_telemetry::journal::{Journal, KEPT, Record, now_ms};
use farm_wire::{coded, fact_from_wire};
use futures::future::join_all;
pub use list::IncidentList;
use tokio::time::{sleep, timeout};

use super::Health;
use super::events::MergedEvents;
use super::status::only_conditions;

/// Interval between observations. It is the precision of the times of a share.
const OBSERVE_EVERY: Duration = Duration::from_millis(500);
/// Entries per node that `why` reads: some dozens of incidents.
const WHY_ENTRIES: u64 = 1000;
/// Entries per node that the status reads. It shows only one incident.
const STATUS_ENTRIES: u64 = 200;
/// The status keeps its previous incident if the records take longer, because a user is waiting.
const STATUS_TIMEOUT: Duration = Duration::from_millis(250);
/// The status reads the records again after this time, or when the conditions have changed.
const STATUS_AGE_MAX: Span = Span::seconds(2);
/// The status shows a finished incident for a day, in ms.
const SHOWN_FOR: u64 = 86_400_000;

/// The incident that the status showed last.
#[derive(Default)]
pub struct ShownIncident {
    read_at: BootTime,
    /// The codes of the conditions at that time.
    codes: Vec<String>,
    incident: Option<v1::Incident>,
}

/// Records conditions and unserved shares. The leader does so for the farm, and a node without a lease for itself.
pub async fn record_observations(health: Arc<Health>, journal: Journal) {
    let write = |entry: Entry| journal.observe(stored(entry, health.cluster.me()));
    let stored_entry = |record: Record| {
        from_wire(UnixTime(record.time_unix_ms), &v1::Event::from(record), health.name.clone())
    };
    let earlier: Vec<Entry> = journal.incidents(KEPT).into_iter().map(stored_entry).collect();
    Recorder::resume(&earlier).into_iter().for_each(write);
    let mut recorder = Recorder::default();
    let (mut before, mut observed_at) = (health.cluster.snapshot(), UnixTime(now_ms()));
    loop {
        sleep(OBSERVE_EVERY).await;
        let current = health.cluster.snapshot();
        let observes = health.cluster.leads() || !health.lease.is_valid();
        let conditions = if observes { Some(only_conditions(&health, &current.state).await) } else { None };
        let now = UnixTime(now_ms());
        // Not `current`, because buckets may have moved while the conditions were collected.
        if !Arc::ptr_eq(&before, &health.cluster.snapshot()) {
            earlier_owners(&health).note(&before.state, observed_at);
        }
        let found = conditions.map(|conditions| {
            let mut found = observed(&health, &without_arrivals(&health, &current.state, conditions), now);
            let moved =
                moved_shares(&before.state, &earlier_owners(&health), &found, &observer(&health, now));
            found.extend(moved);
            found
        });
        (before, observed_at) = (current, now);
        recorder.observe(now, found).into_iter().for_each(write);
    }
}

/// A node that joins has no lease at first, and no clients. That is no incident.
fn without_arrivals(
    health: &Health,
    state: &ClusterState,
    mut conditions: Vec<v1::Condition>,
) -> Vec<v1::Condition> {
    let has_clients = |name: &str| state.owners().into_iter().any(|owner| state.name_of(owner) == name);
    let history = health.history.lock().unwrap_or_else(PoisonError::into_inner);
    conditions.retain(|condition| !history.is_arrival(condition) || has_clients(&condition.resource));
    conditions
}

fn earlier_owners(health: &Health) -> MutexGuard<'_, EarlierOwners> {
    health.earlier_owners.lock().unwrap_or_else(PoisonError::into_inner)
}

fn observer(health: &Health, now: UnixTime) -> Entry {
    Entry { at: now, node: health.name.clone(), isolated: !health.lease.is_valid(), ..Entry::default() }
}

/// The `conditions`, and the shares of clients that are not served.
fn observed(health: &Health, conditions: &[v1::Condition], now: UnixTime) -> Vec<Entry> {
    let snapshot = health.cluster.snapshot();
    let state = &snapshot.state;
    let observer = observer(health, now);
    let is_node = |name: &&String| state.nodes.values().any(|node| node.name == **name);
    let condition = |(position, c): (usize, &v1::Condition)| {
        let resource = resource(&c.resource, &health.name);
        let names = names(c.coded_cause.as_ref(), &resource);
        let place = [&resource].into_iter().chain(&names).find(is_node).cloned();
        Entry {
            at: UnixTime(now.0.saturating_sub(c.since_ms)),
            id: format!("condition-{position}"),
            kind: c.code.clone(),
            resource,
            text: fact_from_wire(&c.cause, c.coded_cause.as_ref()),
            names,
            also: Vec::from_iter(place),
            observation: Some(Observation { next: c.next.clone(), ..Observation::default() }),
            ..observer.clone()
        }
    };
    let mut found: Vec<Entry> = conditions.iter().enumerate().map(condition).collect();
    let unserved = shares(state, &earlier_owners(health), &found, &observer);
    found.extend(unserved);
    found
}

/// Explains an incident.
pub(super) async fn why(health: &Health, request: v1::WhyRequest) -> v1::WhyResponse {
    let snapshot = health.cluster.snapshot();
    let state = &snapshot.state;
    let nodes: Vec<NodeId> = state.nodes.keys().copied().collect();
    let records = Records::fetch(health, &nodes, WHY_ENTRIES).await;
    let at = (request.at_ms > 0).then_some(UnixTime(request.at_ms));
    let question = Question { about: aliases(state, &request.about), at };
    let status = health.status().await;
    let Some(story) = records.story(health, &status, &question) else {
        let events = || records.merged.events.iter().map(|(_, event)| event);
        let is_known = |name: &String| {
            events().any(|event| event.resource == *name || event.also.contains(name))
                || status.conditions.iter().any(|condition| condition.resource == *name)
                || is_node_or_module(state, name)
        };
        let unknown = !question.about.is_empty() && !question.about.iter().any(is_known);
        return v1::WhyResponse { silent: records.silent, unknown, ..v1::WhyResponse::default() };
    };
    let ids: BTreeSet<&str> = story.events.iter().map(|event| event.id.as_str()).collect();
    let events = records.merged.events.into_iter().map(|(_, event)| event);
    let events = events.filter(|event| ids.contains(event.id.as_str())).collect();
    let incident = Some(to_wire(&story));
    v1::WhyResponse {
        lines: story.lines,
        next: story.next,
        events,
        silent: records.silent,
        unknown: false,
        incident,
    }
}

/// The current incident or a recent one, from the nodes that have responded for `status`.
pub(super) async fn recent(health: &Health, status: &v1::StatusResponse) -> Option<v1::Incident> {
    let shown = || health.incident.lock().unwrap_or_else(PoisonError::into_inner);
    let codes: Vec<String> = status.conditions.iter().map(|condition| condition.code.clone()).collect();
    {
        let (mut shown, now) = (shown(), farm_lease::now());
        if shown.codes == codes && now.since(shown.read_at) < STATUS_AGE_MAX {
            return shown.incident.clone();
        }
        (shown.read_at, shown.codes) = (now, codes);
    }
    let responding = status.nodes.iter().filter(|entry| entry.lease_known);
    let nodes: Vec<NodeId> = responding.filter_map(|entry| Some(NodeId(entry.node.as_ref()?.id))).collect();
    if let Ok(records) = timeout(STATUS_TIMEOUT, Records::fetch(health, &nodes, STATUS_ENTRIES)).await {
        let is_recent =
            |s: &Story| s.is_open || now_ms().saturating_sub(s.end.unwrap_or(s.cause.at).0) < SHOWN_FOR;
        let story = records.story(health, status, &Question::default()).filter(is_recent);
        shown().incident = story.as_ref().filter(|s| s.is_request() || s.is_failure()).map(to_wire);
    }
    shown().incident.clone()
}

/// The records of several nodes, on one clock.
struct Records {
    merged: MergedEvents,
    /// The members whose record is missing.
    silent: Vec<String>,
    /// The nodes of an earlier version, which sent their events instead.
    unrecorded: Vec<String>,
    /// Before this Unix time, a node has more entries than it has sent.
    complete_since: u64,
}

impl Records {
    async fn fetch(health: &Health, nodes: &[NodeId], last: u64) -> Self {
        let asked = nodes.iter().map(|node| async { (*node, health.peers.incidents(*node, last).await) });
        let answers = join_all(asked).await;
        let snapshot = health.cluster.snapshot();
        let mut silent: BTreeSet<NodeId> = snapshot.state.nodes.keys().copied().collect();
        let (mut journals, mut unrecorded, mut complete_since) = (Vec::new(), Vec::new(), 0);
        for (node, answer) in answers {
            let Ok(answer) = answer else { continue };
            silent.remove(&node);
            unrecorded.extend((!answer.incidents).then(|| snapshot.state.name_of(node)));
            let oldest = answer.events.first().filter(|_| answer.events.len() as u64 >= last);
            complete_since = oldest.map_or(0, |event| event.time_unix_ms).max(complete_since);
            journals.push((node, answer.events));
        }
        overruled::remove_lost_histories(&mut journals, &snapshot.state);
        let merged = MergedEvents::of(journals, health.cluster.me());
        Self { merged, silent: snapshot.state.names(&silent), unrecorded, complete_since }
    }

    fn story(&self, health: &Health, status: &v1::StatusResponse, question: &Question) -> Option<Story> {
        self.with_known(health, status, |known| story(known, question))
    }

    /// Passes the records to `read`, with what this node observes now.
    fn with_known<T>(
        &self,
        health: &Health,
        status: &v1::StatusResponse,
        read: impl FnOnce(&Known<'_>) -> T,
    ) -> T {
        let snapshot = health.cluster.snapshot();
        let entry = |(at, event): &(UnixTime, v1::Event)| {
            from_wire(*at, event, snapshot.state.name_of(NodeId(event.node)))
        };
        let record: Vec<Entry> = self.merged.events.iter().map(entry).collect();
        let on_common_clock = |at: UnixTime| UnixTime(at.0.saturating_add_signed(-self.merged.ahead));
        let now = UnixTime(now_ms());
        let mut live = observed(health, &status.conditions, now);
        live.iter_mut().for_each(|entry| entry.at = on_common_clock(entry.at));
        let (silent, unrecorded) = (self.silent.as_slice(), self.unrecorded.as_slice());
        read(&Known { record: &record, live: &live, silent, unrecorded, now: on_common_clock(now) })
    }
}

fn from_wire(at: UnixTime, event: &v1::Event, node: String) -> Entry {
    let observation = |v1::Observation { next, unserved_permille, ended }: v1::Observation| Observation {
        next,
        unserved_permille,
        ended,
    };
    Entry {
        at,
        id: event.id.clone(),
        kind: event.kind.clone(),
        resource: resource(&event.resource, &node),
        node,
        text: fact_from_wire(&event.text, event.coded_text.as_ref()),
        names: names(event.coded_text.as_ref(), &event.resource),
        cause: event.cause.clone(),
        also: event.also.clone(),
        observation: event.observation.clone().map(observation),
        isolated: event.isolated,
        inexact: event.inexact,
    }
}

fn stored(entry: Entry, me: NodeId) -> Record {
    let Observation { next, unserved_permille, ended } = entry.observation.unwrap_or_default();
    Record {
        id: entry.id,
        time_unix_ms: entry.at.0,
        node: me.0,
        kind: entry.kind,
        resource: entry.resource,
        cause: entry.cause,
        also: entry.also,
        late: true,
        observation: Some(v1::Observation { next, unserved_permille, ended }),
        isolated: entry.isolated,
        inexact: entry.inexact,
        ..Record::saying(entry.text)
    }
}

fn to_wire(story: &Story) -> v1::Incident {
    let interruption = |gap: &Interruption| v1::Interruption {
        module: gap.module.clone(),
        unserved_permille: gap.permille,
        began_ms: gap.from.0,
        ended_ms: gap.to.map_or(0, |to| to.0),
        at_least: gap.bound == Bound::AtLeast,
        at_most: gap.bound == Bound::AtMost,
        view_of: gap.view_of.clone(),
    };
    v1::Incident {
        began_ms: story.cause.at.0,
        ended_ms: story.end.map_or(0, |end| end.0),
        open: story.is_open,
        code: story.cause.kind.clone(),
        cause: story.cause.text.text.clone(),
        coded_cause: coded(&story.cause.text),
        resources: story.resources.clone(),
        clients: story.clients.text.clone(),
        coded_clients: coded(&story.clients),
        interruptions: story.interruptions.iter().map(interruption).collect(),
    }
}

/// The resource `filter` stands for the node that reports it.
fn resource(resource: &str, node: &str) -> String {
    if resource == "filter" { node.into() } else { resource.into() }
}

/// The names in a sentence. One without a code is taken to name its resource only.
fn names(coded: Option<&v1::Fact>, resource: &str) -> Vec<String> {
    coded.map_or_else(|| vec![resource.into()], |fact| fact.names().map(String::from).collect())
}

fn is_node_or_module(state: &ClusterState, name: &str) -> bool {
    state.nodes.values().any(|node| node.name == name) || state.modules.keys().any(|module| module.0 == name)
}

/// All names for `about`: a module is also known by its virtual IPs and services, and a node by its addresses.
fn aliases(state: &ClusterState, about: &str) -> BTreeSet<String> {
    if about.is_empty() {
        return BTreeSet::new();
    }
    let node = state.nodes.values().find(|node| node.addresses.values().any(|ip| ip.to_string() == about));
    let modules = state.modules.iter().map(|(name, module)| module_names(name, module));
    let name = node.map_or_else(|| about.to_owned(), |node| node.name.clone());
    modules.filter(|names| names.contains(about)).flatten().chain([name]).collect()
}
