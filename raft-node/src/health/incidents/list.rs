//! The incidents and the changes of the last 30 days, and the availability that follows from them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use farm_core::code::EventRow;
use farm_core::id::NodeId;
use farm_core::incident::{DAY_MS, DAYS, Day, Story, days, stories};
use farm_core::state::ClusterState;
use farm_core::time::UnixTime;
use farm_proto::v1;
use farm_telemetry::journal::KEPT;
use farm_web::Cached;

use super::{Records, to_wire};
use crate::health::{Health, traffic};

/// All callers share a list for this time, because it takes the whole record of every node.
const AGE_MAX: Duration = Duration::from_secs(3);
/// Limit on the listed incidents, and on the changes. Availability counts all of them.
const LISTED_MAX: usize = 200;
/// Limit on the events of an incident. An application that keeps failing repeats the same ones.
const TIMELINE_MAX: usize = 40;

/// The list that was made last.
pub struct IncidentList(Cached<v1::IncidentsResponse>);

impl Default for IncidentList {
    fn default() -> Self {
        Self(Cached::new(AGE_MAX))
    }
}

impl IncidentList {
    /// The part of the list that `request` asks for.
    pub(in crate::health) async fn select(
        &self,
        health: &Health,
        request: &v1::IncidentsRequest,
    ) -> v1::IncidentsResponse {
        let all = self.0.get(async { Arc::new(read(health).await) }).await;
        let (snapshot, module) = (health.cluster.snapshot(), request.module.as_str());
        let is_asked = |report: &&v1::IncidentReport| {
            report.incident.as_ref().is_some_and(|incident| {
                let is_recent = incident.open || incident.began_ms.max(incident.ended_ms) >= request.since_ms;
                is_recent && concerns(&snapshot.state, module, &incident.resources)
            })
        };
        let shortened = |report: &v1::IncidentReport| v1::IncidentReport {
            incident: report.incident.clone(),
            requested: report.requested,
            timeline: if request.brief { Vec::new() } else { report.timeline.clone() },
            next: report.next.clone(),
        };
        let changes = all.changes.iter().filter(|event| {
            event.time_unix_ms >= request.since_ms
                && concerns(&snapshot.state, module, std::slice::from_ref(&event.resource))
        });
        let availability = all.availability.iter().filter(|one| module.is_empty() || one.module == module);
        v1::IncidentsResponse {
            incidents: all.incidents.iter().filter(is_asked).take(LISTED_MAX).map(shortened).collect(),
            changes: changes.take(LISTED_MAX).cloned().collect(),
            availability: availability.cloned().collect(),
            silent: all.silent.clone(),
        }
    }
}

/// What names no module, such as the failure of a server, may concern all of them.
fn concerns(state: &ClusterState, module: &str, names: &[String]) -> bool {
    let is_module = |name: &String| state.modules.keys().any(|known| known.0 == *name);
    module.is_empty() || names.iter().any(|name| name == module) || !names.iter().any(is_module)
}

async fn read(health: &Health) -> v1::IncidentsResponse {
    let status = health.status().await;
    let responding = status.nodes.iter().filter(|entry| entry.lease_known);
    let nodes: Vec<NodeId> = responding.filter_map(|entry| Some(NodeId(entry.node.as_ref()?.id))).collect();
    let (records, served_since) =
        tokio::join!(Records::fetch(health, &nodes, KEPT as u64), traffic::served_since(health));
    let (all, now) = records.with_known(health, &status, |known| (stories(known), known.now));
    let first = now.0.saturating_sub(DAYS * DAY_MS);
    let events = || records.merged.events.iter();
    let by_id: BTreeMap<&str, &(UnixTime, v1::Event)> =
        events().map(|timed| (timed.1.id.as_str(), timed)).collect();
    // A request or a first start is an incident only if clients have felt it.
    let is_listed = |story: &&Story| {
        let is_recent = story.is_open || story.end.unwrap_or(story.cause.at).0 >= first;
        is_recent && (story.is_failure() || !story.interruptions.is_empty())
    };
    let report = |story: &Story| {
        let timeline = story.events.iter().filter_map(|event| by_id.get(event.id.as_str()).copied());
        v1::IncidentReport {
            incident: Some(to_wire(story)),
            requested: story.is_request(),
            timeline: timeline.take(TIMELINE_MAX).map(on_common_clock).collect(),
            next: if story.is_open { story.next.clone() } else { String::new() },
        }
    };
    let changes = events().rev().filter(|(at, event)| {
        at.0 >= first && event.observation.is_none() && EventRow::of(&event.kind).is_change()
    });
    let availability = |(module, since): (String, u64)| {
        let days = days(&all, &module, UnixTime(since.max(records.complete_since)), now);
        v1::Availability { module, days: days.into_iter().map(day_to_wire).collect() }
    };
    v1::IncidentsResponse {
        incidents: all.iter().rev().filter(is_listed).map(report).collect(),
        changes: changes.map(on_common_clock).collect(),
        availability: served_since.into_iter().map(availability).collect(),
        silent: records.silent.clone(),
    }
}

fn on_common_clock((at, event): &(UnixTime, v1::Event)) -> v1::Event {
    v1::Event { time_unix_ms: at.0, clock_ahead_ms: 0, ..event.clone() }
}

fn day_to_wire(Day { from, observed_ms, unserved_ms, incidents }: Day) -> v1::AvailabilityDay {
    v1::AvailabilityDay { from_ms: from.0, observed_ms, unserved_ms, incidents }
}
