//! Chooses the incident that is asked for, and describes it in about ten lines.

use std::collections::BTreeSet;
use std::time::Duration;

use super::merge::{
    Bound, CLOCK_ERROR, Incident, Interruption, PRECISION, Period, QUIET, REACH, TOGETHER, merge,
};
use super::{ALL_CLIENTS, Entry};
use crate::code::EventCode::{
    BucketsActivated, BucketsMoved, CheckDown, ClientsReset, KeeperFailed, LeaseLost, ModuleOpened,
    ProcessDown, QuorumLost, ScriptError, ScriptFailed, ServiceRemoved, ServiceResumed, ServiceStopped,
};
use crate::code::{ConditionCode, EventRow, Fails, Part};
use crate::observation::percent;
use crate::time::UnixTime;
use crate::{Fact, fact};

/// Lines of what followed.
const STEPS: usize = 6;
/// Other open incidents that are named.
const OTHERS: usize = 3;
/// For this many ms after a quorum loss, the nodes that were missing may still be starting.
const SETTLE: u64 = 5_000;

/// Which incident is asked for.
#[derive(Clone, Debug, Default)]
pub struct Question {
    /// All names of a node or a module, its addresses among them; anything when empty.
    pub about: BTreeSet<String>,
    /// The one that clients felt then, or else the last one that had begun; without it, the current or the last one.
    pub at: Option<UnixTime>,
}

/// What the nodes know.
#[derive(Clone, Copy, Debug, Default)]
pub struct Known<'r> {
    /// The records of all nodes that responded, in any order.
    pub record: &'r [Entry],
    /// The conditions and the unserved shares that the reading node observes now.
    pub live: &'r [Entry],
    /// The nodes that did not respond.
    pub silent: &'r [String],
    /// The nodes of an earlier version, which sent their events instead of a record.
    pub unrecorded: &'r [String],
    /// The clock.
    pub now: UnixTime,
}

/// An incident, described.
#[derive(Clone, Debug)]
pub struct Story {
    /// What began it.
    pub cause: Entry,
    /// The nodes and modules that it concerns.
    pub resources: Vec<String>,
    /// A red condition of it holds now.
    pub is_open: bool,
    /// Its end, if that is recorded.
    pub end: Option<UnixTime>,
    /// The times in which clients were not served.
    pub interruptions: Vec<Interruption>,
    /// What clients noticed.
    pub clients: Fact,
    /// Its events, in order.
    pub events: Vec<Entry>,
    /// What to do.
    pub next: String,
    /// All of this for a terminal.
    pub lines: Vec<String>,
}

impl Story {
    /// Whether an operator has asked for it.
    #[must_use]
    pub fn is_request(&self) -> bool {
        self.cause.part() == Part::Asked
    }

    /// Whether something has failed. A new module has no owner yet, which counts only if it lasts or clients feel it.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        let is_start = self.cause.kind == ConditionCode::NoOwner;
        let is_felt =
            !self.interruptions.is_empty() || self.events.iter().any(|event| event.kind == BucketsMoved);
        !self.is_request() && (!is_start || is_felt || self.is_open)
    }
}

/// Describes the incident that is asked for; `None` if there is none.
#[must_use]
pub fn story(known: &Known<'_>, question: &Question) -> Option<Story> {
    let all = merge(known.record, known.live);
    let recorded = choose(&all, question);
    let warning = newer_warning(known, question, recorded);
    Some(describe(&all, warning.as_ref().or(recorded)?, known, question))
}

/// Describes every incident, in the order of their start.
#[must_use]
pub fn stories(known: &Known<'_>) -> Vec<Story> {
    let all = merge(known.record, known.live);
    let own_time = |incident: &Incident<'_>| Question { at: Some(incident.cause.at), ..Question::default() };
    // A new module has no owner before its first start fails, so that failure cannot join the incident.
    let is_explained = |start: &Incident<'_>| {
        let explains = |other: &Incident<'_>| {
            let is_about = other.resources.contains(start.cause.resource.as_str());
            is_about && other.is_open() && !other.cause.is_symptom() && !other.is_request()
        };
        let is_start = start.cause.kind == ConditionCode::NoOwner && start.interruptions.is_empty();
        is_start && start.is_open() && all.iter().any(explains)
    };
    let listed = all.iter().filter(|incident| !is_explained(incident));
    listed.map(|incident| describe(&all, incident, known, &own_time(incident))).collect()
}

