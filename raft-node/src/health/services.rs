//! Conditions for clients that reach a server and are not served.

use std::collections::BTreeMap;

use farm_core::Fact;
use farm_core::reach::Reachability;
use farm_proto::v1;
use farm_wire::{coded, fact_from_wire};

use super::reach::Reached;
use super::status::NodeReports;

/// A condition names so many servers or services at most, so that it stays readable.
const CAUSES_MAX: usize = 3;

/// One condition for each code and resource. A server that clients cannot reach at all has its own condition.
pub(super) fn conditions(reports: &NodeReports, reach: &Reached) -> Vec<v1::Condition> {
    let reached = reports.iter().filter(|(id, _)| reach.get(*id) != Some(&Reachability::Unreached));
    let services: BTreeMap<_, _> =
        reached.filter_map(|(id, look)| Some((*id, look.services.as_ref()?))).collect();
    let mut alike: BTreeMap<(String, String), Vec<v1::Condition>> = BTreeMap::new();
    for fault in services.values().flat_map(|report| report.faults.clone()) {
        alike.entry((fault.code.clone(), fault.resource.clone())).or_default().push(fault);
    }
    alike.values().filter_map(|faults| merged(faults)).collect()
}

fn merged(faults: &[v1::Condition]) -> Option<v1::Condition> {
    let causes = faults.iter().take(CAUSES_MAX).map(|c| fact_from_wire(&c.cause, c.coded_cause.as_ref()));
    let cause = Fact::sequence(causes);
    let oldest = faults.iter().max_by_key(|fault| fault.since_ms)?.clone();
    Some(v1::Condition { coded_cause: coded(&cause), cause: cause.text, ..oldest })
}
