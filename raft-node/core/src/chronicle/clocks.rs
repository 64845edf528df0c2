//! Estimates the errors of the nodes' clocks from log entries, which all nodes apply within milliseconds.

use std::collections::BTreeMap;

use super::{InLog, Noted, by_node};
use crate::id::NodeId;

/// Differences that belong together lie within so much, in ms: what applying an entry takes, on a busy node too.
const NEAR: i64 = 200;
/// A clock was set if its error changes by more than this, in ms. A smaller change may be a node that has stalled.
const STEP: u64 = 60_000;

/// For each record, by how many ms the clock of its node was ahead of the median clock.
pub(super) fn offsets(noted: &[Noted]) -> Vec<i64> {
    let steps = steps(noted);
    let steady = steady_offsets(noted, &steps);
    let offset =
        |(note, step): (&Noted, i64)| step.saturating_add(steady.get(&note.node).copied().unwrap_or(0));
    noted.iter().zip(steps).map(offset).collect()
}

/// A record of a log entry whose time is known.
#[derive(Clone, Copy)]
struct Anchor {
    /// The place in the journal of its node.
    position: usize,
    at: i64,
    offset: i64,
}

/// For each record, the part of the error of its clock that is larger than [`STEP`]. It changes where a clock was set.
fn steps(noted: &[Noted]) -> Vec<i64> {
    let (known, mut steps) = (known_times(noted), vec![0; noted.len()]);
    for own in by_node(noted).values() {
        let (mut anchors, mut offset) = (Vec::new(), 0_i64);
        for (position, note) in own.iter().map(|i| &noted[*i]).enumerate() {
            let Some(&at) = note.log.filter(|_| !note.late).and_then(|log| known.get(&log)) else { continue };
            let seen = note.ms().saturating_sub(at);
            if seen.abs_diff(offset) > STEP {
                offset = seen;
            }
            anchors.push(Anchor { position, at, offset });
        }
        for (position, i) in own.iter().enumerate() {
            let (before, after) =
                anchors.split_at(anchors.partition_point(|anchor| anchor.position <= position));
            steps[*i] = offset_between(noted[*i].ms(), before.last(), after.first());
        }
    }
    steps
}

/// The offset of the anchor `before`, unless that of the anchor `after` puts `at` nearer to the time between them.
fn offset_between(at: i64, before: Option<&Anchor>, after: Option<&Anchor>) -> i64 {
    let (from, until) =
        (before.map_or(i64::MIN, |anchor| anchor.at), after.map_or(i64::MAX, |anchor| anchor.at));
    let distance = |offset: &i64| {
        let at = at.saturating_sub(*offset);
        at.abs_diff(at.min(until).max(from))
    };
    [before, after].into_iter().flatten().map(|anchor| anchor.offset).min_by_key(distance).unwrap_or(0)
}

/// The median time of each entry that three nodes have applied in time, or two whose clocks agree.
fn known_times(noted: &[Noted]) -> BTreeMap<InLog, i64> {
    let mut entries: BTreeMap<InLog, BTreeMap<NodeId, i64>> = BTreeMap::new();
    for note in noted.iter().filter(|note| !note.late) {
        if let Some(log) = note.log {
            entries.entry(log).or_default().entry(note.node).or_insert_with(|| note.ms());
        }
    }
    let median = |(log, nodes): (InLog, BTreeMap<NodeId, i64>)| {
        let mut times: Vec<i64> = nodes.into_values().collect();
        times.sort_unstable();
        match times[..] {
            [] | [_] => None,
            [first, second] if first.abs_diff(second) > STEP => None,
            _ => Some((log, times[(times.len() - 1) / 2])),
        }
    };
    entries.into_iter().filter_map(median).collect()
}

/// By how much each node's clock is ahead of the one in the middle, apart from its `steps`.
fn steady_offsets(noted: &[Noted], steps: &[i64]) -> BTreeMap<NodeId, i64> {
    let mut logs: BTreeMap<NodeId, BTreeMap<InLog, i64>> = BTreeMap::new();
    for (note, step) in noted.iter().zip(steps) {
        let log = logs.entry(note.node).or_default();
        if let Some(entry) = note.log.filter(|_| !note.late) {
            log.entry(entry).or_insert_with(|| note.ms().saturating_sub(*step));
        }
    }
    // The longest journal shares the most entries with the others.
    let Some((_, reference)) = logs.iter().max_by_key(|(_, log)| log.len()) else { return BTreeMap::new() };
    let against = |log: &BTreeMap<InLog, i64>| {
        let both = log.iter().filter_map(|(entry, at)| Some(at - reference.get(entry)?));
        densest(both.collect())
    };
    let mut ahead: BTreeMap<NodeId, i64> =
        logs.iter().filter_map(|(node, log)| Some((*node, against(log)?))).collect();
    let mut sorted: Vec<i64> = ahead.values().copied().collect();
    sorted.sort_unstable();
    let middle = sorted.get(sorted.len().saturating_sub(1) / 2).copied().unwrap_or(0);
    ahead.values_mut().for_each(|ms| *ms -= middle);
    ahead
}

/// The middle of where most of them are. Not the middle of all: a node that was away applies late what it missed, and
/// these differences say how long it was away; but no two of them are alike.
fn densest(mut differences: Vec<i64>) -> Option<i64> {
    differences.sort_unstable();
    let mut best: &[i64] = &[];
    for (i, first) in differences.iter().enumerate() {
        let near = &differences[i..differences.partition_point(|d| *d <= first.saturating_add(NEAR))];
        if near.len() > best.len() {
            best = near;
        }
    }
    best.get(best.len() / 2).copied()
}
