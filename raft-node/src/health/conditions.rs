//! Computes the conditions and their ages from the replicated state and from the local state of this node.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::sync::PoisonError;

use farm_consensus::no_leader;
use farm_core::code::{Colour, ConditionCode};
use farm_core::condition::{self, Absence, Condition, Since};
use farm_core::id::NodeId;
use farm_core::state::ClusterState;
use farm_core::time::BootTime;
use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_wire::condition;

use super::{Health, foresight};

/// A node that has not been seen with a lease after this time has failed.
const ARRIVAL_MAX_MS: u64 = 10_000;

/// When each condition was first seen. The state has no clock, so the reader keeps the time.
#[derive(Default)]
pub struct ConditionHistory {
    first: BTreeMap<Key, BootTime>,
    flaps: foresight::FlapHistory,
    /// Nodes that were seen with a lease. Until then a node is joining or starting, which is not a failure.
    arrived: BTreeSet<String>,
}

/// Code and resource.
type Key = (String, String);

impl ConditionHistory {
    /// Whether `condition` says only that a node is joining or starting.
    pub(super) fn is_arrival(&self, condition: &v1::Condition) -> bool {
        ConditionCode::is_among(&condition.code, &[ConditionCode::NodeSilent, ConditionCode::NodeIdle])
            && !self.arrived.contains(&condition.resource)
            && condition.since_ms < ARRIVAL_MAX_MS
    }

    /// Fills in `since_ms` where it is unknown, forgets conditions that have ended, and adds those that flap.
    fn set_ages(&mut self, mut found: Vec<v1::Condition>, now: BootTime) -> Vec<v1::Condition> {
        let Self { first, flaps, arrived } = self;
        let key = |c: &v1::Condition| (c.code.clone(), c.resource.clone());
        let seen = |c: &v1::Condition| first.get(&key(c)).copied().unwrap_or(now);
        let history: BTreeMap<Key, BootTime> = found.iter().map(|c| (key(c), seen(c))).collect();
        for condition in found.iter_mut().filter(|c| c.since_ms == 0) {
            condition.since_ms = now.since(history[&key(condition)]).as_millis();
        }
        let is_arrival = |(code, node): &Key| {
            ConditionCode::is_among(code, &[ConditionCode::NodeSilent, ConditionCode::NodeIdle])
                && !arrived.contains(node)
        };
        let is_red =
            |code: &str| ConditionCode::parse(code).is_none_or(|code| code.row().colour == Colour::Red);
        let is_over = |key: &&Key| !history.contains_key(*key) && is_red(&key.0) && !is_arrival(key);
        first.keys().filter(is_over).for_each(|(code, resource)| flaps.record_end(code, resource, now));
        found.extend(flaps.unsteady(now));
        *first = history;
        found
    }
}

/// Everything that is not green.
#[must_use]
pub fn conditions(health: &Health) -> Vec<v1::Condition> {
    // Locked first: if an older observation overtook a newer one, a condition would end twice.
    let mut history = health.history.lock().unwrap_or_else(PoisonError::into_inner);
    let (snapshot, now) = (health.cluster.snapshot(), farm_lease::now());
    let state = &snapshot.state;
    let absent = absent(health, state);
    let shared = condition::conditions(state, &absent).into_iter().map(|c| to_wire(c, now));
    let found = history.set_ages(local_conditions(health, now).into_iter().chain(shared).collect(), now);
    let present = state.nodes.values().filter(|node| !absent.contains_key(&node.id));
    history.arrived.extend(present.map(|node| node.name.clone()));
    found
}

/// The other nodes that cannot serve.
pub(super) fn absent(health: &Health, state: &ClusterState) -> BTreeMap<NodeId, Absence> {
    let others = state.nodes.keys().filter(|id| **id != health.cluster.me());
    others.filter_map(|id| Some((*id, health.cluster.absence(*id)?))).collect()
}

fn to_wire(c: Condition, now: BootTime) -> v1::Condition {
    let since_ms = match c.since {
        // Zero means that no renewal has arrived since this node began to listen.
        Since::Time(at) if at != BootTime(0) => now.since(at).as_millis(),
        Since::Time(_) | Since::Epoch(_) | Since::Unknown => 0,
    };
    v1::Condition { since_ms, ..condition(c.code, &c.resource, c.cause, &c.next) }
}