fn describe<'r>(
    all: &[Incident<'r>],
    incident: &Incident<'r>,
    known: &Known<'r>,
    question: &Question,
) -> Story {
    let (cause, end, interruptions) = (incident.cause, incident.end(), interruptions(all, incident));
    let (clients, current) = (clients(incident, &interruptions, known), current(incident, known));
    let next = next(incident, current, &interruptions, known);
    let ago = humantime::format_duration(Duration::from_secs(known.now.0.saturating_sub(cause.at.0) / 1000));
    let word = if incident.is_request() { "Requested" } else { "Cause" };
    let mut lines = vec![format!("{word}: {}, {}, {ago} ago", sentence(incident, cause), cause.at)];
    lines.extend(repeats(all, cause));
    lines.extend(steps(incident));
    lines.push(format!("Clients: {clients}"));
    if !known.unrecorded.is_empty() {
        let nodes = listed(known.unrecorded.iter().map(String::as_str).collect());
        lines
            .push(format!("  this is a lower bound: the earlier version of Farm on {nodes} keeps no record"));
    }
    lines.push(match (current, end) {
        (Some(current), _) => format!("Now: {}", current.text),
        (None, Some(end)) => format!("Now: resolved after {}", elapsed(end.0.saturating_sub(cause.at.0))),
        (None, None) => format!("Now: no open problem with {}", cause.resource),
    });
    lines.extend(end.into_iter().flat_map(|_| remaining(incident, known)));
    lines.extend(others(all, incident).filter(|_| question.about.is_empty() && question.at.is_none()));
    lines.push(format!("Next: {next}"));
    let resources: BTreeSet<&str> =
        [&incident.resources, &incident.places, &incident.modules].into_iter().flatten().copied().collect();
    Story {
        cause: cause.clone(),
        resources: resources.into_iter().map(String::from).collect(),
        is_open: incident.is_open(),
        end,
        interruptions,
        clients,
        events: incident.events.iter().map(|event| (*event).clone()).collect(),
        next,
        lines,
    }
}

/// An open incident comes before a finished one, and one that clients feel before the others.
fn choose<'i, 'r>(all: &'i [Incident<'r>], question: &Question) -> Option<&'i Incident<'r>> {
    let names = |names: &BTreeSet<&str>| question.about.iter().any(|name| names.contains(name.as_str()));
    let is_own = |i: &Incident<'_>| question.about.is_empty() || names(&i.resources) || names(&i.places);
    // People read and type times to the second.
    let had_begun = |i: &Incident<'_>| question.at.is_none_or(|at| i.cause.at.0 / 1000 <= at.0 / 1000);
    let asked: Vec<&'i Incident<'r>> =
        all.iter().filter(|i| had_begun(i) && (is_own(i) || names(&i.modules))).collect();
    let is_felt = |i: &Incident<'_>| interruptions(all, i).iter().any(|gap| gap.to.is_none());
    let is_current = |i: &Incident<'_>| match question.at {
        None => i.is_open() && (is_own(i) || is_felt(i)),
        Some(at) => i
            .interruptions
            .iter()
            .any(|gap| gap.from <= at && gap.to.is_none_or(|to| at.0 <= to.0 + PRECISION)),
    };
    let open = asked.iter().copied().filter(|i| is_current(i));
    let urgent = open.max_by_key(|i| {
        let is_felt = is_felt(i);
        let is_view = i.cause.isolated && i.cause.unserved_permille() > 0;
        (is_felt, is_felt && i.cause.kind == QuorumLost, names(&i.resources), !is_view, i.cause.at)
    });
    let last = asked.iter().copied().max_by_key(|i| i.cause.at)?;
    let explains = |i: &Incident<'_>| {
        let at = last.cause.at.0;
        match i.end() {
            None => {
                last.is_request() && !i.is_request() && i.cause.observation.is_none() && at <= i.last + QUIET
            }
            Some(end) => {
                let was_missing = i.cause.kind == QuorumLost && i.cause.also.contains(&last.cause.resource);
                let is_repair = last.is_request() && at <= end.0 + TOGETHER;
                let is_hidden = last.interruptions.is_empty()
                    && i.interruptions
                        .iter()
                        .any(|gap| gap.from.0 <= at + TOGETHER && gap.to >= Some(last.cause.at));
                // An example is the self-test of the tie-break after a rejoin.
                let is_aftermath = last.end().is_some()
                    && !last.is_request()
                    && !last.has_affected_clients()
                    && !i.is_request()
                    && i.has_affected_clients()
                    && at <= end.0 + TOGETHER;
                is_hidden
                    || is_aftermath
                    || !i.interruptions.is_empty() && (is_repair || was_missing && at <= end.0 + SETTLE)
            }
        }
    };
    urgent.or_else(|| asked.iter().copied().rfind(|i| explains(i))).or(Some(last))
}

