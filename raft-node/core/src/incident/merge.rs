//! Merges the records of all nodes into incidents, in one pass. A fault joins the lasting incident of its resource, or begins
//! a new one.

use std::collections::{BTreeMap, BTreeSet};

use super::{ALL_CLIENTS, Entry};
use crate::code::ConditionCode::{AcceptQueueFull, ConnectionsFailing, ConnectionsRetried};
use crate::code::EventCode::{
    BucketsActivated, BucketsMoved, CheckDown, ClientsReset, ContestLost, KeeperFailed, LeaseLost,
    ModuleOpened, ModuleUnusable, NodeAway, NodeIdle, NodeLeaving, NodeSilent, QuorumLost, Rejoining,
    ScriptFailed, TakenOver,
};
use crate::code::{EventCode, EventRow, Part};
use crate::time::UnixTime;

/// An event this many ms after the last fault of an incident begins another one.
pub(super) const QUIET: u64 = 30_000;
/// Faults within this many ms have one cause, because clocks differ and a failure is noticed before its cause is.
pub(super) const TOGETHER: u64 = 2_000;
/// P7: the largest error in ms of the recorded start or end of an outage.
pub(super) const PRECISION: u64 = 1_000;
/// By this many ms the corrected times of two nodes may differ.
pub(super) const CLOCK_ERROR: u64 = 200;
/// An hour: the longest time from a fault to its condition, for example after four starts that hang.
pub(super) const REACH: u64 = 3_600_000;
/// A quorum moves the buckets of a node within this many ms of the end of its lease, even after an election.
const FAILOVER: u64 = 5_000;
/// A request or a change is shown with a fault that follows within this many ms.
const LEAD: u64 = 60_000;
/// The number of recent incidents that an entry can join. It keeps the pass linear.
const CANDIDATES: usize = 256;

/// An entry with the one that ends it.
#[derive(Clone, Copy)]
pub(super) struct Period<'r> {
    pub entry: &'r Entry,
    pub end: Option<&'r Entry>,
    /// It is observed now.
    pub is_live: bool,
}

impl Period<'_> {
    /// Whether it lasts throughout `other`.
    fn covers(&self, other: &Self) -> bool {
        let times = |period: &Self| (period.entry.at.0, period.end.map_or(u64::MAX, |end| end.at.0));
        let ((from, until), (start, end)) = (times(self), times(other));
        from < end.min(start + PRECISION) && start.max(end.saturating_sub(PRECISION)) < until
    }

    /// Whether the `losses` of leases show that no part of the farm had a quorum during it: a node had lost its quorum, and
    /// half of the nodes that it missed had no lease either.
    fn lacks_any_quorum(&self, losses: &[&Self]) -> bool {
        let covering: Vec<&Entry> =
            losses.iter().filter(|loss| loss.covers(self)).map(|loss| loss.entry).collect();
        let has_no_lease = |node: &&String| covering.iter().any(|loss| loss.node == **node);
        let mut missed = covering.iter().map(|loss| &loss.also).filter(|nodes| !nodes.is_empty());
        missed.any(|nodes| nodes.iter().filter(has_no_lease).count() * 2 >= nodes.len())
    }
}

/// How the true length of an interruption compares with the recorded one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Bound {
    /// Farm saw its start and its end.
    Exact,
    /// It had ended when the daemon started again.
    AtMost,
    /// It had begun before a node observed it, or the node stopped observing.
    AtLeast,
}

/// A time in which clients of a module were not served.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Interruption {
    /// The module.
    pub module: String,
    /// Its clients that were not served, in thousandths.
    pub permille: u32,
    /// The start.
    pub from: UnixTime,
    /// The end; `None` while it lasts.
    pub to: Option<UnixTime>,
    /// Whether these times are exact.
    pub bound: Bound,
    /// The isolated node whose view this is; empty if a node with a quorum saw it.
    pub view_of: String,
    /// The resources whose incidents share it.
    pub(super) concerns: Vec<String>,
}

