//! Merges the event journals of several nodes into one timeline.
//!
//! Clocks differ, but two orders are certain: that of the log, and that of each node's journal. Events from the log
//! keep the log's order. A local event stays between its neighbouring log entries, and is ordered among other nodes'
//! events by its corrected time. A node that catches up marks its entries as late, and records the time at which they
//! were proposed.

mod clocks;

use std::collections::BTreeMap;

use crate::id::NodeId;
use crate::time::UnixTime;

/// An event's index in the log and its place in that entry.
pub type InLog = (u64, u64);

/// Something that a node has noted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Noted {
    /// Which node.
    pub node: NodeId,
    /// When, by its clock.
    pub at: UnixTime,
    /// Where it comes from; `None`: only that node has seen it.
    pub log: Option<InLog>,
    /// The node found out afterwards, so that the place in its journal says nothing. `at` is when it was; of an entry by the
    /// clock of the leader then.
    pub late: bool,
}

impl Noted {
    fn ms(&self) -> i64 {
        i64::try_from(self.at.0).unwrap_or(i64::MAX)
    }
}

/// The order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Chronicle {
    /// Which of what was noted, and when by the clock that is taken for right. What several have noted is there once.
    pub order: Vec<(usize, UnixTime)>,
    /// For each record, by how many ms the clock of its node was then ahead of that clock.
    pub ahead: Vec<i64>,
}

/// Puts in order what nodes have noted; each node's in the order in which it did, mixed as they may be.
#[must_use]
pub fn chronicle(noted: &[Noted]) -> Chronicle {
    let ahead = clocks::offsets(noted);
    let right = |i: usize| {
        let of_leader = noted[i].late && noted[i].log.is_some();
        noted[i].ms().saturating_sub(if of_leader { 0 } else { ahead[i] })
    };
    let entries = entries(noted, right);
    let mut keyed: Vec<(Key, usize)> =
        entries.iter().map(|(log, (at, i))| (Key::of_log(*at, *log), *i)).collect();
    for (node, own) in by_node(noted) {
        keyed.extend(locals(node, &own, noted, &entries, right));
    }
    keyed.sort();
    let at = |key: &Key| UnixTime(u64::try_from(key.at).unwrap_or(0));
    Chronicle { order: keyed.iter().map(|(key, i)| (*i, at(key))).collect(), ahead }
}

/// Sorts like the order: each part is at least that of what must stand before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Key {
    at: i64,
    /// The last entry of the log that is certain to stand before, or it itself.
    behind: Option<InLog>,
    /// `None`: the entry itself.
    local: Option<(NodeId, usize)>,
}

impl Key {
    const fn of_log(at: i64, log: InLog) -> Self {
        Self { at, behind: Some(log), local: None }
    }
}

/// For each log entry, its earliest record and that record's time, never before the preceding entry. Records of nodes
/// that were present take precedence over those of nodes that caught up later.
fn entries(noted: &[Noted], right: impl Fn(usize) -> i64) -> BTreeMap<InLog, (i64, usize)> {
    let mut first: BTreeMap<InLog, (bool, i64, usize)> = BTreeMap::new();
    for (i, note) in noted.iter().enumerate() {
        let Some(log) = note.log else { continue };
        let this = (note.late, right(i), i);
        first.entry(log).and_modify(|best| *best = this.min(*best)).or_insert(this);
    }
    let mut last = i64::MIN;
    let in_order = |(log, (_, at, i))| {
        last = last.max(at);
        (log, (last, i))
    };
    first.into_iter().map(in_order).collect()
}

fn by_node(noted: &[Noted]) -> BTreeMap<NodeId, Vec<usize>> {
    let mut nodes: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    noted.iter().enumerate().for_each(|(i, note)| nodes.entry(note.node).or_default().push(i));
    nodes
}

