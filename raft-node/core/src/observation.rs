//! Turns what a node observes into entries of its record: the start and the end of each red condition, and of each share of
//! clients that is not served. No decision depends on it.

mod owners;

use core::ops::Range;
use std::collections::{BTreeMap, BTreeSet};

pub use owners::EarlierOwners;

use crate::code::{Fails, Part};
use crate::fact;
use crate::id::NodeId;
use crate::incident::{ALL_CLIENTS, Entry, Observation};
use crate::model::{Module, ModuleName};
use crate::outage::is_served;
use crate::service::label;
use crate::state::ClusterState;
use crate::time::UnixTime;

/// The kind of the entry of a share.
const UNSERVED: &str = "clients_unserved";
/// A state is recorded when it has lasted this many ms. The events of a failover give the length of a shorter one exactly.
const LASTING: u64 = 400;
/// The same without a lease. It is longer, because every daemon starts without one.
const LASTING_ISOLATED: u64 = 3_000;
/// The age in ms of a fault of a service when its server confirms it. Its clients may move at once then.
const CONFIRMED: Range<u64> = 2_000..15_000;
/// Servers that fail together confirm it within this many ms of each other.
const CONFIRMED_TOGETHER: u64 = 3_000;

/// The name of a module, its virtual IPs and its services.
#[must_use]
pub fn module_names(name: &ModuleName, module: &Module) -> BTreeSet<String> {
    let vips = module.vips.keys().flat_map(|vip| [vip.to_string(), vip.ip.to_string()]);
    let services = module.services.keys().flat_map(|key @ (vip, _, port)| [label(*key), vip.at(*port)]);
    vips.chain(services).chain([name.0.clone()]).collect()
}

/// Rounds a share, but never to none or to all of the clients.
pub(crate) fn percent(permille: u32) -> u32 {
    if permille >= ALL_CLIENTS { 100 } else { ((permille + 5) / 10).clamp(1, 99) }
}

/// The share of each module that is not served, from the bucket map and from the rows of `conditions`. `observer` has the
/// time and the fields that describe the observing node.
#[must_use]
pub fn shares(
    state: &ClusterState,
    earlier: &EarlierOwners,
    conditions: &[Entry],
    observer: &Entry,
) -> Vec<Entry> {
    let names: BTreeMap<&ModuleName, BTreeSet<String>> =
        state.modules.iter().map(|(name, module)| (name, module_names(name, module))).collect();
    let is_named = |condition: &Entry, names: &BTreeSet<String>| {
        names.contains(&condition.resource) || condition.names.iter().any(|name| names.contains(name))
    };
    let mut found = Vec::new();
    // The time before the first start of a module is no interruption.
    let was_served = |module: &Module| module.assignment.iter().any(|bucket| bucket.current.is_some());
    for (name, module) in
        state.modules.iter().filter(|(_, module)| module.has_clients() && was_served(module))
    {
        // A condition that names no module concerns all of them.
        let concerns =
            |c: &&Entry| is_named(c, &names[name]) || !names.values().any(|other| is_named(c, other));
        let conditions: Vec<&Entry> = conditions.iter().filter(concerns).collect();
        found.extend(share(state, (name, module), earlier, &conditions, observer));
    }
    found
}

/// The shares that are missing in `found`, because their buckets have moved since the previous observation, which saw the
/// state `before`.
#[must_use]
pub fn moved_shares(
    before: &ClusterState,
    earlier: &EarlierOwners,
    found: &[Entry],
    observer: &Entry,
) -> Vec<Entry> {
    let is_new = |share: &Entry| found.iter().all(|entry| entry.id != share.id);
    let mut moved = shares(before, earlier, found, observer);
    moved.retain(|share| is_just_confirmed(share, observer.at) && is_new(share));
    moved
}

/// Whether `entry` is a share that a fault of the module's own services has caused a few seconds ago.
fn is_just_confirmed(entry: &Entry, now: UnixTime) -> bool {
    let is_own = entry.unserved_permille() > 0 && !entry.isolated && entry.also.contains(&entry.resource);
    is_own && CONFIRMED.contains(&now.0.saturating_sub(entry.at.0))
}

