//! Finds members that are too far apart for a failover. Nothing else would show it before a node fails.

use farm_consensus::Cluster;
use farm_core::code::ConditionCode;
use farm_core::fact;
use farm_core::id::NodeId;
use farm_core::state::ClusterState;
use farm_core::survival::SlowPaths;
use farm_lease::LeaseHandle;
use farm_proto::v1;

/// The report of one node.
type Report<'a> = (&'a NodeId, &'a v1::LookResponse);

/// The electors whose answers take too long for this node.
pub(crate) fn own(cluster: &Cluster, lease: &LeaseHandle) -> Vec<v1::SlowPath> {
    let limit = cluster.timing().round_trip_max(cluster.snapshot().state.profile);
    let limit_ms = u64::try_from(limit.as_millis()).expect("less than a second");
    let measured = lease.readings.round_trips.shortest(farm_lease::now()).into_iter();
    let paths =
        measured.map(|(node, time)| v1::SlowPath { node: node.0, round_trip_ms: time.as_millis(), limit_ms });
    paths.filter(|path| path.round_trip_ms > limit_ms).collect()
}

fn reported<'a>(reports: impl Iterator<Item = Report<'a>>) -> impl Iterator<Item = (NodeId, v1::SlowPath)> {
    reports.flat_map(|(from, look)| look.slow_paths.iter().map(|path| (*from, *path)))
}

/// The ends of all slow paths in `reports`.
pub(super) fn pairs<'a>(reports: impl Iterator<Item = Report<'a>>) -> SlowPaths {
    reported(reports).map(|(from, path)| (from, NodeId(path.node))).collect()
}

/// Names only the first path, because one distant node makes all of its paths slow, in both directions.
pub(super) fn condition<'a>(
    state: &ClusterState,
    reports: impl Iterator<Item = Report<'a>>,
) -> Option<v1::Condition> {
    let (from, path) = reported(reports).find(|(_, path)| state.nodes.contains_key(&NodeId(path.node)))?;
    let cause = fact!(
        "network_slow",
        "a round trip from {from} to {to} takes {ms} ms, but the timing of {from} allows \
         {limit} ms: the next failure may stop the service",
        from = state.name_of(from),
        to = state.name_of(NodeId(path.node)),
        ms = path.round_trip_ms,
        limit = path.limit_ms
    );
    Some(farm_wire::condition(ConditionCode::NetworkSlow, "cluster", cause, "farmctl help network_slow"))
}