fn local_conditions(health: &Health, now: BootTime) -> Vec<v1::Condition> {
    let mut found = Vec::new();
    let snapshot = health.cluster.snapshot();
    found.extend(lost_address(health, &snapshot.state));
    found.extend(leaderless(health));
    if let Some(denied) = health.cluster.trouble() {
        found.push(condition(ConditionCode::PeersAtOdds, "cluster", denied, "farmctl events"));
    }
    for (vip, mac) in health.host.duplicates.at(tokio::time::Instant::now()) {
        let mac = farm_dataplane::guard::format_mac(&mac);
        let cause = fact!(
            "vip_duplicate",
            "the host {mac} has {vip} too: clients may reach that host instead of the farm",
            mac,
            vip
        );
        found.push(condition(
            ConditionCode::VipDuplicate,
            &vip.to_string(),
            cause,
            "farmctl help vip_duplicate",
        ));
    }
    if let Some(trouble) = health.tie_break.status.trouble() {
        let cause = fact!(
            "tie_break_deaf",
            "{name} cannot ask the routers of the tie-break: {trouble}",
            name = health.name,
            trouble
        );
        found.push(condition(ConditionCode::TieBreakDeaf, &health.name, cause, "farmctl cluster tie-break"));
    }
    if health.host.lost() {
        let cause =
            fact!("filter_lost", "the filter or the guard is missing on this node, so it accepts no clients");
        found.push(condition(ConditionCode::FilterLost, "filter", cause, "farmctl events"));
    }
    if let Some(trouble) = health.host.guard_trouble() {
        let cause = fact!(
            "guard_unknown",
            "nft did not report whether the guard is in place on this node: {trouble}",
            trouble
        );
        found.push(condition(ConditionCode::GuardUnknown, "filter", cause, "nft list ruleset"));
    }
    if let Some(trouble) = health.host.socketless.trouble() {
        let cause = fact!(
            "flows_unknown",
            "connections to containers and virtual machines on this node are cut when \
             their clients are moved: {trouble}",
            trouble
        );
        found.push(condition(ConditionCode::FlowsUnknown, &health.name, cause, "farmctl events"));
    }
    found.extend(health.sources.iter().flat_map(|source| source()));
    found.extend(lost_networks(health, &snapshot.state, now));
    let (role, is_silent) = (health.cluster.role(), |id| health.cluster.is_silent(id));
    if role.leader.is_some() {
        found.extend(foresight::not_voting(&snapshot.state, &role.voters, is_silent));
    }
    if health.host.attached() && !health.lease.is_valid() {
        let cause = fact!(
            "no_lease",
            "{name} has no lease and accepts no clients: {why}",
            name = health.name,
            why = no_lease_cause(health)
        );
        found.push(condition(ConditionCode::NoLease, &health.name, cause, "farmctl node list"));
    }
    found
}

/// Explains a missing lease if the machine no longer has an address at which the other nodes know it.
fn lost_address(health: &Health, state: &ClusterState) -> Option<v1::Condition> {
    let own = state.nodes.get(&health.cluster.me()).filter(|_| !health.lease.is_valid())?;
    let is_gone =
        |ip: &&IpAddr| UdpSocket::bind((**ip, 0)).is_err_and(|e| e.kind() == ErrorKind::AddrNotAvailable);
    let ip = *own.addresses.values().find(is_gone)?;
    let cause = fact!(
        "address_lost",
        "{name} no longer has its address {ip}: restore it, or correct [[address]] in farmd.toml and restart farmd",
        name = health.name,
        ip
    );
    Some(condition(ConditionCode::AddressMissing, &health.name, cause, "ip -brief address"))
}

/// The leader, unless this node has lost its quorum. Raft remembers the last leader while no other one can be elected.
pub(super) fn leader(health: &Health) -> Option<NodeId> {
    let role = health.cluster.role();
    let is_lost = role.voters.contains(&health.cluster.me())
        && !health.lease.is_valid()
        && !missing_voters(health).is_empty();
    role.leader.filter(|_| !is_lost)
}

/// The `no_leader` condition. It names the missing voters if they are known; otherwise an election is running.
fn leaderless(health: &Health) -> Option<v1::Condition> {
    if leader(health).is_some() {
        return None;
    }
    let (role, missing) = (health.cluster.role(), missing_voters(health));
    let (cause, next) = if missing.is_empty() {
        (no_leader().observed(), "farmctl node list".into())
    } else {
        // Never suggest `recover`: the other nodes may be healthy, and this node cut off.
        (no_quorum_cause(health, &role.voters, &missing), format!("farmctl doctor --node {}", health.name))
    };
    Some(condition(ConditionCode::NoLeader, "cluster", cause, &next))
}

/// The silent voters, if the others cannot elect a leader without them. A node that does not vote waits for all.
fn missing_voters(health: &Health) -> BTreeSet<NodeId> {
    let mut voters = health.cluster.role().voters;
    let all = voters.len();
    if voters.contains(&health.cluster.me()) {
        voters.retain(|id| *id != health.cluster.me() && health.cluster.is_silent(*id));
    }
    if voters.len() * 2 >= all { voters } else { BTreeSet::new() }
}

/// Describes which nodes are needed for a quorum, and what would end the wait.
fn no_quorum_cause(health: &Health, voters: &BTreeSet<NodeId>, missing: &BTreeSet<NodeId>) -> Fact {
    let snapshot = health.cluster.snapshot();
    let rest = health.tie_break.serves_alone_after().map_or_else(
        || fact!("check_own_network", "check the cable, addresses and firewall of this node first"),
        |hold| {
            fact!(
                "serves_alone_after",
                "it starts to serve when the routers have answered only this node for {hold}",
                hold
            )
        },
    );
    let heard = voters.len() - missing.len();
    let needed = needed(snapshot.state.names(missing), voters.len() / 2 + 1 - heard.min(voters.len() / 2));
    fact!("no_quorum", "{name} cannot reach {needed} for a quorum: {rest}", name = health.name, needed, rest)
}