fn share(
    state: &ClusterState,
    (name, module): (&ModuleName, &Module),
    earlier: &EarlierOwners,
    conditions: &[&Entry],
    observer: &Entry,
) -> Option<Entry> {
    let fails = |condition: &Entry, node: NodeId| {
        match condition.fails() {
            Fails::None | Fails::Uncounted => false,
            Fails::Server | Fails::Service => {
                // A condition of a module names all servers that have that fault.
                let server = state.name_of(node);
                let is_named = condition.resource == name.0 && condition.names.contains(&server);
                // The filter keeps serving while its daemon restarts.
                (is_named || condition.place() == server) && state.restarting(node).is_none()
            }
            Fails::All => true,
        }
    };
    let (mut failing, mut cut_off) = (BTreeMap::<NodeId, &Entry>::new(), BTreeSet::new());
    for node in state.nodes.keys().copied() {
        let oldest = conditions.iter().copied().filter(|c| fails(c, node)).min_by_key(|c| c.at);
        failing.extend(oldest.map(|condition| (node, condition)));
        if conditions.iter().any(|c| fails(c, node) && c.fails() != Fails::Service) {
            cut_off.insert(node);
        }
    }
    let (serves, forwards) = (|node| !failing.contains_key(&node), |node| !cut_off.contains(&node));
    let (mut count, mut since, mut also) = (0_u32, UnixTime(0), BTreeSet::new());
    for bucket in module.assignment.iter().filter(|b| !is_served(module, b, serves, forwards)) {
        let cause =
            [bucket.current, bucket.previous].into_iter().flatten().find_map(|node| failing.get(&node));
        count += 1;
        since = since.max(cause.map_or(observer.at, |condition| condition.at));
        also.extend(cause.map(|condition| condition.resource.as_str()));
    }
    let buckets = u32::try_from(module.assignment.len()).ok().filter(|_| count > 0)?;
    let unserved_permille = (count * ALL_CLIENTS / buckets).max(1);
    // A fault can be older than the clients of its server, and yet become known only after they have arrived.
    let served_until = earlier.last_served(name, serves).filter(|at| *at <= observer.at);
    Some(Entry {
        at: since.max(served_until.unwrap_or_default()),
        id: format!("{UNSERVED}-{name}"),
        kind: UNSERVED.into(),
        resource: name.0.clone(),
        text: fact!(
            "clients_unserved",
            "{percent}% of the clients of {name} are not served",
            percent = percent(unserved_permille),
            name
        ),
        also: also.into_iter().map(String::from).collect(),
        observation: Some(Observation { unserved_permille, ..Observation::default() }),
        ..observer.clone()
    })
}

/// What makes two observations the same: kind, resource, place, share, and whether the node was isolated.
type Key = (String, String, String, u32, bool);

fn key(entry: &Entry) -> Key {
    let (kind, resource) = (entry.kind.clone(), entry.resource.clone());
    (kind, resource, entry.place().to_owned(), entry.unserved_permille(), entry.isolated)
}

/// An observation that lasts.
#[derive(Debug)]
struct Open {
    entry: Entry,
    /// When it was first observed.
    seen: UnixTime,
    is_recorded: bool,
}

impl Open {
    /// Whether `now` is the same condition, which may name other servers than before.
    fn continues_as(&self, now: &Entry) -> bool {
        let known = &self.entry;
        let names =
            |a: &Entry, b: &Entry| a.place() == b.place() || a.names.iter().any(|name| name == b.place());
        (&known.kind, &known.resource, known.isolated) == (&now.kind, &now.resource, now.isolated)
            && (names(now, known) || names(known, now))
    }

    /// Whether `now` is the rest of this recorded share. If servers recover one by one, none of these rests lasts by itself.
    fn shrinks_to(&self, now: &Entry) -> bool {
        let known = &self.entry;
        self.is_recorded
            && !(known.isolated || now.isolated)
            && known.resource == now.resource
            && (1..known.unserved_permille()).contains(&now.unserved_permille())
            && now.also.iter().any(|cause| known.also.contains(cause))
    }
}

/// Whether `entry` was unknown only because `cause` was. A share has the time of its youngest cause, but a server may
/// confirm an older one later.
fn reveals(cause: &Entry, entry: &Entry) -> bool {
    let is_confirmed = cause.fails() == Fails::Service && matches!(cause.part(), Part::Fault(_));
    cause.at == entry.at || (is_confirmed && cause.at < entry.at && entry.also.contains(&cause.resource))
}

