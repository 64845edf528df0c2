//! Removes from a record what its server saw after the farm had continued without it.
//!
//! Until such a server rejoins, it has a history of its own: it may lead, report the healthy servers as failed, and move their
//! buckets in a log that is then set aside. The entries of that log also have the ids of entries of the real one.

use farm_core::code::EventCode;
use farm_core::id::NodeId;
use farm_core::state::ClusterState;
use farm_proto::v1;

/// The value of the event `taken_over` that names the servers that were left out.
const OVERRULED: &str = "overruled";

/// `journals` has the record of each node, under its current id.
pub(super) fn remove_lost_histories(journals: &mut [(NodeId, Vec<v1::Event>)], state: &ClusterState) {
    let all = journals.iter().flat_map(|(_, events)| events);
    let takeovers: Vec<v1::Event> = all.filter(|event| event.kind == EventCode::TakenOver).cloned().collect();
    for (node, events) in journals {
        let name = state.name_of(*node);
        let against: Vec<&v1::Event> = takeovers.iter().filter(|event| overrules(event, &name)).collect();
        let is_former = |event: &v1::Event| ![0, node.0].contains(&event.node);
        // The takeover is between the two memberships, whose ids are the indexes of the entries that began them.
        let is_lost = |event: &v1::Event| {
            against.iter().any(|takeover| {
                event.node < takeover.index
                    && takeover.index < node.0
                    && takeover.time_unix_ms <= event.time_unix_ms
            })
        };
        // Without its end, an observation from before the takeover would last for ever.
        let is_end =
            |event: &v1::Event| event.observation.as_ref().is_some_and(|observation| observation.ended);
        events.retain(|event| !is_former(event) || is_end(event) || !is_lost(event));
    }
}

fn overrules(takeover: &v1::Event, name: &str) -> bool {
    let values = takeover.coded_text.iter().flat_map(|fact| &fact.values);
    values
        .filter(|value| value.name.starts_with(OVERRULED))
        .flat_map(|value| value.text.split(", "))
        .any(|item| item == name)
}

#[cfg(test)]
mod tests {
    use farm_core::event::Kind;
    use farm_wire::coded;

    use super::*;

    /// The times of the entries that remain of node 40, which was node 4, after a takeover at the time 100.
    fn remaining(overruled: &[&str], index: u64) -> Vec<u64> {
        let overruled = overruled.iter().map(ToString::to_string).collect();
        let kind = Kind::TakenOver { name: "node1".into(), overruled, generation: 2 };
        let entry = |node, time_unix_ms| v1::Event { node, time_unix_ms, ..v1::Event::default() };
        let takeover = v1::Event {
            kind: kind.code().as_str().into(),
            coded_text: coded(&kind.text()),
            index,
            ..entry(1, 100)
        };
        let end = Some(v1::Observation { ended: true, ..v1::Observation::default() });
        let own = [
            entry(4, 99),
            entry(4, 101),
            v1::Event { observation: end, ..entry(4, 102) },
            entry(0, 103),
            entry(40, 104),
        ];
        let mut journals = [(NodeId(1), vec![takeover]), (NodeId(40), own.into())];
        remove_lost_histories(&mut journals, &ClusterState::default());
        journals[1].1.iter().map(|event| event.time_unix_ms).collect()
    }

    #[test]
    fn only_what_an_overruled_membership_saw_after_the_takeover_is_removed() {
        for overruled in [&["node 40"][..], &["node2", "node 40"], &["node2", "node 40", "node3"]] {
            assert_eq!(remaining(overruled, 20), [99, 102, 103, 104], "{overruled:?}");
        }
        for (overruled, index) in [("node2", 20), ("node 40", 3), ("node 40", 41)] {
            assert_eq!(remaining(&[overruled], index), [99, 101, 102, 103, 104], "{overruled} at {index}");
        }
    }
}
