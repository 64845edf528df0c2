//! Finds members that are too far apart for a failover. Nothing else would show it before a node fails.

use std::net::SocketAddr;
use std::time::Duration;

use farm_consensus::{Cluster, Timing};
use farm_core::code::ConditionCode;
use farm_core::event::profile_name;
use farm_core::id::NodeId;
use farm_core::model::Profile;
use farm_core::state::ClusterState;
use farm_core::survival::SlowPaths;
use farm_core::{Problem, fact};
use farm_lease::LeaseHandle;
use farm_proto::v1;

use super::status::NodeReports;

fn allowed_by(profile: Profile) -> Duration {
    Timing::of(profile).round_trip_max(profile)
}

/// The next command for a farm with `profile`, in which a node finds `round_trip` too long.
fn cure(round_trip: Duration, profile: Profile) -> String {
    let fits = |profile: &Profile| round_trip <= allowed_by(*profile);
    match [profile, Profile::Fast, Profile::Standard, Profile::Virtual].into_iter().find(fits) {
        Some(fitting) if fitting == profile => "farmctl node restart --all".into(),
        Some(fitting) => format!("farmctl cluster profile {}", profile_name(fitting)),
        None => "farmctl help network_slow".into(),
    }
}

/// Checks that `profile` allows the `round_trip` to `peer`.
pub(crate) fn check(peer: &str, round_trip: Duration, profile: Profile) -> Result<(), Problem> {
    let (ms, limit) = (round_trip.as_millis(), allowed_by(profile).as_millis());
    if ms <= limit {
        return Ok(());
    }
    let fact = fact!(
        "round_trip_too_long",
        "a round trip to {peer} takes {ms} ms, but the profile {profile} allows {limit} ms",
        peer,
        ms,
        profile = profile_name(profile),
        limit
    );
    Err(Problem::new("network_slow", fact, cure(round_trip, profile)))
}

/// Refuses a faster profile that the network does not allow, because no leader might be elected to undo the change.
pub(crate) fn check_profile(state: &ClusterState, lease: &LeaseHandle, new: Profile) -> Result<(), Problem> {
    let measured = lease.readings.round_trips.shortest(farm_lease::now()).into_iter();
    let slowest = measured.filter(|(node, _)| state.nodes.contains_key(node)).max_by_key(|(_, time)| *time);
    match slowest.filter(|_| allowed_by(new) < allowed_by(state.profile)) {
        Some((node, time)) => check(&state.name_of(node), Duration::from_nanos(time.0), new),
        None => Ok(()),
    }
}

/// Fails if the distance to `peer` explains why this node has joined and receives no log.
pub(crate) async fn check_join(peer: SocketAddr, profile: Profile) -> Result<(), Problem> {
    let Some(round_trip) = farm_doctor::round_trip(peer).await else { return Ok(()) };
    check(&peer.ip().to_string(), round_trip, profile).map_err(|slow| {
        let fact = fact!(
            "joined_without_log",
            "this node has joined, but receives no log: {why}; run the next command on that server",
            why = slow.observed()
        );
        Problem::new("network_slow", fact, slow.cure)
    })
}

/// The electors whose answers take too long for this node.
pub(crate) fn own(cluster: &Cluster, lease: &LeaseHandle) -> Vec<v1::SlowPath> {
    let limit = cluster.timing().round_trip_max(cluster.snapshot().state.profile);
    let limit_ms = u64::try_from(limit.as_millis()).expect("less than a second");
    let measured = lease.readings.round_trips.shortest(farm_lease::now()).into_iter();
    let paths =
        measured.map(|(node, time)| v1::SlowPath { node: node.0, round_trip_ms: time.as_millis(), limit_ms });
    paths.filter(|path| path.round_trip_ms > limit_ms).collect()
}

fn reported(reports: &NodeReports) -> impl Iterator<Item = (NodeId, v1::SlowPath)> {
    reports.iter().flat_map(|(from, look)| look.slow_paths.iter().map(|path| (*from, *path)))
}

/// The ends of all slow paths in `reports`.
pub(crate) fn pairs(reports: &NodeReports) -> SlowPaths {
    reported(reports).map(|(from, path)| (from, NodeId(path.node))).collect()
}

/// Names only the slowest path, because one distant node makes all of its paths slow, in both directions.
pub(super) fn condition(state: &ClusterState, reports: &NodeReports) -> Option<v1::Condition> {
    let paths = reported(reports).filter(|(_, path)| state.nodes.contains_key(&NodeId(path.node)));
    let (from, path) = paths.max_by_key(|(_, path)| path.round_trip_ms)?;
    let cause = fact!(
        "network_slow",
        "a round trip from {from} to {to} takes {ms} ms, but the timing of {from} allows \
         {limit} ms: the next failure may stop the service",
        from = state.name_of(from),
        to = state.name_of(NodeId(path.node)),
        ms = path.round_trip_ms,
        limit = path.limit_ms
    );
    let next = cure(Duration::from_millis(path.round_trip_ms), state.profile);
    Some(farm_wire::condition(ConditionCode::NetworkSlow, "cluster", cause, &next))
}