/// A yellow condition that began after the last incident had ended.
fn newer_warning<'r>(
    known: &Known<'r>,
    question: &Question,
    last: Option<&Incident<'_>>,
) -> Option<Incident<'r>> {
    let is_newer = |warning: &Entry| {
        last.is_none_or(|i| {
            let is_later = warning.at.0 > i.end().map_or(i.last, |end| end.0) + TOGETHER;
            is_later && warning.kind != ConditionCode::Unsteady && current(i, known).is_none()
        })
    };
    let is_asked = |e: &Entry| {
        question.at.is_none() && (question.about.is_empty() || question.about.contains(&e.resource))
    };
    let warnings = known.live.iter().filter(|e| e.part() == Part::Follows && is_asked(e) && is_newer(e));
    warnings
        .max_by_key(|entry| entry.at)
        .map(|entry| Incident::new(Period { entry, end: None, is_live: false }))
}

/// The interruptions of `incident`, and those of other incidents that concerned its resources at the same time. One that
/// borders on an interruption with another cause is a lower bound, because clients may have felt the two as one.
fn interruptions(all: &[Incident<'_>], incident: &Incident<'_>) -> Vec<Interruption> {
    let until = incident.end().map_or(incident.until, |end| end.0);
    let is_other = |a: &Incident<'_>, b: &Incident<'_>| a.faults[0].entry.id != b.faults[0].entry.id;
    let bounded = |own: &Incident<'_>, gap: &Interruption| {
        let mut foreign =
            all.iter().filter(|other| is_other(other, own)).flat_map(|other| &other.interruptions);
        let is_part = gap.bound == Bound::Exact && foreign.any(|next| next.borders_on(gap));
        Interruption { bound: if is_part { Bound::AtLeast } else { gap.bound }, ..gap.clone() }
    };
    let mut found: Vec<Interruption> =
        incident.interruptions.iter().map(|gap| bounded(incident, gap)).collect();
    for other in all.iter().filter(|other| is_other(other, incident)) {
        let shared = other.interruptions.iter().filter(|gap| {
            let overlaps = gap.from.0 <= until && gap.to.map_or(other.is_open(), |to| to > incident.cause.at);
            overlaps && gap.concerns.iter().any(|name| incident.resources.contains(name.as_str()))
        });
        found.extend(shared.map(|gap| bounded(other, gap)));
    }
    found.sort_by_key(|gap| gap.from);
    joined(found, all)
}

