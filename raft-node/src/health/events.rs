//! Merges the journals of the nodes into one timeline.

use std::collections::BTreeSet;

use farm_core::chronicle::{Noted, chronicle};
use farm_core::id::NodeId;
use farm_core::time::UnixTime;
use farm_proto::v1;
use futures::future::join_all;

use super::Health;

/// The merged journals of several nodes.
pub struct MergedEvents {
    /// The events in order and without duplicates, with times corrected for clock offsets.
    pub(super) events: Vec<(UnixTime, v1::Event)>,
    /// How far the clock of this node is ahead, in ms.
    pub(super) ahead: i64,
}

impl MergedEvents {
    /// Merges `events`, in which those of each node are in the order of its file. `me` is this node.
    pub(super) fn of(events: &[v1::Event], me: NodeId) -> Self {
        let noted: Vec<Noted> = events.iter().map(noted).collect();
        let chronicle = chronicle(&noted);
        let ahead = |node| chronicle.ahead.get(&node).copied().unwrap_or(0);
        let event = |(i, at): &(usize, UnixTime)| {
            let clock_ahead_ms = ahead(NodeId(events[*i].node));
            (*at, v1::Event { clock_ahead_ms, ..events[*i].clone() })
        };
        Self { events: chronicle.order.iter().map(event).collect(), ahead: ahead(me) }
    }

    /// The events about `module` and the events that they caused; all events if `module` is empty.
    pub fn for_module(self, module: &str) -> Vec<v1::Event> {
        let mut ids: BTreeSet<String> = BTreeSet::new();
        let events = self.events.into_iter().map(|(_, event)| event);
        let is_related = |event: &v1::Event| {
            let related = module.is_empty() || event.resource == module || ids.contains(&event.cause);
            if related {
                // A cause refers to a log entry by the id of its first event.
                let first = (event.index > 0).then(|| format!("log-{}.0", event.index));
                ids.extend(first.into_iter().chain([event.id.clone()]));
            }
            related
        };
        events.filter(is_related).collect()
    }
}

/// Fetches and merges the `last` events of each node that responds.
pub async fn merge_journals(health: &Health, nodes: &[NodeId], last: u64) -> MergedEvents {
    let answers = join_all(nodes.iter().map(|node| health.peers.tail(*node, last))).await;
    let events: Vec<v1::Event> = answers.into_iter().flatten().flatten().collect();
    MergedEvents::of(&events, health.cluster.me())
}

/// Extracts the ordering key. An event from the log has the id `log-INDEX.POSITION`.
fn noted(event: &v1::Event) -> Noted {
    let place = event.id.strip_prefix("log-").and_then(|id| id.split_once('.'));
    let log = place.and_then(|(index, place)| Some((index.parse().ok()?, place.parse().ok()?)));
    Noted { node: NodeId(event.node), at: UnixTime(event.time_unix_ms), log, late: event.late }
}
