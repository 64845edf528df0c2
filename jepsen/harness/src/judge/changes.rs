//! P3: changes of the configuration are linearizable and durable.
//!
//! Each change appends a unique number to the list that its client has read, if that list is still current. The final list
//! is therefore the only possible order of the changes, and no search is needed. A change cannot precede one that ended
//! before it began, because that one would have read a number that did not exist yet.
//!
//! A node answers reads from its own state, so a read may be stale. It must still be a prefix of the final list.

use farm_chaos::coverage::Situation;
use farm_chaos::invariant::Property;

use super::Judgement;
use crate::real::history::{Change, History, Outcome};

pub(super) fn judge(history: &History, judgement: &mut Judgement) {
    history
        .changes
        .iter()
        .filter_map(|change| situation(history, change))
        .for_each(|s| judgement.cover(s, 1));
    for pair in history.states.windows(2).filter(|pair| pair[0].1 != pair[1].1) {
        judgement.violated(history, Property::Agreement, history.period.until, format!("{pair:?}"));
    }
    let Some((first, list)) = history.lists.first() else { return };
    for (node, other) in history.lists.iter().filter(|(_, other)| other != list) {
        let fact = format!("{first} has the list {list:?}, but {node} has {other:?}");
        judgement.violated(history, Property::Agreement, history.period.until, fact);
    }
    for change in &history.changes {
        if let Some(anomaly) = anomaly(change, list) {
            let fact = format!("change {} through {}: {anomaly}", change.appended, change.node);
            judgement.violated(history, Property::Durable, change.period.until, fact);
        }
    }
}

/// Why `change` contradicts the final `list`.
fn anomaly(change: &Change, list: &[u32]) -> Option<&'static str> {
    let Some(later) = list.strip_prefix(&change.read[..]) else {
        return Some("it read a list that was later lost");
    };
    let applied = later.first() == Some(&change.appended);
    match change.outcome {
        Outcome::Applied if !applied => Some("it was acknowledged, but is lost"),
        Outcome::Refused(_) if applied => Some("it was refused, but has been applied"),
        Outcome::Applied | Outcome::Refused(_) | Outcome::Unknown => None,
    }
}

fn situation(history: &History, change: &Change) -> Option<Situation> {
    let mut faults = history.faults().filter(|injected| !injected.impact.victims.is_empty());
    match &change.outcome {
        Outcome::Applied => faults
            .any(|fault| fault.period.contains(change.period.until))
            .then_some(Situation::ChangedDuringFault),
        Outcome::Refused(code) => (code == "revision_conflict").then_some(Situation::ChangeConflicted),
        Outcome::Unknown => Some(Situation::OutcomeUnknown),
    }
}

#[cfg(test)]
mod tests {
    use farm_lab::Place;

    use super::*;
    use crate::real::history::Period;

    fn fits(read: &[u32], appended: u32, outcome: Outcome) -> bool {
        let change =
            Change { node: Place::Node(1), period: Period::default(), read: read.into(), appended, outcome };
        anomaly(&change, &[1, 2, 4]).is_none()
    }

    #[test]
    fn an_unknown_outcome_may_go_either_way() {
        assert!(fits(&[1], 2, Outcome::Unknown));
        assert!(fits(&[1], 3, Outcome::Unknown));
    }

    #[test]
    fn a_known_outcome_must_be_true() {
        let refused = || Outcome::Refused("revision_conflict".into());
        assert!(fits(&[1], 2, Outcome::Applied) && fits(&[1], 3, refused()));
        assert!(!fits(&[1], 3, Outcome::Applied), "overwritten by a concurrent change");
        assert!(!fits(&[1, 2, 4], 5, Outcome::Applied), "lost from the end");
        assert!(!fits(&[1], 2, refused()));
    }

    #[test]
    fn a_read_may_be_stale_but_not_dirty() {
        assert!(fits(&[], 5, Outcome::Unknown));
        assert!(!fits(&[1, 3], 5, Outcome::Unknown));
    }
}