/// Says that `count` of the nodes in `names` are needed.
fn needed(names: Vec<String>, count: usize) -> Fact {
    match (names.len(), count) {
        (1, _) => fact!("needs_it", "{node}, and needs it", node = names[0]),
        (all, count) if count >= all => {
            fact!("needs_all", "{nodes}, and needs them", nodes = Fact::all_of(names))
        }
        (_, 1) => fact!("needs_one", "{nodes}, and needs one of them", nodes = Fact::one_of(names)),
        (_, count) => {
            fact!("needs_some", "{nodes}, and needs {count} of them", nodes = names.join(", "), count)
        }
    }
}

/// The cluster networks on which a node is unreachable although it responds on another network.
fn lost_networks(health: &Health, state: &ClusterState, now: BootTime) -> Vec<v1::Condition> {
    let addresses = |id: NodeId| state.nodes.get(&id).map(|node| &node.addresses);
    let shared = |id: NodeId| -> Vec<&str> {
        let (Some(own), Some(theirs)) = (addresses(health.cluster.me()), addresses(id)) else {
            return Vec::new();
        };
        theirs.keys().filter(|network| own.contains_key(*network)).map(String::as_str).collect()
    };
    let missed = |(network, nodes): (&str, BTreeSet<NodeId>)| {
        let (own, names) = (&health.name, state.names(&nodes).join(", "));
        let cause = fact!(
            "network_lost",
            "{own} and {names} cannot reach each other on the network {network}; \
             leases use the other networks",
            own,
            names,
            network
        );
        condition(ConditionCode::NetworkLost, network, cause, "farmctl doctor")
    };
    health.lease.readings.paths.lost(now, shared).into_iter().map(missed).collect()
}

/// Describes why this node has no lease, usually by naming the electors that would have to grant it.
fn no_lease_cause(health: &Health) -> Fact {
    let snapshot = health.cluster.snapshot();
    let (state, electors) = (&snapshot.state, &snapshot.state.electors);
    let current = state.names(&electors.current).join(", ");
    if let Some((other, hold)) = health.tie_break.returns_after() {
        let other = state.name_of(other);
        return fact!(
            "away_too_long",
            "it was away for so long that {other} may have started alone; it serves \
             again when the routers have answered only this node for {hold}, or when \
             {other} has been removed (farmctl node leave {other})",
            other,
            hold
        );
    }
    match &electors.change {
        None => fact!("no_grant", "no majority of {current} grants one", current),
        Some(change) => {
            let next = state.names(&change.next).join(", ");
            fact!("no_joint_grant", "no majority of {current}, and of {next}, grants one", current, next)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(code: &str, since_ms: u64) -> v1::Condition {
        v1::Condition { code: code.into(), resource: "web".into(), since_ms, ..v1::Condition::default() }
    }

    fn ages(conditions: &[v1::Condition]) -> Vec<u64> {
        conditions.iter().map(|c| c.since_ms).collect()
    }

    #[test]
    fn a_node_says_how_many_of_the_others_it_needs() {
        let text = |names: &[&str], count| needed(names.iter().map(|n| (*n).to_owned()).collect(), count);
        assert_eq!(text(&["node2"], 1), "node2, and needs it");
        assert_eq!(text(&["node2", "node3"], 1), "node2 or node3, and needs one of them");
        assert_eq!(text(&["node2", "node3"], 2), "node2 and node3, and needs them");
        assert_eq!(text(&["node2", "node3", "node4"], 2), "node2, node3, node4, and needs 2 of them");
    }

    #[test]
    fn the_arrival_of_a_node_does_not_count_as_a_failure() {
        let mut history = ConditionHistory::default();
        let mut absent_and_back = || {
            history.set_ages(vec![found("node_silent", 0)], BootTime(1));
            let left = history.set_ages(Vec::new(), BootTime(1));
            history.arrived.insert("web".into());
            left.iter().any(|condition| condition.code == "unsteady")
        };
        assert_eq!([(); 4].map(|()| absent_and_back()), [false, false, false, true]);
    }

    #[test]
    fn age_counts_from_the_first_observation() {
        let mut history = ConditionHistory::default();
        let at = |ms: u64| BootTime(ms * 1_000_000);
        assert_eq!(ages(&history.set_ages(vec![found("a", 0)], at(1_000))), [0]);
        assert_eq!(ages(&history.set_ages(vec![found("a", 0), found("b", 70)], at(1_500))), [500, 70]);
        assert_eq!(ages(&history.set_ages(vec![found("b", 0)], at(1_600))), [100], "known better before");
        assert_eq!(ages(&history.set_ages(vec![found("a", 0)], at(2_000))), [0], "it was green in between");
    }
}
