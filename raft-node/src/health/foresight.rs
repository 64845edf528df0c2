//! Early warnings: clients are still served, but the next failure could cause an outage.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use farm_core::code::ConditionCode;
use farm_core::electors::VOTERS_MAX;
use farm_core::fact;
use farm_core::id::NodeId;
use farm_core::state::ClusterState;
use farm_core::time::{BootTime, Span};
use farm_proto::v1;
use farm_wire::condition;

/// How long the end of a fault is remembered.
const FLAP_WINDOW: Span = Span::seconds(600);
/// A fault that ended this many times within the window is likely to return.
const FLAP_THRESHOLD: usize = 3;
/// Maximum number of end times kept per fault.
const ENDS_MAX: usize = 100;

/// Learners that should be voters. Without their votes, the next failure may cause quorum loss.
pub(super) fn not_voting(
    state: &ClusterState,
    voters: &BTreeSet<NodeId>,
    is_silent: impl Fn(NodeId) -> bool,
) -> Vec<v1::Condition> {
    let wanted = state.fit_to_vote(&is_silent);
    // If the tie-break of two servers could not decide, only one of them votes. A separate condition reports that.
    let alone = wanted.len() == 2 && state.tie_break.is_some();
    let missing = wanted.into_iter().take(VOTERS_MAX).filter(|id| !voters.contains(id) && !alone);
    let to_condition = |id| {
        let name = state.name_of(id);
        let cause = fact!(
            "node_learner",
            "{name} does not vote yet: until it does, the next failure may stop the service",
            name
        );
        condition(ConditionCode::NodeLearner, &name, cause, "farmctl node list")
    };
    missing.map(to_condition).collect()
}

/// The times at which faults ended, by code and resource.
#[derive(Debug, Default)]
pub(super) struct FlapHistory(BTreeMap<(String, String), VecDeque<BootTime>>);

impl FlapHistory {
    /// Records that a fault has ended.
    pub(super) fn record_end(&mut self, code: &str, resource: &str, now: BootTime) {
        let times = self.0.entry((code.to_owned(), resource.to_owned())).or_default();
        times.push_back(now);
        if times.len() > ENDS_MAX {
            times.pop_front();
        }
    }

    /// Problems that came and went repeatedly.
    pub(super) fn unsteady(&mut self, now: BootTime) -> Vec<v1::Condition> {
        for times in self.0.values_mut() {
            times.retain(|at| now.since(*at) < FLAP_WINDOW);
        }
        self.0.retain(|_, times| !times.is_empty());
        let often = self.0.iter().filter(|(_, times)| times.len() >= FLAP_THRESHOLD);
        let to_condition = |((code, resource), times): (&(String, String), &VecDeque<BootTime>)| {
            let last = times.back().map_or(0, |at| now.since(*at).as_millis() / 1000);
            let cause = fact!(
                "unsteady",
                "{resource} had the same problem ({code}) {times} times in ten minutes, \
                 the last one {last} s ago",
                resource,
                code,
                times = times.len(),
                last
            );
            // `farmctl why` does not accept these three resources as names.
            let next = match resource.as_str() {
                "filter" | "cluster" | "electors" => "farmctl events".to_owned(),
                name => format!("farmctl why {name}"),
            };
            condition(ConditionCode::Unsteady, resource, cause, &next)
        };
        often.map(to_condition).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flapping_is_reported_within_a_ten_minute_window() {
        let at = |seconds: u64| BootTime(0) + Span::seconds(seconds);
        let mut flaps = FlapHistory::default();
        for second in [100, 110] {
            flaps.record_end("node_silent", "node2", at(second));
            flaps.record_end("node_silent", "node3", at(second));
        }
        assert_eq!(flaps.unsteady(at(111)), []);
        flaps.record_end("node_silent", "node2", at(120));
        let found = flaps.unsteady(at(130));
        let [only] = &found[..] else { panic!("{found:?}") };
        assert_eq!((only.code.as_str(), only.resource.as_str()), ("unsteady", "node2"));
        assert!(only.cause.ends_with("3 times in ten minutes, the last one 10 s ago") && only.passing);
        assert_eq!(flaps.unsteady(at(699)).len(), 1);
        assert_eq!(flaps.unsteady(at(701)), []);
        for _ in 0..3 {
            flaps.record_end("filter_lost", "filter", at(800));
        }
        assert_eq!(flaps.unsteady(at(801))[0].next, "farmctl events");
    }
}