/// What only this node has seen, each not before what it noted before, and not after the next entry of the log that the node
/// applied in time.
fn locals(
    node: NodeId,
    own: &[usize],
    noted: &[Noted],
    entries: &BTreeMap<InLog, (i64, usize)>,
    right: impl Fn(usize) -> i64,
) -> Vec<(Key, usize)> {
    // What it notes again after a restart is told by the first time.
    let mut last = None;
    let first_time = own.iter().map(|i| noted[*i].log.filter(|log| newest(&mut last, *log)));
    let logs: Vec<Option<InLog>> = first_time.collect();
    let mut latest = vec![i64::MAX; own.len()];
    for (position, log) in logs.iter().enumerate().skip(1).rev() {
        let in_time = log.filter(|_| !noted[own[position]].late);
        latest[position - 1] = in_time.map_or(latest[position], |log| entries[&log].0);
    }
    let (mut behind, mut earliest) = (None, i64::MIN);
    let mut keys = Vec::new();
    for (position, i) in own.iter().enumerate() {
        let (note, local) = (&noted[*i], Some((node, position)));
        match (logs[position], note.log, note.late) {
            (Some(log), _, false) => (behind, earliest) = (Some(log), entries[&log].0),
            (None, None, false) => {
                earliest = right(*i).max(earliest).min(latest[position]);
                keys.push((Key { at: earliest, behind, local }, *i));
            }
            (None, None, true) => keys.push((Key { at: right(*i), behind, local }, *i)),
            (Some(_), _, true) | (None, Some(_), _) => {}
        }
    }
    keys
}