impl Interruption {
    /// Whether both concern all clients of one module, and differ only in their times.
    pub(super) fn is_alike(&self, other: &Self) -> bool {
        self.permille.min(other.permille) >= ALL_CLIENTS
            && (&self.module, &self.view_of, self.bound) == (&other.module, &other.view_of, other.bound)
            && self.to.is_some() == other.to.is_some()
    }

    /// Whether one of the two ends about when the other begins, for as many clients of the same module.
    pub(super) fn borders_on(&self, other: &Self) -> bool {
        let precedes = |a: &Self, b: &Self| {
            a.from.0 + TOGETHER < b.from.0 && a.to.is_some_and(|to| to.0.abs_diff(b.from.0) <= TOGETHER)
        };
        (&self.module, self.permille) == (&other.module, other.permille)
            && (precedes(self, other) || precedes(other, self))
    }
}

/// One incident.
pub(super) struct Incident<'r> {
    pub cause: &'r Entry,
    /// The request or change just before it.
    pub lead: Option<&'r Entry>,
    /// Its faults or requests, in order.
    pub faults: Vec<Period<'r>>,
    /// Its events, with the actions that followed, in order.
    pub events: Vec<&'r Entry>,
    /// What failed, the nodes on which it did, and the modules whose clients it affected.
    pub resources: BTreeSet<&'r str>,
    pub places: BTreeSet<&'r str>,
    pub modules: BTreeSet<&'r str>,
    pub interruptions: Vec<Interruption>,
    /// The time of its last fault, and the time until which it lasts.
    pub last: u64,
    pub until: u64,
}

/// The incidents in the order of their start. `live` is what the reading node observes now.
pub(super) fn merge<'r>(record: &'r [Entry], live: &'r [Entry]) -> Vec<Incident<'r>> {
    let periods = without_refuted(periods(record, live));
    let mut incidents: Vec<Incident<'r>> = Vec::new();
    // The id of the latest move away from each node. It causes the resets there, even after a long drain.
    let mut moves: BTreeMap<&str, &str> = BTreeMap::new();
    for (position, period) in periods.iter().enumerate() {
        let (entry, part) = (period.entry, period.entry.part());
        if entry.kind == BucketsMoved {
            moves.extend(entry.subjects().map(|node| (node, entry.id.as_str())));
        }
        let moved = moves.get(entry.resource.as_str()).filter(|_| entry.kind == ClientsReset);
        let cause = moved.copied().unwrap_or(&entry.cause);
        let from = incidents.len().saturating_sub(CANDIDATES);
        let (is_fault, is_request) = (matches!(part, Part::Fault(_)), part == Part::Asked);
        let home =
            (from..incidents.len()).rev().find(|i| (is_fault || is_request) && incidents[*i].admits(entry));
        if !is_fault || entry.kind == QuorumLost {
            for (i, incident) in incidents.iter_mut().enumerate().skip(from) {
                if Some(i) != home && incident.leads_to(entry, cause) {
                    incident.events.push(entry);
                    let moved = entry.also.iter().filter(|_| entry.kind == BucketsMoved);
                    incident.modules.extend(moved.map(String::as_str));
                }
            }
        }
        if let Some(home) = home {
            incidents[home].add(*period);
        } else if is_fault || is_request {
            let mut incident = Incident { lead: lead(&periods[..position], entry), ..Incident::new(*period) };
            if entry.is(&[QuorumLost, LeaseLost]) {
                let failover = early_failover(&periods, position);
                incident.modules.extend(failover.iter().flat_map(|event| &event.also).map(String::as_str));
                incident.events.splice(..0, failover);
            }
            incidents.push(incident);
        }
    }
    let with_quorum: Vec<&Period<'_>> =
        periods.iter().filter(|p| p.entry.observation.is_some() && !p.entry.isolated).collect();
    let losses: Vec<&Period<'_>> = periods.iter().filter(|p| p.entry.is(&[QuorumLost, LeaseLost])).collect();
    for incident in &mut incidents {
        incident.cause = incident.likeliest_cause(&losses);
        incident.interruptions = incident.unserved(&with_quorum, &losses);
    }
    incidents
}