/// Joins the records of each outage, because they differ: the event `service_stopped` has the time at which a silent server
/// was given up, and a share the time at which it was last heard. `gaps` are in order.
fn joined(gaps: Vec<Interruption>, all: &[Incident<'_>]) -> Vec<Interruption> {
    let mut joined: Vec<Interruption> = Vec::new();
    for gap in gaps {
        match joined.iter_mut().rfind(|earlier| earlier.is_alike(&gap)) {
            Some(earlier) if earlier.to.is_none_or(|to| !was_served(all, &gap.module, to, gap.from)) => {
                earlier.to = earlier.to.max(gap.to)
            }
            _ => joined.push(gap),
        }
    }
    joined
}

/// Whether clients were served in a pause between two outages. Below the precision of the record, only the log shows that:
/// the module was served again, and stopped again.
fn was_served(all: &[Incident<'_>], module: &str, UnixTime(from): UnixTime, UnixTime(to): UnixTime) -> bool {
    let stops = || {
        let faults = all.iter().flat_map(|incident| &incident.faults);
        faults.filter(|fault| fault.entry.kind == ServiceStopped && fault.entry.resource == module)
    };
    let has_resumed =
        || stops().filter_map(|stop| stop.end).any(|end| end.at.0 <= from && from < end.at.0 + PRECISION);
    let has_stopped = || stops().any(|stop| (to..to + PRECISION).contains(&stop.entry.at.0));
    to >= from + PRECISION || (to > from + CLOCK_ERROR && has_resumed() && has_stopped())
}

fn clients(incident: &Incident<'_>, interruptions: &[Interruption], known: &Known<'_>) -> Fact {
    let (whole, partial): (Vec<&Interruption>, Vec<&Interruption>) =
        interruptions.iter().partition(|gap| gap.permille >= ALL_CLIENTS);
    let is_over = whole.is_empty() && partial.iter().all(|gap| gap.to.is_some());
    let failover = if is_over { failover(incident) } else { None };
    let mut rests: Vec<Interruption> = partial.into_iter().filter_map(|gap| after(gap, &whole)).collect();
    rests.sort_by_key(|gap| gap.from);
    let partial = Vec::from_iter(&rests);
    let all =
        Fact::sequence([unserved(&whole, known), unserved(&partial, known), failover].into_iter().flatten());
    if !all.is_empty() {
        all
    } else if incident.faults.iter().any(|fault| fault.entry.fails() == Fails::Uncounted) {
        fact!("clients_uncounted", "some may not have been served; Farm cannot count them")
    } else {
        fact!("clients_unaffected", "no interruption is recorded")
    }
}

/// What is left of a `share` after the `outages` of all clients during which it began, so that no time counts twice.
fn after(share: &Interruption, outages: &[&Interruption]) -> Option<Interruption> {
    let covering = outages.iter().filter(|outage| outage.module == share.module && outage.from <= share.from);
    let from = covering.filter_map(|outage| outage.to).fold(share.from, UnixTime::max);
    share.to.is_none_or(|to| from <= to).then(|| Interruption { from, ..share.clone() })
}

/// `gaps` are in order. Several nodes may have recorded the same time, which counts once.
fn unserved(gaps: &[&Interruption], known: &Known<'_>) -> Option<Fact> {
    let (first, permille) = (gaps.first()?, gaps.iter().map(|gap| gap.permille).max()?);
    let (mut ms, mut counted) = (0, 0);
    for gap in gaps {
        let to = gap.to.unwrap_or(known.now).0;
        ms += to.saturating_sub(gap.from.0.max(counted));
        counted = to.max(counted);
    }
    let modules = Fact::all_of(gaps.iter().map(|gap| gap.module.as_str()).collect::<BTreeSet<_>>());
    let who = match permille {
        ALL_CLIENTS.. => modules,
        _ if gaps.iter().any(|gap| percent(gap.permille) != percent(permille)) => fact!(
            "clients_share_up_to",
            "up to {percent}% of the clients of {modules}",
            percent = percent(permille),
            modules
        ),
        _ => fact!(
            "clients_share",
            "{percent}% of the clients of {modules}",
            percent = percent(permille),
            modules
        ),
    };
    let length = match gaps.iter().map(|gap| gap.bound).max()? {
        Bound::Exact => Fact::from(elapsed(ms)),
        Bound::AtMost => fact!("length_at_most", "at most {length}", length = elapsed(ms)),
        Bound::AtLeast => fact!("length_at_least", "at least {length}", length = elapsed(ms)),
    };
    let clients = if gaps.iter().all(|gap| gap.to.is_some()) {
        fact!("clients_unserved_for", "{who} not served for {length}", who, length)
    } else {
        fact!(
            "clients_unserved_since",
            "{who} not served since {since}, for {length}",
            who,
            since = first.from,
            length
        )
    };
    if known.silent.is_empty() || gaps.iter().any(|gap| gap.view_of.is_empty()) {
        return Some(clients);
    }
    let (name, nodes) = (&first.view_of, Fact::all_of(known.silent));
    Some(fact!("clients_view", "{clients}, as far as {name} can tell without {nodes}", clients, name, nodes))
}

/// What the clients of a node noticed before other nodes took over, or until it had a lease again.
fn failover(incident: &Incident<'_>) -> Option<Fact> {
    let moves = incident.events.iter().filter(|e| e.kind == BucketsMoved && !follows_recovery(incident, e));
    // A planned change may have moved buckets of several nodes just before the failure.
    let is_foreign = |name: &str| !incident.resources.contains(name) && !incident.places.contains(name);
    let Some(moved) = moves.min_by_key(|event| !incident.is_request() && event.subjects().any(is_foreign))
    else {
        let lost = incident
            .faults
            .iter()
            .find(|f| !incident.is_request() && f.entry.is(&[QuorumLost, LeaseLost]))?;
        let (name, since) = (&lost.entry.resource, lost.entry.at);
        let Some(end) = lost.end else {
            return Some(fact!(
                "clients_refused_since",
                "{name} has accepted no clients since {since}",
                name,
                since
            ));
        };
        let length = elapsed(end.at.0.saturating_sub(since.0));
        return Some(fact!("clients_refused_for", "{name} accepted no clients for {length}", name, length));
    };
    let nodes = Fact::all_of(moved.subjects());
    let is_reset = incident.events.iter().any(|event| event.kind == ClientsReset);
    if incident.is_request() {
        return Some(if is_reset {
            fact!(
                "clients_moved_late",
                "those of {nodes} moved to other nodes; the connections that remained there were cut",
                nodes
            )
        } else {
            fact!("clients_moved", "those of {nodes} moved to other nodes; no connection was cut", nodes)
        });
    }
    let Some(active) = incident.events.iter().find(|e| e.kind == BucketsActivated && e.at >= moved.at) else {
        return Some(fact!("clients_waiting", "those of {nodes} are not served yet", nodes));
    };
    // The event has the time at which a silent server was given up, and the condition the time at which it was last heard.
    let signs = incident.faults.iter().map(|fault| fault.entry.at);
    let began = signs.filter(|at| at.0 + TOGETHER >= incident.cause.at.0).fold(moved.at, UnixTime::min);
    let length = elapsed(active.at.0.saturating_sub(began.0));
    let waited = fact!("clients_waited", "new connections to {nodes} waited up to {length}", nodes, length);
    let cut = fact!("clients_cut", "connections that were open there were cut");
    // A server that returns within the hold time keeps its connections.
    let has_returned =
        incident.end().is_some() && moved.subjects().any(|node| node == incident.cause.resource);
    let are_kept = has_returned && !is_reset;
    let are_cut = EventRow::of(&incident.cause.kind).cuts && !are_kept;
    Some(if are_cut { Fact::sequence([waited, cut]) } else { waited })
}

/// Whether the nodes that lose buckets had recovered by then. They only share their clients with a node that recovers later.
fn follows_recovery(incident: &Incident<'_>, moved: &Entry) -> bool {
    let has_recovered = |node: &str| {
        // A condition ends only with the next observation, so the events decide.
        let is_own = |fault: &&Period<'_>| fault.entry.observation.is_none() && fault.entry.place() == node;
        let last = incident.faults.iter().rfind(|fault| is_own(fault) && fault.entry.at <= moved.at);
        last.and_then(|fault| fault.end).is_some_and(|end| end.kind == ModuleOpened && end.at < moved.at)
    };
    !incident.is_request() && moved.subjects().all(has_recovered)
}

/// The condition that describes the incident now.
fn current<'r>(incident: &Incident<'r>, known: &Known<'r>) -> Option<&'r Entry> {
    let red = incident.faults.iter().filter(|fault| fault.is_live).map(|fault| fault.entry);
    let yellow = warnings(incident, known).filter(|_| incident.end().is_none());
    let rank = |entry: &&Entry| (!entry.is_symptom(), entry.unserved_permille() == 0, entry.at);
    red.max_by_key(rank).or_else(|| yellow.max_by_key(rank))
}

/// The yellow conditions that hold now for the resources of an incident.
fn warnings<'r>(incident: &Incident<'_>, known: &Known<'r>) -> impl Iterator<Item = &'r Entry> {
    let is_own = |e: &&Entry| e.part() == Part::Follows && incident.resources.contains(e.resource.as_str());
    known.live.iter().filter(is_own)
}

/// The lines for the warnings of a resolved incident.
fn remaining(incident: &Incident<'_>, known: &Known<'_>) -> Vec<String> {
    let lasting = warnings(incident, known).filter(|warning| warning.kind != ConditionCode::Unsteady);
    lasting.take(OTHERS).map(|warning| format!("Warning: {}", warning.text)).collect()
}

/// The condition of a module that is not served names the obstacle, so its command comes first.
fn next(
    incident: &Incident<'_>,
    current: Option<&Entry>,
    gaps: &[Interruption],
    known: &Known<'_>,
) -> String {
    let is_unserved = |e: &&Entry| gaps.iter().any(|gap| gap.to.is_none() && gap.module == e.resource);
    let symptoms = known.live.iter().filter(|e| e.is_symptom() && !e.isolated).filter(is_unserved);
    // The command of `unsteady` is `farmctl why`, which would lead back here.
    let conditions = symptoms.chain(current).filter(|e| e.kind != ConditionCode::Unsteady);
    let command = conditions.filter_map(|e| e.observation.as_ref()).find(|o| !o.next.is_empty());
    let cause = incident.cause;
    if let Some(observation) = command {
        observation.next.clone()
    } else if cause.is(&[ProcessDown, CheckDown, ScriptFailed, ScriptError, KeeperFailed]) {
        format!("farmctl module applog {} --node {}", cause.resource, cause.node)
    } else if known.live.iter().any(|e| e.kind == ConditionCode::Unsteady && e.resource == cause.resource) {
        "farmctl doctor".into()
    } else {
        "farmctl status".into()
    }
}

/// The text of an entry, with the nodes on which it happened if the text does not name them.
fn sentence(incident: &Incident<'_>, entry: &Entry) -> String {
    let alike = incident.events.iter().filter(|event| event.kind == entry.kind && event.text == entry.text);
    let places = alike.map(|event| event.place()).filter(|place| !place.is_empty());
    let nodes: BTreeSet<&str> = places.filter(|place| entry.names.iter().all(|name| name != place)).collect();
    if entry.isolated && entry.observation.is_some() && entry.resource != entry.node {
        format!("{} (as seen by {}, which had no lease)", entry.text, entry.node)
    } else if nodes.is_empty() || entry.id.starts_with("log-") {
        entry.text.to_string()
    } else {
        format!("{} (on {})", entry.text, listed(nodes))
    }
}

fn repeats(all: &[Incident<'_>], cause: &Entry) -> Option<String> {
    let before = all.iter().map(|i| i.cause).filter(|e| e.at < cause.at && e.at.0 + REACH >= cause.at.0);
    let same =
        before.filter(|e| (&e.kind, &e.resource, e.place()) == (&cause.kind, &cause.resource, cause.place()));
    match same.count() {
        0 => None,
        1 => Some("  the same happened once in the hour before".into()),
        times => Some(format!("  the same happened {times} times in the hour before")),
    }
}

/// The request before the incident and the events of it, each text once, with the time from the cause.
fn steps(incident: &Incident<'_>) -> Vec<String> {
    let cause = incident.cause;
    let mut seen = BTreeSet::from([(&cause.kind, &cause.text)]);
    // The line about clients covers these.
    let events = incident.events.iter().filter(|e| !e.is(&[ServiceStopped, ServiceResumed, ServiceRemoved]));
    let mut steps: Vec<&Entry> = Vec::new();
    for event in incident.lead.into_iter().chain(events.copied()) {
        steps.extend(seen.insert((&event.kind, &event.text)).then_some(event));
    }
    let offset = |e: &Entry| {
        format!("{}{}", if e.at < cause.at { '-' } else { '+' }, elapsed(e.at.0.abs_diff(cause.at.0)))
    };
    let shown =
        steps.iter().take(STEPS).map(|step| format!("  {} {}", offset(step), sentence(incident, step)));
    let more = steps.last().filter(|_| steps.len() > STEPS);
    shown
        .chain(more.map(|last| format!("  and {} more until {}", steps.len() - STEPS, offset(last))))
        .collect()
}

fn others(all: &[Incident<'_>], incident: &Incident<'_>) -> Option<String> {
    let is_other = |name: &&str| {
        let is_named = incident.resources.contains(name) || incident.cause.names.iter().any(|n| n == name);
        !is_named && !name.contains(' ') && *name != "cluster"
    };
    let open = all.iter().filter(|other| other.is_open()).flat_map(|other| other.resources.iter().copied());
    let names: BTreeSet<&str> = open.filter(is_other).collect();
    let commands: Vec<String> = names.iter().take(OTHERS).map(|name| format!("farmctl why {name}")).collect();
    (!commands.is_empty()).then(|| format!("Also open: {}", commands.join(", ")))
}

fn elapsed(ms: u64) -> String {
    if ms < 60_000 {
        return format!("{}.{:03} s", ms / 1000, ms % 1000);
    }
    humantime::format_duration(Duration::from_secs(ms / 1000)).to_string()
}

/// `a, b and c`.
fn listed(mut names: BTreeSet<&str>) -> String {
    let last = names.pop_last().unwrap_or_default();
    if names.is_empty() {
        last.to_owned()
    } else {
        format!("{} and {last}", Vec::from_iter(names).join(", "))
    }
}
