//! P4: data is never corrupt, and a connection is lost only if its node may have lost its lease.

use std::collections::BTreeSet;
use std::time::Duration;

use farm_chaos::coverage::Situation;
use farm_chaos::invariant::Property;
use farm_lab::Place;

use super::Judgement;
use crate::real::history::{End, History, Period};

/// How long after its fault a node may still lack its lease, or lose buckets for it.
const AFTERMATH: Duration = Duration::from_secs(5);

/// The victims of a fault, and for how long.
type Outage<'a> = (&'a [Place], Period);

pub(super) fn judge(history: &History, judgement: &mut Judgement) {
    let outages = history.faults().filter(|fault| !fault.impact.victims.is_empty()).map(|fault| {
        (&fault.impact.victims[..], Period { until: fault.period.until + AFTERMATH, ..fault.period })
    });
    let outages: Vec<Outage<'_>> = outages.collect();
    for connection in &history.connections {
        let met: Vec<_> = outages.iter().copied().filter(|(_, at)| at.overlaps(connection.period)).collect();
        let at_risk = endanger(&met, connection.node, history.nodes.len());
        match &connection.end {
            End::Closed if !at_risk && !met.is_empty() => judgement.cover(Situation::ConnectionSurvived, 1),
            End::Closed => {}
            End::Lost(_) if at_risk => {}
            End::Lost(fact) | End::Corrupt(fact) => {
                judgement.violated(history, Property::Undisturbed, connection.period.until, fact.clone());
            }
        }
    }
}

/// Whether the outages hit `node`, or so many nodes at once that no quorum is left.
fn endanger(outages: &[Outage<'_>], node: Place, nodes: usize) -> bool {
    outages.iter().any(|(victims, began)| {
        let ongoing = outages.iter().filter(|(_, period)| period.contains(began.from));
        let down: BTreeSet<&Place> = ongoing.flat_map(|(victims, _)| *victims).collect();
        victims.contains(&node) || 2 * down.len() >= nodes
    })
}

#[cfg(test)]
mod tests {
    use farm_lab::witness::BootTime;

    use super::*;

    #[test]
    fn faults_of_other_nodes_excuse_a_loss_only_if_they_take_the_quorum_together() {
        let [one, two, three] = [1, 2, 3].map(Place::Node);
        let period = |from, until| Period { from: BootTime(from), until: BootTime(until) };
        let first = (&[one][..], period(0, 10));
        assert!(endanger(&[first], one, 3));
        assert!(!endanger(&[first, (&[two], period(11, 20))], three, 3));
        assert!(endanger(&[first, (&[two], period(9, 20))], three, 3));
    }
}