/// Each entry once, in order, with its end: the entry that names it, or the next event that its row names.
fn periods<'r>(record: &'r [Entry], live: &'r [Entry]) -> Vec<Period<'r>> {
    let period = |entry: &'r Entry, is_live: bool| Period { entry, end: None, is_live };
    let red = live.iter().filter(|entry| matches!(entry.part(), Part::Fault(_)));
    let mut all: Vec<Period<'r>> =
        record.iter().map(|entry| period(entry, false)).chain(red.map(|entry| period(entry, true))).collect();
    all.sort_by_cached_key(|period| (period.entry.at, period.entry.is_symptom()));
    // Every node has the events of the log.
    let mut seen = BTreeSet::new();
    all.retain(|period| period.is_live || seen.insert(period.entry.id.clone()));
    // The ends of observations by the id of their start, and the next end by code, resource and place.
    let mut by_id: BTreeMap<&'r str, &'r Entry> = BTreeMap::new();
    let mut next: BTreeMap<(&'r str, &'r str), BTreeMap<&'r str, &'r Entry>> = BTreeMap::new();
    let is_end = |entry: &Entry| entry.observation.as_ref().is_some_and(|observation| observation.ended);
    by_id.extend(record.iter().filter(|entry| is_end(entry)).map(|end| (end.cause.as_str(), end)));
    let ending: BTreeSet<&str> =
        EventCode::ALL.iter().flat_map(|code| code.row().ended_by).map(|code| code.as_str()).collect();
    for period in all.iter_mut().rev() {
        let entry: &'r Entry = period.entry;
        let (kind, resource, place) = (entry.kind.as_str(), entry.resource.as_str(), entry.place());
        if ending.contains(kind) || (is_end(entry) && !entry.inexact) {
            next.entry((kind, resource)).or_default().insert(place, entry);
        } else if entry.observation.is_some() {
            period.end = by_id.get(entry.id.as_str()).copied();
        } else {
            let end = |code: &'r str| -> Option<&'r Entry> {
                let ends = next.get(&(code, resource))?.iter();
                let here = ends.filter(|(node, _)| node.is_empty() || place.is_empty() || **node == place);
                here.map(|(_, end)| *end).min_by_key(|end| end.at)
            };
            let events = EventRow::of(kind).ended_by.iter().filter_map(|code| end(code.as_str()));
            // The event is missing if the leader has changed. The condition with the same code ends all the same.
            period.end = events.min_by_key(|end| end.at).or_else(|| end(kind));
        }
    }
    all.retain(|period| period.entry.part() != Part::Nothing);
    all
}

/// A leader that is cut off reports its peers as unreachable, and never reports their return. These reports are wrong if a
/// node that has kept its quorum reports that leader, or if the log then takes its buckets. Every node has the log,
/// whereas the reporting node may be down. Its other reports end when it has a lease again, unless it has continued alone.
fn without_refuted(mut periods: Vec<Period<'_>>) -> Vec<Period<'_>> {
    let (mut refuted, mut ends) = (BTreeSet::new(), BTreeMap::new());
    for lost in periods.iter().filter(|period| period.entry.kind == QuorumLost) {
        let (node, at) = (&lost.entry.node, lost.entry.at.0);
        let until = lost.end.map_or(u64::MAX, |end| end.at.0).min(at + QUIET);
        let from = periods.partition_point(|period| period.entry.at.0 + TOGETHER < at);
        let events = |code: EventCode| {
            let around = periods[from..].iter().map(|period| period.entry);
            let around = around.take_while(move |entry| entry.at.0 <= until);
            around.filter(move |entry| entry.kind == code && entry.observation.is_none())
        };
        let has_quorum = |name: &String| events(QuorumLost).all(|other| other.node != *name);
        let is_reported =
            events(NodeSilent).any(|report| report.resource == *node && has_quorum(&report.node));
        let own = || events(NodeSilent).filter(|report| report.node == *node);
        let is_replaced = events(BucketsMoved).any(|moved| {
            moved.subjects().any(|name| name == node) && own().all(|report| report.at <= moved.at)
        });
        if is_reported || is_replaced {
            refuted.extend(own().map(|report| &report.id));
        } else if let Some(end) = lost.end.filter(|_| events(TakenOver).next().is_none()) {
            ends.extend(own().map(|report| (&report.id, end)));
        }
    }
    for period in &mut periods {
        let regained = ends.get(&period.entry.id).copied();
        period.end = period.end.into_iter().chain(regained).min_by_key(|end| end.at);
    }
    periods.retain(|period| !refuted.contains(&period.entry.id));
    periods
}

/// The events before `position` of the failover from the node that lost its lease there. The leader moves the buckets before
/// that lease ends, and its own report of the failure is gone if it was replaced later. A planned move is complete before.
fn early_failover<'r>(periods: &[Period<'r>], position: usize) -> Vec<&'r Entry> {
    let lost = periods[position].entry;
    let is_near = |entry: &&Entry| entry.at.0.abs_diff(lost.at.0) <= TOGETHER;
    let before = || periods[..position].iter().rev().map(|period| period.entry).take_while(is_near);
    let after = || periods[position..].iter().map(|period| period.entry).take_while(is_near);
    let is_move =
        |entry: &&Entry| entry.kind == BucketsMoved && entry.subjects().any(|name| name == lost.resource);
    let Some(moved) = before().find(is_move) else { return Vec::new() };
    let is_activation = |entry: &&Entry| {
        entry.kind == BucketsActivated && entry.cause == moved.id && entry.at.0 + CLOCK_ERROR >= lost.at.0
    };
    match before().find(is_activation) {
        Some(activated) => vec![moved, activated],
        None => Vec::from_iter(after().find(is_activation).map(|_| moved)),
    }
}

