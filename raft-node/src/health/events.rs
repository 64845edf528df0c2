//! Merges the journals of the nodes, and explains an incident from them (`farmctl why`).

use std::collections::BTreeSet;

use farm_core::chronicle::{Noted, chronicle};
use farm_core::event::protocol_name;
use farm_core::id::NodeId;
use farm_core::incident::{Known, Open, Question, Told, story};
use farm_core::state::ClusterState;
use farm_core::time::UnixTime;
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use futures::future::join_all;

use super::Health;

/// Events per node that `why` searches: hours of history if the cluster changes often, months if it does not.
const INCIDENT_EVENTS_MAX: u64 = 1000;

/// The merged journals of several nodes.
pub struct MergedEvents {
    /// The events in order and without duplicates, with times corrected for clock offsets.
    events: Vec<(UnixTime, v1::Event)>,
    /// How far the clock of this node is ahead, in ms.
    ahead: i64,
    /// The nodes that did not respond.
    silent: Vec<NodeId>,
}

impl MergedEvents {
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

/// Fetches and merges the `last` events of each node.
pub async fn merge_journals(health: &Health, nodes: &[NodeId], last: u64) -> MergedEvents {
    let asked = nodes.iter().map(|node| async { (*node, health.peers.tail(*node, last).await) });
    let (mut events, mut silent) = (Vec::new(), Vec::new());
    for (node, answer) in join_all(asked).await {
        match answer {
            Ok(told) => events.extend(told),
            Err(_) => silent.push(node),
        }
    }
    let noted: Vec<Noted> = events.iter().map(noted).collect();
    let chronicle = chronicle(&noted);
    let ahead = |node| chronicle.ahead.get(&node).copied().unwrap_or(0);
    let event = |(i, at): &(usize, UnixTime)| {
        let clock_ahead_ms = ahead(NodeId(events[*i].node));
        (*at, v1::Event { clock_ahead_ms, ..events[*i].clone() })
    };
    let ordered = chronicle.order.iter().map(event).collect();
    MergedEvents { events: ordered, ahead: ahead(health.cluster.me()), silent }
}

/// Extracts the ordering key. An event from the log has the id `log-INDEX.POSITION`.
fn noted(event: &v1::Event) -> Noted {
    let place = event.id.strip_prefix("log-").and_then(|id| id.split_once('.'));
    let log = place.and_then(|(index, place)| Some((index.parse().ok()?, place.parse().ok()?)));
    Noted { node: NodeId(event.node), at: UnixTime(event.time_unix_ms), log, late: event.late }
}

/// Explains an incident.
pub(crate) async fn why(health: &Health, request: v1::WhyRequest) -> v1::WhyResponse {
    let snapshot = health.cluster.snapshot();
    let state = &snapshot.state;
    let nodes: Vec<NodeId> = state.nodes.keys().copied().collect();
    let MergedEvents { events, ahead, silent } = merge_journals(health, &nodes, INCIDENT_EVENTS_MAX).await;
    let name = |id: u64| state.name_of(NodeId(id));
    let told: Vec<Told> = events.iter().map(|(at, event)| told(*at, event, name(event.node))).collect();
    let now = UnixTime(now_ms().saturating_add_signed(-ahead));
    let conditions = health.status().await.conditions.into_iter();
    let open: Vec<Open> = conditions.map(|c| open(state, &health.name, now, c)).collect();
    let silent: Vec<String> = silent.iter().map(|id| name(id.0)).collect();
    let about = aliases(state, &request.about);
    let at = (request.at_ms > 0).then_some(UnixTime(request.at_ms));
    let known = Known { told: &told, open: &open, silent: &silent, now };
    let is_known = |name: &String| known.names(name) || is_node_or_module(state, name);
    let unknown = !about.is_empty() && !about.iter().any(is_known);
    let Some(story) = story(&known, &Question { about, at }) else {
        return v1::WhyResponse { silent, unknown, ..v1::WhyResponse::default() };
    };
    let ids: BTreeSet<&str> = story.events.iter().map(|t| t.id.as_str()).collect();
    let events = events.iter().map(|(_, e)| e).filter(|e| ids.contains(e.id.as_str())).cloned().collect();
    v1::WhyResponse { lines: story.lines, next: story.next, events, silent, unknown: false }
}

/// Converts an event for [`story`]. The resource `filter` becomes the name of the reporting node.
fn told(at: UnixTime, event: &v1::Event, node: String) -> Told {
    Told {
        at,
        id: event.id.clone(),
        kind: event.kind.clone(),
        resource: if event.resource == "filter" { node.clone() } else { event.resource.clone() },
        node,
        text: event.text.clone(),
        names: names(event.coded_text.as_ref(), &event.resource),
        cause: event.cause.clone(),
        also: event.also.clone(),
    }
}

/// Converts a condition for [`story`]. The resource `filter` becomes the name of this node, `me`.
fn open(state: &ClusterState, me: &str, now: UnixTime, c: v1::Condition) -> Open {
    let is_node = |name: &&String| state.nodes.values().any(|node| node.name == **name);
    let names = names(c.coded_cause.as_ref(), &c.resource);
    let place = [&c.resource].into_iter().chain(&names).find(is_node).cloned().unwrap_or_default();
    Open {
        code: c.code,
        resource: if c.resource == "filter" { me.to_owned() } else { c.resource },
        place,
        since: UnixTime(now.0.saturating_sub(c.since_ms)),
        red: !c.passing,
        cause: c.cause,
        names,
        next: c.next,
    }
}

/// The names in a sentence. One without a code is taken to name its resource only.
fn names(coded: Option<&v1::Fact>, resource: &str) -> Vec<String> {
    coded.map_or_else(|| vec![resource.into()], |fact| fact.names().map(String::from).collect())
}

/// Whether a node or a module has this name.
fn is_node_or_module(state: &ClusterState, name: &str) -> bool {
    state.nodes.values().any(|node| node.name == name) || state.modules.keys().any(|module| module.0 == name)
}

/// All names for `about`: a module is also known by its virtual IPs and services, and a node by its addresses.
fn aliases(state: &ClusterState, about: &str) -> BTreeSet<String> {
    if about.is_empty() {
        return BTreeSet::new();
    }
    let node = state.nodes.values().find(|node| node.addresses.values().any(|ip| ip.to_string() == about));
    let mut names = BTreeSet::from([node.map_or_else(|| about.to_owned(), |node| node.name.clone())]);
    for (module, m) in &state.modules {
        let vips = m.vips.keys().flat_map(|vip| [vip.to_string(), vip.ip.to_string()]);
        let services = m.services.keys().flat_map(|(vip, protocol, port)| {
            let at = vip.at(*port);
            [format!("{at}/{}", protocol_name(*protocol)), at]
        });
        let all: BTreeSet<String> = vips.chain(services).chain([module.0.clone()]).collect();
        if all.contains(about) {
            names.extend(all);
        }
    }
    names
}
