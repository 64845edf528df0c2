//! What would turn the next failure into an outage, while clients are still served.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use farm_core::electors::VOTERS_MAX;
use farm_core::id::NodeId;
use farm_core::state::ClusterState;
use farm_core::time::{BootTime, Span};
use farm_proto::v1;
use farm_wire::condition;

/// A fault that ended is remembered for so long.
const REMEMBERED: Span = Span::seconds(600);
/// One that came and went so often meanwhile will come again.
const OFTEN: usize = 3;
/// Of one fault no more ends are remembered.
const ENDS_MAX: usize = 100;

/// Members that follow the log and do not vote, though they should: without their vote the loss of another one may leave no
/// majority.
pub(super) fn not_voting(
    state: &ClusterState,
    voters: &BTreeSet<NodeId>,
    is_silent: impl Fn(NodeId) -> bool,
) -> Vec<v1::Condition> {
    let wanted = state.fit_to_vote(&is_silent);
    // Of two servers with a tie-break that would not decide one votes alone: that is told as such.
    let alone = wanted.len() == 2 && state.tie_break.is_some();
    let missing = wanted.into_iter().take(VOTERS_MAX).filter(|id| !voters.contains(id) && !alone);
    let said = |id| {
        let name = state.name_of(id);
        let cause = format!("{name} does not vote yet: until it does, the next failure may stop the service");
        condition("node_learner", &name, cause, "farmctl node list")
    };
    missing.map(said).collect()
}

/// Faults that ended, by code and resource, each with when.
#[derive(Debug, Default)]
pub(super) struct Past(BTreeMap<(String, String), VecDeque<BootTime>>);

impl Past {
    /// A fault is over.
    pub(super) fn over(&mut self, code: &str, resource: &str, now: BootTime) {
        let times = self.0.entry((code.to_owned(), resource.to_owned())).or_default();
        times.push_back(now);
        if times.len() > ENDS_MAX {
            times.pop_front();
        }
    }

    /// Problems that came and went repeatedly.
    pub(super) fn unsteady(&mut self, now: BootTime) -> Vec<v1::Condition> {
        for times in self.0.values_mut() {
            times.retain(|at| now.since(*at) < REMEMBERED);
        }
        self.0.retain(|_, times| !times.is_empty());
        let often = self.0.iter().filter(|(_, times)| times.len() >= OFTEN);
        let said = |((code, resource), times): (&(String, String), &VecDeque<BootTime>)| {
            let last = times.back().map_or(0, |at| now.since(*at).as_millis() / 1000);
            let cause = format!(
                "{resource} had the same problem ({code}) {} times in ten minutes, the last one {last} s ago",
                times.len()
            );
            // The others are no names that anything is asked by.
            let next = match resource.as_str() {
                "filter" | "cluster" | "electors" => "farmctl events".to_owned(),
                name => format!("farmctl why {name}"),
            };
            condition("unsteady", resource, cause, &next)
        };
        often.map(said).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_and_goes_is_told_until_it_has_been_quiet_for_ten_minutes() {
        let at = |seconds: u64| BootTime(0) + Span::seconds(seconds);
        let mut past = Past::default();
        for second in [100, 110] {
            past.over("node_silent", "node2", at(second));
            past.over("node_silent", "node3", at(second));
        }
        assert_eq!(past.unsteady(at(111)), []);
        past.over("node_silent", "node2", at(120));
        let told = past.unsteady(at(130));
        let [only] = &told[..] else { panic!("{told:?}") };
        assert_eq!((only.code.as_str(), only.resource.as_str()), ("unsteady", "node2"));
        assert!(only.cause.ends_with("3 times in ten minutes, the last one 10 s ago") && only.passing);
        assert_eq!(past.unsteady(at(699)).len(), 1);
        assert_eq!(past.unsteady(at(701)), []);
        for _ in 0..3 {
            past.over("filter_lost", "filter", at(800));
        }
        assert_eq!(past.unsteady(at(801))[0].next, "farmctl events");
    }
}