fn lead<'r>(before: &[Period<'r>], first: &Entry) -> Option<&'r Entry> {
    let mut recent = before.iter().rev().take_while(|period| period.entry.at.0 + LEAD >= first.at.0);
    let found = recent.find(|period| {
        let is_about =
            |name: &str| period.entry.resource == name || period.entry.also.iter().any(|n| n == name);
        matches!(period.entry.part(), Part::Asked | Part::Changed)
            && period.end.is_none_or(|end| end.at >= first.at)
            && first.subjects().any(is_about)
    });
    found.map(|period| period.entry)
}

impl<'r> Incident<'r> {
    pub(super) fn new(first: Period<'r>) -> Self {
        let mut incident = Self {
            cause: first.entry,
            lead: None,
            faults: Vec::new(),
            events: Vec::new(),
            resources: first.entry.subjects().collect(),
            places: BTreeSet::new(),
            modules: BTreeSet::new(),
            interruptions: Vec::new(),
            last: first.entry.at.0,
            until: 0,
        };
        incident.add(first);
        incident
    }

    fn add(&mut self, fault: Period<'r>) {
        let entry = fault.entry;
        let unended = if entry.observation.is_some() { u64::MAX } else { entry.at.0 + QUIET };
        self.until = self.until.max(fault.end.map_or(unended, |end| end.at.0));
        if entry.is_symptom() {
            self.modules.insert(&entry.resource);
        } else {
            self.places.extend(Some(entry.place()).filter(|place| !place.is_empty()));
            self.last = entry.at.0;
        }
        self.events.extend(entry.observation.is_none().then_some(entry));
        self.faults.push(fault);
    }

    pub(super) fn is_request(&self) -> bool {
        self.cause.part() == Part::Asked
    }

    /// Only a condition that holds now keeps an incident open, because the node that would record an end may have died.
    pub(super) fn is_open(&self) -> bool {
        self.faults.iter().any(|fault| fault.is_live)
    }

    /// Whether clients were not served, or had to move.
    pub(super) fn has_affected_clients(&self) -> bool {
        !self.interruptions.is_empty() || self.events.iter().any(|event| event.kind == BucketsMoved)
    }

    pub(super) fn end(&self) -> Option<UnixTime> {
        self.faults.iter().filter_map(|fault| Some(fault.end?.at)).max().filter(|_| !self.is_open())
    }

    fn is_at(&self, place: &str) -> bool {
        place.is_empty() || self.places.is_empty() || self.places.contains(place)
    }