/// Whether it is behind all that came before it.
fn newest(last: &mut Option<InLog>, log: InLog) -> bool {
    let newest = Some(log) > *last;
    *last = (*last).max(Some(log));
    newest
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const START: u64 = 1_700_000_000_000;

    fn noted(node: u64, at: u64, index: u64) -> Noted {
        let log = (index > 0).then_some((index, 0));
        Noted { node: NodeId(node), at: UnixTime(START + at), log, late: false }
    }

    #[test]
    fn what_a_node_learns_after_it_rejoined_keeps_its_time() {
        // Node 3 was away during a failover, whose entries came within 100 ms; 6.2 s later it applies them.
        let failover = [(10, 2), (40, 3), (60, 4), (90, 5)];
        let mut told: Vec<Noted> = [1, 2]
            .into_iter()
            .flat_map(|node| failover.map(|(at, index)| noted(node, at, index)))
            .chain([noted(1, 7_000, 6), noted(2, 7_001, 6)])
            .collect();
        let rejoined = told.len();
        told.push(noted(3, 6_190, 0));
        told.extend(failover.map(|(at, index)| Noted { late: true, ..noted(3, at, index) }));
        told.push(noted(3, 7_002, 6));
        let chronicle = chronicle(&told);
        assert_eq!(chronicle.ahead[rejoined].abs(), 1, "its clock is right");
        let at = |i: usize| chronicle.order.iter().find(|(told, _)| *told == i).map(|(_, at)| at.0 - START);
        assert_eq!(at(0), Some(10), "told by who was there");
        assert!(at(rejoined).is_some_and(|at| at.abs_diff(6_190) < 5), "what it has seen itself stays there");
        // What it finds out about itself afterwards was before what it has noted meanwhile.
        told.push(Noted { late: true, ..noted(3, 20, 0) });
        let chronicle = super::chronicle(&told);
        let found = chronicle.order.iter().position(|(i, _)| *i == told.len() - 1);
        assert_eq!(found, Some(1), "{chronicle:?}");
    }

    #[test]
    fn a_clock_that_is_an_hour_off_is_put_right() {
        let hour = 3_600_000;
        let told = [
            noted(1, 0, 1),
            noted(1, 1_000, 2),
            noted(1, 2_000, 0),
            noted(1, 3_000, 3),
            noted(2, hour + 2, 1),
            noted(2, hour + 500, 0),
            noted(2, hour + 1_003, 2),
            noted(2, hour + 2_500, 0),
            noted(2, hour + 3_004, 3),
            noted(3, 1, 1),
            noted(3, 1_001, 2),
            noted(3, 1_500, 0),
            noted(3, 2_999, 3),
        ];
        let chronicle = chronicle(&told);
        let order: Vec<usize> = chronicle.order.iter().map(|(i, _)| *i).collect();
        assert_eq!(order, [4, 5, 1, 11, 2, 7, 12]);
        assert_eq!(chronicle.ahead[4], 3_600_002);
        assert!(chronicle.ahead[0].abs() < 5 && chronicle.ahead[9].abs() < 5);
        assert_eq!(chronicle.order[5].1, UnixTime(START + 2_498));
    }

    #[test]
    fn a_clock_that_is_set_shifts_nothing() {
        const HOUR: i64 = 3_600_000;
        // Each minute has a log entry, and then a record of node 1. Node 3 misses every third entry.
        let errors = [[HOUR, 0, 0], [0, -HOUR, 0], [0, 0, HOUR], [HOUR, -24 * HOUR, 0], [0, 90_000, 90_000]];
        for (errors, set_before_record) in errors.into_iter().flat_map(|errors| [(errors, 0), (errors, 1)]) {
            let (mut told, mut times) = (Vec::new(), Vec::new());
            for minute in 0..18 {
                let (at, index) = (minute * 60_000, minute + 1);
                let error = |minute: u64| errors[usize::try_from(minute / 6).unwrap().min(2)];
                let mut note = |node, at, index, error| {
                    let right = noted(node, at, index);
                    told.push(Noted { at: UnixTime(right.at.0.saturating_add_signed(error)), ..right });
                    times.push(right.at);
                };
                note(1, at, index, error(minute));
                note(2, at, index, 0);
                if minute % 3 != 1 {
                    note(3, at, index, 0);
                }
                note(1, at + 30_000, 0, error(minute + set_before_record));
            }
            for (i, at) in chronicle(&told).order {
                assert_eq!(at, times[i], "{errors:?}, {set_before_record}: {:?}", told[i]);
            }
        }
    }

    #[test]
    fn a_node_that_was_away_has_no_wrong_clock() {
        // It applies within 10 ms what the others did within an hour, and is in time again.
        let mut told: Vec<Noted> = (1..=60).map(|i| noted(1, i * 60_000, i)).collect();
        told.extend((1..=50).map(|i| noted(2, 3_000_500 + i / 5, i)));
        told.extend((51..=60).map(|i| noted(2, i * 60_000 + 3, i)));
        assert_eq!(chronicle(&told).ahead[60..], [3; 60]);
    }

    #[test]
    fn the_log_is_certain_whatever_clocks_say() {
        // Both clocks were set back in between.
        let told = [
            noted(1, 5_000, 1),
            noted(1, 1_000, 2),
            noted(2, 5_001, 1),
            noted(2, 900, 0),
            noted(2, 1_001, 2),
        ];
        let order: Vec<usize> = chronicle(&told).order.iter().map(|(i, _)| *i).collect();
        assert_eq!(order, [0, 3, 1]);
        assert_eq!(chronicle(&[]), Chronicle::default());
    }

    /// Journals of nodes: who notes which entry or something of its own, and when by which clock.
    fn journals() -> impl Strategy<Value = Vec<Noted>> {
        let step = (1_u64..4, any::<bool>(), 0_u64..10_000_000, 0_u64..3);
        proptest::collection::vec(step, 0..60).prop_map(|steps| {
            let mut next: BTreeMap<u64, u64> = BTreeMap::new();
            let note = |(node, of_log, at, missed): (u64, bool, u64, u64)| {
                let index = next.entry(node).or_insert(1);
                *index += missed + 1;
                noted(node, at, if of_log { *index } else { 0 })
            };
            steps.into_iter().map(note).collect()
        })
    }

    proptest! {
        #[test]
        fn both_certain_orders_are_kept(told in journals()) {
            let order: Vec<usize> = chronicle(&told).order.into_iter().map(|(i, _)| i).collect();
            let logs: Vec<InLog> = order.iter().filter_map(|i| told[*i].log).collect();
            prop_assert!(logs.is_sorted_by(|a, b| a < b), "the log's, each entry once: {logs:?}");
            let count = told.iter().filter(|note| note.log.is_none()).count();
            prop_assert_eq!(order.len(), logs.len() + count, "nothing is missing");
            let place = |i: usize| match told[i].log {
                None => order.iter().position(|o| *o == i),
                Some(log) => order.iter().position(|o| told[*o].log == Some(log)),
            };
            for own in by_node(&told).values() {
                let places: Vec<Option<usize>> = own.iter().map(|i| place(*i)).collect();
                prop_assert!(places.is_sorted(), "a node's own: {places:?}");
            }
            let times: Vec<UnixTime> = chronicle(&told).order.into_iter().map(|(_, at)| at).collect();
            prop_assert!(times.is_sorted());
        }
    }
}
