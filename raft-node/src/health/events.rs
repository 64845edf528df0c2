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
    /// How far the clock of this node was ahead at its last event, in ms.
    pub(super) ahead: i64,
}

impl MergedEvents {
    /// Merges the `journals` of several nodes, each in the order of its file. `me` is this node.
    ///
    /// Each event gets the current id of its node, because the ids from before a rejoin have no name any more.
    pub(super) fn of(journals: Vec<(NodeId, Vec<v1::Event>)>, me: NodeId) -> Self {
        let with_node = |(node, events): (NodeId, Vec<_>)| events.into_iter().map(move |event| (node, event));
        let events: Vec<(NodeId, v1::Event)> = journals.into_iter().flat_map(with_node).collect();
        let noted: Vec<Noted> = events.iter().map(|(node, event)| noted(*node, event)).collect();
        let chronicle = chronicle(&noted);
        let ahead = noted.iter().rposition(|note| note.node == me).map_or(0, |i| chronicle.ahead[i]);
        let event = |(i, at): &(usize, UnixTime)| {
            let (node, event) = &events[*i];
            (*at, v1::Event { node: node.0, clock_ahead_ms: chronicle.ahead[*i], ..event.clone() })
        };
        Self { events: chronicle.order.iter().map(event).collect(), ahead }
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
    let asked =
        nodes.iter().map(|node| async { (*node, health.peers.tail(*node, last).await.unwrap_or_default()) });
    MergedEvents::of(join_all(asked).await, health.cluster.me())
}

/// Extracts the ordering key of an event in the journal of `current`. An event from the log has the id `log-INDEX.POSITION`.
fn noted(current: NodeId, event: &v1::Event) -> Noted {
    // Each membership keeps its id here, because it has a log of its own. Between two memberships, all nodes have the id 0.
    let node = if event.node == 0 { current } else { NodeId(event.node) };
    let place = event.id.strip_prefix("log-").and_then(|id| id.split_once('.'));
    let log = place.and_then(|(index, place)| Some((index.parse().ok()?, place.parse().ok()?)));
    Noted { node, at: UnixTime(event.time_unix_ms), log, late: event.late }
}