    /// Whether a fault or a request belongs to this incident.
    fn admits(&self, entry: &Entry) -> bool {
        let (at, is_event) = (entry.at.0, entry.observation.is_none());
        let (is_recent, is_together) = (at <= self.last + QUIET, at <= self.last + TOGETHER);
        let has = |name: &str| self.resources.contains(name);
        // A rejoin ends the absence of its node, however long that was.
        if entry.kind == Rejoining && has(&entry.resource) && at <= self.until.saturating_add(TOGETHER) {
            return true;
        }
        if is_event && !is_recent {
            return self.is_repeated_by(entry);
        }
        let (is_about, is_symptom) = (entry.subjects().any(has), entry.is_symptom());
        // A new leader records again what the previous one has recorded.
        let continues = |fault: &Period<'_>| {
            let is_alike = fault.entry.kind == entry.kind || (is_symptom && fault.entry.is_symptom());
            is_alike
                && fault.entry.resource == entry.resource
                && fault.end.is_none_or(|end| at <= end.at.0 + TOGETHER)
        };
        let lasts =
            || at <= self.until.saturating_add(TOGETHER) && (is_recent || self.faults.iter().any(continues));
        if is_symptom {
            let follows = self.modules.contains(entry.resource.as_str()) || entry.also.iter().any(|n| has(n));
            return (is_about || (follows && !entry.is_isolated())) && lasts();
        }
        // A retry belongs to the failure before it, whichever of the failing servers it names.
        let is_retried = |fault: &Period<'_>| {
            fault.entry.kind == ConnectionsFailing && fault.entry.resource == entry.resource
        };
        let is_retry = entry.kind == ConnectionsRetried && at <= self.until.saturating_add(TOGETHER);
        if is_retry && self.faults.iter().any(is_retried) {
            return true;
        }
        if !is_about || self.cause.is_symptom() || !(is_together || self.is_at(entry.place())) {
            return false;
        }
        if self.is_request() || entry.part() == Part::Asked {
            let is_planned =
                self.cause.is(&[NodeAway, NodeLeaving]) && entry.is(&[NodeSilent, NodeIdle, LeaseLost]);
            return (is_planned && at <= self.until) || (self.cause.kind == entry.kind && is_together);
        }
        let awaits_end = |fault: &Period<'_>| {
            let can_end = !EventRow::of(&fault.entry.kind).ended_by.is_empty();
            can_end && fault.end.is_none() && fault.entry.observation.is_none()
        };
        lasts() || (!is_event && at <= self.last + REACH && self.faults.iter().all(awaits_end))
    }

    /// Whether `event` is a further failure of an application that has not recovered since the last one.
    fn is_repeated_by(&self, event: &Entry) -> bool {
        let is_unended = |fault: &Period<'_>| {
            (&fault.entry.kind, fault.entry.place()) == (&event.kind, event.place())
                && fault.end.is_none_or(|end| end.at > event.at)
        };
        event.at.0 <= self.last + REACH
            && self.resources.contains(event.resource.as_str())
            && EventRow::of(&event.kind).ended_by.contains(&ModuleOpened)
            && self.faults.iter().rev().take(CANDIDATES).any(is_unended)
    }

    /// Whether other nodes have taken the clients of the node that recorded `view`. A move alone does not prove that, because
    /// the log may work while leases do not. Nor does a late one that came only when that node had its quorum again.
    fn has_replaced(&self, view: &Period<'r>, losses: &[&Period<'r>]) -> bool {
        let (node, began) = (&view.entry.node, view.entry.at.0);
        let loss =
            losses.iter().rfind(|loss| loss.entry.node == *node && loss.entry.at.0 <= began + PRECISION);
        let is_late = |moved: &Entry| {
            let has_returned = |end: &Entry| end.at.0 <= moved.at.0 + PRECISION;
            loss.is_some_and(|loss| {
                loss.entry.at.0 + FAILOVER < moved.at.0 && loss.end.is_some_and(has_returned)
            })
        };
        let mut moves = self.events.iter().filter(|event| event.kind == BucketsMoved);
        moves.any(|event| event.subjects().any(|name| name == node) && !is_late(event))
            && !view.lacks_any_quorum(losses)
    }

    /// Whether an event is an action or a consequence of this incident. `cause` is the id of the entry that caused it, or empty.
    fn leads_to(&self, entry: &Entry, cause: &str) -> bool {
        let (at, has) = (entry.at.0, |name: &str| self.resources.contains(name));
        let is_named = entry.also.iter().any(|name| has(name));
        if !cause.is_empty() && self.events.iter().rev().any(|event| event.id == cause) {
            true
        } else if entry.kind == BucketsMoved {
            let lost =
                |node: &str| has(node) || (is_named && (self.is_request() || self.places.contains(node)));
            at <= self.until.min(self.last + QUIET) && entry.subjects().any(lost)
        } else if entry.kind == QuorumLost {
            at <= self.until && is_named
        } else {
            at <= self.until.saturating_add(TOGETHER)
                && entry.subjects().any(has)
                && (self.is_at(entry.place()) || entry.also.iter().any(|node| self.is_at(node)))
        }
    }

    /// The fault with the best rank among the first ones. While the incident is open, a fault that has ended is not its cause,
    /// and a failed start is, whatever stopped the application before.
    fn likeliest_cause(&self, losses: &[&Period<'r>]) -> &'r Entry {
        let is_open = self.is_open();
        let faults = || self.faults.iter().filter(|fault| !self.is_request() && !fault.entry.is_symptom());
        let lasting = || faults().filter(|fault| is_open && fault.end.is_none()).map(|fault| fault.entry);
        if let Some(last) = lasting().rfind(|entry| entry.is(&[ScriptFailed, KeeperFailed, ModuleUnusable])) {
            return lasting().find(|entry| entry.text == last.text).unwrap_or(last);
        }
        let first = lasting().next().unwrap_or(self.cause);
        let near = faults().filter(|fault| {
            let counts = !is_open || fault.end.is_none() || fault.entry.kind == first.kind;
            counts && fault.entry.at.0.abs_diff(first.at.0) <= TOGETHER
        });
        // A node that was cut off blames the others.
        let is_view = |fault: &Period<'r>| {
            fault.entry.is(&[QuorumLost, ContestLost]) && self.has_replaced(fault, losses)
        };
        let best = near.min_by_key(|fault| (is_view(fault), fault.entry.part(), !fault.is_live));
        best.map_or(self.cause, |fault| fault.entry)
    }

    /// The view of an isolated node does not count if other nodes had a quorum: they took its clients, or recorded its failure.
    fn unserved(&self, with_quorum: &[&Period<'_>], losses: &[&Period<'r>]) -> Vec<Interruption> {
        let is_refuted = |fault: &Period<'r>| {
            let view = fault.entry;
            let is_missed = |other: &&Period<'_>| {
                let overlaps =
                    other.entry.at.0 <= view.at.0 + TOGETHER && other.end.is_none_or(|e| e.at >= view.at);
                other.entry.resource == view.node && other.entry.node != view.node && overlaps
            };
            view.is_isolated() && (self.has_replaced(fault, losses) || with_quorum.iter().any(is_missed))
        };
        let missing = self.faults.iter().filter(|f| f.entry.kind == QuorumLost).flat_map(|f| &f.entry.also);
        let failed: Vec<String> =
            missing.cloned().chain(self.resources.iter().map(|r| (*r).to_owned())).collect();
        // A health check notices a failure only after its interval and its timeout, and an accept queue takes time to fill.
        let is_late =
            self.faults.iter().any(|f| f.entry.kind == CheckDown || f.entry.kind == AcceptQueueFull);
        let interruption = |&Period { entry, end, .. }: &Period<'_>| Interruption {
            module: entry.resource.clone(),
            permille: entry.unserved_permille(),
            from: entry.at,
            to: end.map(|end| end.at),
            bound: match (entry.inexact || is_late, end.filter(|end| end.inexact)) {
                (false, None) => Bound::Exact,
                (false, Some(end)) if end.observation.is_none() => Bound::AtMost,
                _ => Bound::AtLeast,
            },
            view_of: if entry.is_isolated() { entry.node.clone() } else { String::new() },
            concerns: failed.iter().chain(&entry.also).chain([&entry.resource]).cloned().collect(),
        };
        let shares = self.faults.iter().filter(|f| f.entry.unserved_permille() > 0 && !is_refuted(f));
        shares.map(interruption).collect()
    }
}