/// Compares each observation with the previous one.
#[derive(Debug, Default)]
pub struct Recorder {
    /// What was observed last.
    open: BTreeMap<Key, Open>,
    /// The time of the previous observation, if the node has observed without a pause.
    last: Option<UnixTime>,
}

impl Recorder {
    /// The ends of what an earlier run of the daemon left open in its `record`. It lasted at least until the last entry.
    #[must_use]
    pub fn resume(record: &[Entry]) -> Vec<Entry> {
        let is_end = |entry: &Entry| entry.observation.as_ref().map(|observation| observation.ended);
        let ended: BTreeSet<&String> =
            record.iter().filter(|e| is_end(e) == Some(true)).map(|e| &e.cause).collect();
        let last = record.iter().map(|entry| entry.at).max().unwrap_or_default();
        let open = record.iter().filter(|entry| is_end(entry) == Some(false) && !ended.contains(&entry.id));
        open.map(|entry| end(entry, last, true)).collect()
    }

    /// The entries to append. `found` is `None` while another node observes for the farm.
    pub fn observe(&mut self, now: UnixTime, found: Option<Vec<Entry>>) -> Vec<Entry> {
        let (mut before, observes) = (std::mem::take(&mut self.open), found.is_some());
        let last = std::mem::replace(&mut self.last, observes.then_some(now));
        let (found, mut entries) = (found.unwrap_or_default(), Vec::new());
        let is_isolated = found.iter().any(|entry| entry.isolated);
        let (mut new_causes, mut spread) = (Vec::new(), Vec::new());
        for condition in found.iter().filter(|entry| entry.unserved_permille() == 0) {
            match before.values().find(|known| known.continues_as(condition)) {
                Some(known) if known.entry.names == condition.names => {}
                // It has the age of its first server, so the start on a later one is unknown.
                Some(known) if now.0.abs_diff(known.seen.0) > CONFIRMED_TOGETHER => {
                    spread.extend((condition.names.len() > known.entry.names.len()).then_some(condition.at));
                }
                _ => new_causes.push(condition),
            }
        }
        // An isolated node knows only its own conditions.
        let is_known = |e: &Entry| !e.isolated || e.resource == e.node || e.unserved_permille() > 0;
        for entry in found.iter().filter(|e| matches!(e.part(), Part::Fault(_)) && is_known(e)) {
            let key = key(entry);
            if self.open.contains_key(&key) {
                continue;
            }
            let mut open = before.remove(&key).unwrap_or_else(|| {
                let id = format!("{}-{:x}-{}", entry.node, now.0, self.open.len());
                // Buckets that came to a server with an old fault were served until they moved.
                let at = last
                    .filter(|_| !new_causes.iter().any(|cause| reveals(cause, entry)))
                    .map_or(entry.at, |last| last.max(entry.at));
                let inexact = last.is_none() || spread.contains(&entry.at);
                Open { entry: Entry { at, id, inexact, ..entry.clone() }, seen: now, is_recorded: false }
            });
            let lasting = if open.entry.isolated { LASTING_ISOLATED } else { LASTING };
            let is_due = now.0.abs_diff(open.seen.0) >= lasting
                || is_just_confirmed(&open.entry, now)
                || before.values().any(|known| known.shrinks_to(entry));
            if is_due && !std::mem::replace(&mut open.is_recorded, true) {
                entries.push(open.entry.clone());
            }
            if open.is_recorded {
                open.entry.names.clone_from(&entry.names);
            }
            self.open.insert(key, open);
        }
        let recorded = before.values().filter(|open| open.is_recorded).map(|open| &open.entry);
        // A node that stops observing for the farm does not see the end.
        let is_unseen = |entry: &Entry| !observes || (is_isolated && !entry.isolated);
        entries.extend(recorded.map(|entry| end(entry, last.unwrap_or(now), is_unseen(entry))));
        entries
    }
}

fn end(start: &Entry, at: UnixTime, inexact: bool) -> Entry {
    Entry {
        at: at.max(start.at),
        id: format!("{}-end", start.id),
        cause: start.id.clone(),
        observation: Some(Observation { ended: true, ..Observation::default() }),
        inexact,
        ..start.clone()
    }
}
