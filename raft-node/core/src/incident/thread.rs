//! Groups events into an incident by their resource and their recorded causes. The same time, or the same reporting
//! node, is not enough.

use std::collections::{BTreeMap, BTreeSet};

use super::{Known, Open, Question, Told};
use crate::code::EventCode::{
    BucketsMoved, KeeperFailed, LeaseLost, ModuleClosed, ModuleClosing, ModuleOpened, ModuleState,
    ModuleUnusable, NodeAway, NodeHeard, NodeIdle, NodeLeased, NodeLeaving, NodeReached, NodeSilent,
    NodeUnreached, QuorumLost, ScriptFailed, ServiceResumed, ServiceStopped, VipDuplicate,
};
use crate::code::{ConditionCode, EventCode, Part};
use crate::time::UnixTime;

/// Failures of one resource that end by themselves belong together within so many ms.
const QUIET: u64 = 30_000;
/// Failures that last belong together within so many ms: four starts that hang for five minutes each.
const REACH: u64 = 3_600_000;
/// A request or a change is told with the failure that came so many ms later.
const LEAD: u64 = 60_000;
/// What comes together within so many ms has one cause: the clocks of nodes differ, and a death is noticed before its cause is.
const TOGETHER: u64 = 2_000;
/// Planned stops: what they stop does not fail.
const STOPS: [EventCode; 3] = [NodeAway, NodeLeaving, ModuleClosing];
/// Failed starts of an application: they are why it does not run, whatever stopped it before.
const STARTS: [EventCode; 3] = [ScriptFailed, KeeperFailed, ModuleUnusable];

/// An incident.
pub(super) struct Thread<'t> {
    /// What began it: an event, or a state that no event tells of.
    pub root: Told,
    /// The request or change just before the incident.
    pub lead: Option<&'t Told>,
    /// All of it in order.
    pub events: Vec<&'t Told>,
    /// What is open of it now.
    pub open: Option<&'t Open>,
    /// When it ended.
    pub over: Option<UnixTime>,
    /// How often the same had happened in the hour before.
    pub repeats: usize,
}

/// The incident that is asked for.
pub(super) fn thread<'t>(known: &Known<'t>, question: &Question) -> Option<Thread<'t>> {
    let journal = Journal::new(known.told);
    match journal.start(known.open, question)? {
        Start::Event(at) => Some(journal.follow(at, known.open)),
        Start::State(open) => Some(journal.of_state(open)),
    }
}

enum Start<'t> {
    Event(usize),
    State(&'t Open),
}

/// All events that say something of incidents, each once, in order.
struct Journal<'t> {
    all: Vec<&'t Told>,
    /// Where each is, by its id.
    by_id: BTreeMap<&'t str, usize>,
    /// When each was over.
    ends: Vec<Option<UnixTime>>,
    /// Planned stops of a node or a module.
    stops: BTreeMap<&'t str, Vec<usize>>,
}

impl<'t> Journal<'t> {
    /// What comes from the log is told by every node: the first to say so was there when it counted.
    fn new(told: &'t [Told]) -> Self {
        let mut all: Vec<&Told> = told.iter().filter(|t| t.row().part != Part::Nothing).collect();
        all.sort_by_key(|told| told.at);
        let mut seen = BTreeSet::new();
        all.retain(|t| seen.insert(&t.id));
        let by_id = all.iter().enumerate().map(|(at, t)| (t.id.as_str(), at)).collect();
        let mut stops: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (at, t) in all.iter().enumerate().filter(|(_, t)| t.is(&STOPS)) {
            stops.entry(&t.resource).or_default().push(at);
        }
        let ends = all_ends(&all);
        Self { all, by_id, ends, stops }
    }

    /// The newest open state or failure of what is asked for; of a time, the last one that had begun by then.
    fn start(&self, open: &'t [Open], question: &Question) -> Option<Start<'t>> {
        let follows = |o: &Open| ConditionCode::parse(&o.code).is_some_and(|code| code.row().follows);
        let own = |o: &&Open| question.is_about(&o.resource) && !follows(o);
        let there = |o: &&Open| question.about.contains(&o.place);
        let newest = |wanted: &dyn Fn(&&Open) -> bool| {
            let found = open.iter().filter(|o| question.at.is_none() && wanted(o));
            found.max_by_key(|o| o.since)
        };
        let outage = || {
            let of_all = question.about.is_empty() && question.at.is_none();
            let last = self.all.iter().rposition(|t| t.kind == QuorumLost || t.kind == ServiceStopped);
            // A node that died in an outage never notes its end.
            let is_open =
                |at: &usize| open.iter().any(|o| o.red && self.causes(*at).1.contains(&*o.resource));
            last.filter(|at| of_all && self.ends[*at].is_none() && is_open(at)).map(Start::Event)
        };
        let red = || newest(&|o| o.red && own(o)).or_else(|| newest(&|o| o.red && there(o)));
        let event = || self.newest(question).map(Start::Event);
        let yellow = || newest(&|o| !o.red && own(o)).map(|o| self.of_open(o));
        outage().or_else(|| red().map(|o| self.of_open(o))).or_else(event).or_else(yellow)
    }

    /// The event that began what is open, where there is one.
    fn of_open(&self, open: &'t Open) -> Start<'t> {
        let fits = |(at, t): (usize, &&Told)| {
            let anywhere = place(t).is_empty() && t.kind != ServiceStopped;
            let here = open.place.is_empty() || anywhere || place(t) == open.place;
            let apart = t.at.0.abs_diff(open.since.0);
            let lasts = self.ends[at].is_none() && (apart <= QUIET || !t.row().ended_by.is_empty());
            // The condition names the cable or path; the event only says that the node is unreachable.
            let tells_why = begins(t) && t.kind != NodeUnreached;
            tells_why && here && lasts && apart <= REACH && matter(t).any(|m| m == open.resource)
        };
        let found = (0..self.all.len()).rev().find(|at| fits((*at, &self.all[*at])));
        found.map_or(Start::State(open), Start::Event)
    }

    /// The last failure that fits; a request only where nothing had failed shortly before.
    fn newest(&self, question: &Question) -> Option<usize> {
        let fits = |t: &Told| {
            let here = question.about.contains(place(t));
            question.had_begun(t.at) && (here || matter(t).any(|m| question.is_about(m)))
        };
        let last = |wanted: &dyn Fn(usize) -> bool| {
            (0..self.all.len()).rev().find(|at| wanted(*at) && fits(self.all[*at]))
        };
        let fault = last(&|at| self.is_fault(at)).or_else(|| self.hit(question));
        let fault = fault.map(|at| if question.about.is_empty() { self.outage_around(at) } else { at });
        let asked = last(&|at| self.all[at].row().part == Part::Asked);
        let (Some(failed), Some(wanted)) = (fault, asked) else { return fault.or(asked) };
        let quiet = self.ends[failed].unwrap_or(self.all[failed].at).0 + QUIET;
        if self.all[wanted].at.0 > quiet { asked } else { fault }
    }

    /// The outage during which this failed; else the failure itself.
    fn outage_around(&self, at: usize) -> usize {
        let t = self.all[at];
        let around = |i: &usize| {
            let o = self.all[*i];
            let begun = o.at.0 <= t.at.0 + TOGETHER;
            o.kind == QuorumLost && begun && self.ends[*i].is_some_and(|end| end >= t.at)
        };
        (0..self.all.len()).rev().find(around).unwrap_or(at)
    }

    /// The last failure of a node that took clients from a module which did not fail itself.
    fn hit(&self, question: &Question) -> Option<usize> {
        let moved = |t: &&&Told| {
            t.kind == BucketsMoved && question.had_begun(t.at) && t.also.iter().any(|m| question.is_about(m))
        };
        let of = |moved: &&Told| {
            let from = self.all.partition_point(|t| t.at.0 + QUIET < moved.at.0);
            let until = self.all.partition_point(|t| t.at <= moved.at);
            let lost = |at: &usize| matter(self.all[*at]).any(|m| matter(moved).any(|loser| loser == m));
            (from..until).rev().find(|at| self.is_fault(*at) && lost(at))
        };
        self.all.iter().rev().filter(moved).find_map(of)
    }

    /// Something broke, and not because its node or module was stopped in a planned way.
    fn is_fault(&self, at: usize) -> bool {
        let t = self.all[at];
        let by: &[EventCode] = match t.code() {
            Some(NodeSilent | NodeIdle | LeaseLost) => &[NodeAway, NodeLeaving],
            Some(ServiceStopped) => &[ModuleClosing],
            _ => &[],
        };
        let stops = |i: &usize| {
            let stop = self.all[*i];
            let begun = stop.at.0 <= t.at.0 + TOGETHER;
            stop.is(by) && begun && self.ends[*i].is_none_or(|end| end >= t.at)
        };
        let planned = || self.stops.get(t.resource.as_str()).is_some_and(|of_it| of_it.iter().any(stops));
        matches!(t.row().part, Part::Fault(_)) && (by.is_empty() || !planned())
    }

    /// The incident to which the failure or request at `at` belongs.
    fn follow(&self, at: usize, open: &'t [Open]) -> Thread<'t> {
        let (causes, resources) = self.causes(at);
        let first = if self.is_fault(at) { self.first(at, &resources).min(causes) } else { at };
        let same = |i: &usize| self.is_fault(*i) && self.belongs(self.all[*i], &resources);
        let over = if self.is_fault(at) { self.ends[at] } else { None };
        // What is asked for or fails afterwards is another story.
        let next = |i: &usize| begins(self.all[*i]) && self.belongs(self.all[*i], &resources);
        let later =
            over.and_then(|over| (at + 1..self.all.len()).find(|i| self.all[*i].at > over && next(i)));
        let faults: Vec<usize> = (first..later.unwrap_or(self.all.len())).filter(same).collect();
        let ended: Option<Vec<UnixTime>> = faults.iter().map(|i| self.ends[*i]).collect();
        let over = ended.and_then(|ended| ended.into_iter().max()).max(over).filter(|_| over.is_some());
        let open = open.iter().filter(|o| over.is_none() && resources.contains(o.resource.as_str()));
        let open = open.max_by_key(|o| (o.red, matter(self.all[causes]).any(|m| m == o.resource), o.since));
        let root = self.root(&faults, open.is_some()).unwrap_or(at);
        let last = self.all[faults.last().copied().unwrap_or(at).max(at)].at;
        let until = if open.is_some() { u64::MAX } else { over.unwrap_or(last).0 + QUIET };
        let events = self.related(first..later.unwrap_or(self.all.len()), until, &resources, &faults);
        Thread {
            root: self.all[root].clone(),
            lead: self.lead(first, &resources),
            events,
            open,
            over,
            repeats: self.repeats(root, first),
        }
    }

    /// Whether an event is about these resources. If a node without a lease reports a module as unserved, the event is
    /// about that node.
    fn belongs(&self, t: &Told, resources: &BTreeSet<&str>) -> bool {
        let cause = self.by_id.get(t.cause.as_str()).filter(|_| t.kind == ServiceStopped);
        let of = |t: &Told| matter(t).any(|m| resources.contains(m));
        of(t) && cause.is_none_or(|at| of(self.all[*at]))
    }

    /// The first recorded cause of this event, and what all of them are about.
    fn causes(&self, mut at: usize) -> (usize, BTreeSet<&'t str>) {
        let mut resources: BTreeSet<&str> = matter(self.all[at]).collect();
        while let Some(cause) = self.by_id.get(self.all[at].cause.as_str()).filter(|cause| **cause < at) {
            at = *cause;
            resources.extend(matter(self.all[at]));
        }
        (at, resources)
    }

    /// The first failure of the same resource that was not over when the next one came.
    fn first(&self, at: usize, resources: &BTreeSet<&str>) -> usize {
        let mut first = at;
        for i in (0..at).rev().filter(|i| self.is_fault(*i)) {
            let (t, next) = (self.all[i], self.all[first].at);
            let reach = if t.row().ended_by.is_empty() { QUIET } else { REACH };
            // A late datagram of a dead node is no recovery.
            let lasted = self.ends[i].is_none_or(|end| end.0 + TOGETHER > next.0);
            if self.belongs(t, resources) && lasted && next.0 - t.at.0 <= reach {
                first = i;
            }
        }
        first
    }

    /// The likeliest cause among what came first; of what does not start, why the last start failed.
    fn root(&self, faults: &[usize], is_open: bool) -> Option<usize> {
        let start = || {
            let last = self.all[*faults.iter().rev().find(|i| self.all[**i].is(&STARTS))?];
            let same = |i: &&usize| self.all[**i].kind == last.kind && self.all[**i].text == last.text;
            faults.iter().find(same).copied()
        };
        let first = self.all[*faults.first()?].at.0;
        let near = faults.iter().filter(|i| self.all[**i].at.0 - first <= TOGETHER);
        let likeliest = || near.min_by_key(|i| self.all[**i].row().part).copied();
        is_open.then(start).flatten().or_else(likeliest)
    }

    fn lead(&self, first: usize, resources: &BTreeSet<&str>) -> Option<&'t Told> {
        let at = self.all[first].at;
        let is_lead = |i: &usize| {
            let t = self.all[*i];
            let soon = at.0 - t.at.0 <= LEAD && self.ends[*i].is_none_or(|end| end >= at);
            let of_it = matter(t).chain(t.also.iter().map(String::as_str)).any(|m| resources.contains(m));
            matches!(t.row().part, Part::Asked | Part::Changed) && soon && of_it
        };
        (0..first).rev().find(is_lead).map(|i| self.all[i])
    }

    fn repeats(&self, root: usize, first: usize) -> usize {
        let t = self.all[root];
        let same = |o: &&&Told| {
            let lately = t.at.0 - o.at.0 <= REACH;
            lately && o.kind == t.kind && o.resource == t.resource && place(o) == place(t)
        };
        self.all[..first].iter().filter(same).count()
    }

    /// What is about these resources, and what follows from it by a recorded cause.
    fn related(
        &self,
        range: std::ops::Range<usize>,
        until: u64,
        resources: &BTreeSet<&str>,
        faults: &[usize],
    ) -> Vec<&'t Told> {
        let mut ids: BTreeSet<&str> = BTreeSet::new();
        // Buckets move because of a failure where it was, soon afterwards.
        let taken = |t: &Told| {
            let from = |i: &usize| {
                let f = self.all[*i];
                let soon = f.at.0 <= t.at.0 + TOGETHER && t.at.0.saturating_sub(f.at.0) <= QUIET;
                // When it is over, others give clients back.
                let soon = soon && self.ends[*i].is_none_or(|end| t.at <= end);
                soon && matter(t).any(|loser| loser == place(f) || loser == f.resource)
            };
            let of_it = |name: &String| resources.contains(name.as_str());
            let its =
                t.also.is_empty() || t.also.iter().any(of_it) || matter(t).any(|m| resources.contains(m));
            its && (faults.is_empty() || faults.iter().any(from))
        };
        // An application is told of where it failed.
        let places: BTreeSet<&str> = faults.iter().map(|i| place(self.all[*i])).collect();
        let elsewhere = |t: &Told| {
            let of_application = t.is(&[ModuleState, ModuleOpened, ModuleClosed]);
            of_application && !faults.is_empty() && !places.contains(place(t)) && !place(t).is_empty()
        };
        let (mut related, mut broken) = (Vec::new(), resources.clone());
        for t in self.all[range].iter().take_while(|t| t.at.0 <= until) {
            let about = if t.row().part == Part::Ends { &broken } else { resources };
            let of_it = match t.code() {
                Some(BucketsMoved) => taken(t),
                Some(QuorumLost) if t.also.iter().any(|name| resources.contains(name.as_str())) => true,
                Some(ServiceStopped) => self.belongs(t, resources),
                _ => matter(t).any(|m| about.contains(m)) && !elsewhere(t),
            };
            if of_it || ids.contains(t.cause.as_str()) {
                if matches!(t.row().part, Part::Fault(_)) {
                    broken.extend(matter(t));
                }
                ids.insert(&t.id);
                related.push(*t);
            }
        }
        related
    }

    /// An incident of which only the state tells.
    fn of_state(&self, open: &'t Open) -> Thread<'t> {
        let root = Told {
            at: open.since,
            kind: open.code.clone(),
            resource: open.resource.clone(),
            text: open.cause.clone(),
            names: open.names.clone(),
            ..Told::default()
        };
        let from = self.all.partition_point(|t| t.at.0 + TOGETHER < open.since.0);
        let resources = BTreeSet::from([open.resource.as_str()]);
        let events = self.related(from..self.all.len(), u64::MAX, &resources, &[]);
        Thread { root, lead: None, events, open: Some(open), over: None, repeats: 0 }
    }
}

/// When each of these was over: at the next event that ends its kind, of the same resource and on the same node.
fn all_ends(all: &[&Told]) -> Vec<Option<UnixTime>> {
    // The next event by kind and resource, and by the node on which it was.
    let mut next: BTreeMap<(&str, &str), BTreeMap<&str, UnixTime>> = BTreeMap::new();
    let mut found = vec![None; all.len()];
    for (at, t) in all.iter().enumerate().rev() {
        let ending = t.row().ended_by.iter().flat_map(|kind| matter(t).map(move |m| (kind.as_str(), m)));
        let here = |(node, _): &(&&str, &UnixTime)| [**node, place(t)].contains(&"") || **node == place(t);
        let of_it = ending.filter_map(|key| next.get(&key)).flat_map(|by| by.iter().filter(here));
        found[at] = of_it.map(|(_, end)| *end).min();
        if t.row().part == Part::Ends {
            for m in matter(t) {
                next.entry((&t.kind, m)).or_default().insert(place(t), t.at);
            }
        }
    }
    found
}

pub(super) fn begins(told: &Told) -> bool {
    matches!(told.row().part, Part::Fault(_) | Part::Asked)
}

/// The resources that an event is about. Buckets and electors belong to no single resource.
pub(super) fn matter(told: &Told) -> impl Iterator<Item = &str> {
    told.resource.split(',').filter(|name| !["buckets", "electors"].contains(name))
}

/// The node on which it was, by name; empty where that is not known.
pub(super) fn place(told: &Told) -> &str {
    match told.code() {
        Some(NodeSilent | NodeHeard | NodeIdle | NodeLeased | NodeUnreached | NodeReached) => &told.resource,
        // The reporting node has only observed these.
        Some(ServiceStopped | ServiceResumed | VipDuplicate) => "",
        _ if told.id.starts_with("log-") => told.also.first().map_or("", String::as_str),
        _ => &told.node,
    }
}
