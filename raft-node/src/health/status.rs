//! `status` and `watch`: what one node knows of the cluster, rendered for the wire.

use std::collections::{BTreeMap, BTreeSet};

use farm_consensus::SILENT;
use farm_core::code::ConditionCode;
use farm_core::condition::Absence;
use farm_core::id::NodeId;
use farm_core::lease::Timing;
use farm_core::model::{BucketState, Membership, Module, ModuleName, Node, Phase, Readiness, Role};
use farm_core::reach::Reachability;
use farm_core::state::ClusterState;
use farm_core::time::{BootTime, Span};
use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_traffic::no_filter;
use farm_wire::{Wire, maintenance_to_wire};

use super::reach::{self, Reached};
use super::{Health, applications, mirrors, recommendations, restarts, services, slow_paths, unheard};

/// Each node's response to the peer call `Look`.
pub(crate) type NodeReports = BTreeMap<NodeId, v1::LookResponse>;

/// Queries all nodes concurrently, except those that are known to be unreachable.
pub(super) async fn fetch_reports(health: &Health, state: &ClusterState) -> NodeReports {
    health.peers.looks(state.nodes.keys().copied().filter(|id| !health.cluster.is_silent(*id))).await
}

/// Builds the status. The state is read before the nodes are queried, so their reports reflect every change that it shows as
/// complete. Also returns the reports.
pub(super) async fn of(health: &Health) -> (v1::StatusResponse, NodeReports) {
    let snapshot = health.cluster.snapshot();
    let state = &snapshot.state;
    let absent = super::conditions::absent(health, state);
    let reports = fetch_reports(health, state).await;
    let reach = reach::judged(state, &reports);
    let mut conditions = all_conditions(health, state, &reports, &reach);
    unheard::correct(&mut conditions, health, state, &absent, &reports);
    let role = health.cluster.role();
    let mut status = v1::StatusResponse {
        cluster: state.cluster.0.to_vec().into(),
        name: state.name.clone(),
        generation: Some(state.generation.to_wire()),
        epoch: state.epoch.0,
        profile: state.profile.to_wire(),
        feature_level: state.level.0,
        term: role.term,
        leader: health.leader().map_or(0, |l| l.0),
        answered_by: health.cluster.me().0,
        commit_index: snapshot.last_applied.index,
        nodes: state
            .nodes
            .keys()
            .map(|id| node(health, state, (*id, reports.get(id)), reach.get(id)))
            .collect(),
        modules: state.modules.iter().map(|(name, m)| module(state, name, m, &reports)).collect(),
        electors: state.electors.all().iter().map(|n| n.0).collect(),
        voters: role.voters.iter().map(|n| n.0).collect(),
        conditions,
        recommendations: health.recommendations(),
        member: true,
        tie_break: state.tie_break.as_ref().map(Wire::to_wire),
        contest: health.tie_break.status.summary(),
        colour: v1::Colour::Unspecified.into(),
        incident: None,
    };
    status.recommendations.splice(..0, recommendations::of_members(state, &status.nodes));
    // A recheck is pending during the outage too, where it would only distract from the cause.
    if farm_view::Open::all(&status).is_empty() {
        status.conditions.extend(services::recheck(state, &reports));
    }
    status.colour = farm_view::Open::colour(&status).into();
    (status, reports)
}

/// The conditions of the status, without the cost of the rest.
pub(super) async fn only_conditions(health: &Health, state: &ClusterState) -> Vec<v1::Condition> {
    let reports = fetch_reports(health, state).await;
    all_conditions(health, state, &reports, &reach::judged(state, &reports))
}

fn all_conditions(
    health: &Health,
    state: &ClusterState,
    reports: &NodeReports,
    reach: &Reached,
) -> Vec<v1::Condition> {
    let from_nodes =
        reported(state, reports, reach).into_iter().chain(unanswered(health, state, reports)).collect();
    let mut conditions = merge_conditions(health.conditions(), from_nodes);
    let mut absent = super::conditions::absent(health, state);
    // Such a node may renew its lease, but no command reaches it, and the state of its applications is unknown.
    for id in state.nodes.keys().filter(|id| !reports.contains_key(id)) {
        absent.entry(*id).or_insert(Absence::Silent(BootTime(0)));
    }
    applications::explain(&mut conditions, state, &absent, reports);
    // The other conditions of such a mirror only follow from these.
    let shared = [ConditionCode::MirrorFull, ConditionCode::MirrorFails];
    conditions.sort_by_key(|found| !ConditionCode::is_among(&found.code, &shared));
    conditions
}

/// Nodes that renewed their leases a moment ago, and answer no call: the log may not reach them either.
fn unanswered(health: &Health, state: &ClusterState, reports: &NodeReports) -> Vec<v1::Condition> {
    let recently = Timing::of(state.profile).silence();
    let renews = |id: NodeId| {
        health.cluster.heard(id).is_some_and(|heard| farm_lease::now().since(heard.at) < recently)
    };
    let expected = |n: &&Node| n.membership == Membership::Member && state.restarting(n.id).is_none();
    let others = state.nodes.values().filter(|n| n.id != health.cluster.me() && !reports.contains_key(&n.id));
    let silent = others.filter(expected).filter(|n| renews(n.id));
    let to_condition = |node: &Node| {
        let Node { name, peer_port, .. } = node;
        let cause = fact!(
            "peer_port_closed",
            "{name} renews its lease, but does not answer {caller} on TCP port \
             {peer_port}: it may not receive the log, and the next failure may stop the \
             service",
            name,
            caller = health.name,
            peer_port
        );
        farm_wire::condition(ConditionCode::PeerPortClosed, name, cause, "farmctl doctor")
    };
    silent.map(to_condition).collect()
}

fn node(
    health: &Health,
    state: &ClusterState,
    (id, look): (NodeId, Option<&v1::LookResponse>),
    reach: Option<&Reachability>,
) -> v1::NodeStatus {
    let is_server = state.nodes.get(&id).is_some_and(|node| node.role == Role::Server);
    let heard = health.cluster.heard(id);
    let silent = heard.map(|h| farm_lease::now().since(h.at));
    let buckets = || state.modules.values().flat_map(|m| &m.assignment);
    v1::NodeStatus {
        node: state.nodes.get(&id).map(Wire::to_wire),
        heard: look.is_some() || silent.is_some_and(|s| s <= SILENT),
        applied: look.map(|l| l.applied).or(heard.map(|h| h.applied.0)).unwrap_or_default(),
        voter: health.cluster.role().voters.contains(&id),
        lease_left_ms: look.map_or(0, |l| l.lease_left_ms),
        lease_known: look.is_some(),
        filter_ok: look.map(|l| l.filter_ok),
        silent_ms: silent.map_or(u64::MAX, Span::as_millis),
        maintenance: state.maintenance.get(&id).map(|m| maintenance_to_wire(id, m)),
        buckets: count(buckets().filter(|b| b.current == Some(id)).count()),
        buckets_draining: count(buckets().filter(|b| b.previous == Some(id)).count()),
        sockets_draining: look.map(|l| l.draining.iter().map(|m| m.sockets).sum()),
        feature_level: look.map_or(0, |l| l.feature_level),
        version: look.map(|l| l.version.clone()).unwrap_or_default(),
        run: look.map(|l| l.run.clone()).unwrap_or_default(),
        restarting: state.restarting(id).is_some(),
        silent_routers: look.iter().flat_map(|l| &l.silent_routers).map(|r| r.router.clone()).collect(),
        reachability: reach::to_wire(reach).into(),
        // Users log in there, so a witness must not choose the address.
        console: look.filter(|_| is_server).map(|l| l.console.clone()).unwrap_or_default(),
    }
}

fn module(
    state: &ClusterState,
    name: &ModuleName,
    module: &Module,
    reports: &NodeReports,
) -> v1::ModuleStatus {
    let open = module.assignment.iter().filter(|b| b.phase != Phase::Stable).count();
    let servers = state.nodes.values().filter(|n| n.role == Role::Server);
    let share = |id: NodeId| v1::Share {
        node: id.0,
        buckets: count(module.assignment.iter().filter(|b| b.current == Some(id)).count()),
        weight: module.weight(id).0.into(),
    };
    let mut shown = farm_wire::module_to_wire(name, module);
    // The bucket assignment and the ledger are internal to the cluster; clients do not need them.
    (shown.assignment, shown.mirror, shown.standby) = (None, None, None);
    for revision in shown.definition.iter_mut().flat_map(|d| &mut d.revisions) {
        revision.content.clear();
    }
    let lives = reports.values().flat_map(|look| &look.lives).filter(|life| life.module == name.0);
    let traffic = reports.values().flat_map(|look| &look.traffic).filter(|recent| recent.module == name.0);
    v1::ModuleStatus {
        module: Some(shown),
        shares: servers.map(|n| share(n.id)).collect(),
        open_changes: count(open),
        sockets_draining: sockets_draining(name, module, reports),
        lives: lives.cloned().collect(),
        mirror: module.mirror.as_ref().map(mirrors::agreed),
        standby: standby(state, module, reports),
        traffic: traffic.cloned().collect(),
        rolling_restart: state
            .rolling_restarts
            .get(name)
            .map(|rolling| farm_wire::rolling_to_wire(name, rolling)),
    }
}

fn standby(state: &ClusterState, module: &Module, reports: &NodeReports) -> Option<v1::StandbyStatus> {
    let standby = module.standby.as_ref()?;
    let is_up = |id: &NodeId| module.readiness(*id) != Readiness::Closed;
    let owner = module.assignment.first().and_then(BucketState::loser).filter(is_up);
    let active = if standby.is_exclusive() { standby.holder() } else { owner };
    let is_lost = standby.lock.is_some_and(|lock| lock.fence.is_some());
    let coming = if standby.is_exclusive() { standby.chosen } else { module.active().filter(is_up) };
    let name = |id: Option<NodeId>| id.map(|id| state.name_of(id)).unwrap_or_default();
    let is_ready = |node: &&Node| {
        Some(node.id) != active && state.may_take_over(node, module) && reports.contains_key(&node.id)
    };
    Some(v1::StandbyStatus {
        active: name(active.filter(|_| !is_lost)),
        ready: state.nodes.values().filter(is_ready).map(|node| node.name.clone()).collect(),
        next: name(standby.requested.or(coming).filter(|id| Some(*id) != active)),
        requested: name(standby.requested),
        failback: standby.settings.failback,
        stop_after_ms: standby.settings.stop_after.map(Span::as_millis),
    })
}

/// Merges the `local` conditions with those that the nodes `reported`. Drops `node_idle` if that node's `no_filter` explains
/// it.
fn merge_conditions(local: Vec<v1::Condition>, reported: Vec<v1::Condition>) -> Vec<v1::Condition> {
    let explains = |idle: &v1::Condition, c: &v1::Condition| {
        c.code == ConditionCode::NoFilter && c.resource == idle.resource
    };
    let explained =
        |c: &v1::Condition| c.code == ConditionCode::NodeIdle && reported.iter().any(|t| explains(c, t));
    let rest: Vec<v1::Condition> = local.into_iter().filter(|c| !explained(c)).collect();
    rest.into_iter().chain(reported).collect()
}

/// The conditions that follow from the nodes' reports.
pub(crate) fn reported(state: &ClusterState, reports: &NodeReports, reach: &Reached) -> Vec<v1::Condition> {
    let of = |(id, look): (&NodeId, &v1::LookResponse)| {
        let name = state.name_of(*id);
        let routers = look.silent_routers.iter().map(|router| silent(router, &name));
        let filter = look.no_filter.iter().map(|refused| unfiltered(refused, &name));
        filter
            .chain(routers)
            .chain(disk(look.disk(), &name))
            .chain(look.certificate.clone())
            .collect::<Vec<_>>()
    };
    let hosts = reports.iter().flat_map(of).chain(reach::conditions(state, reports, reach));
    // Of several red conditions, the first one gives the next step: the rollback comes before the failure that it repairs.
    let (failed, unfinished): (Vec<_>, Vec<_>) =
        restarts::conditions(state, reports).into_iter().partition(|c| !c.passing);
    failed
        .into_iter()
        // The conditions of a volume explain those of its application.
        .chain(mirrors::reported(state, reports))
        .chain(applications::conditions(state, reports))
        .chain(unfinished)
        .chain(hosts)
        .chain(services::conditions(state, reports, reach))
        .chain(slow_paths::condition(state, reports))
        .collect()
}

/// A router of the tie-break that does not answer `node`.
fn silent(router: &v1::SilentRouter, node: &str) -> v1::Condition {
    let v1::SilentRouter { router, since_ms } = router;
    let cause = fact!(
        "router_silent",
        "{router} does not answer {node}, so it cannot help {node} to continue \
         alone if the servers lose contact",
        router,
        node
    );
    condition(ConditionCode::RouterSilent, router, *since_ms, cause, format!("ping {router}"))
}

/// Warns of a full disk before it stops the node.
fn disk(pressure: v1::DiskPressure, node: &str) -> Option<v1::Condition> {
    use farm_wire::condition;
    let (low, full) = (
        fact!("disk_low", "the disk of {node} is nearly full; when it is full, the node stops", node),
        fact!("disk_full", "the disk of {node} is full: it refuses changes, and is about to stop", node),
    );
    let next = format!("farmctl doctor --node {node}");
    match pressure {
        v1::DiskPressure::Unspecified => None,
        v1::DiskPressure::Low => Some(condition(ConditionCode::DiskLow, node, low, &next)),
        v1::DiskPressure::Full => Some(condition(ConditionCode::DiskFull, node, full, &next)),
    }
}

/// `node` should have a filter, and none can be attached.
fn unfiltered(refused: &v1::NoFilter, node: &str) -> v1::Condition {
    let v1::NoFilter { cause, next, since_ms, coded_cause } = refused;
    let cause = farm_wire::fact_from_wire(cause, coded_cause.as_ref());
    condition(ConditionCode::NoFilter, node, *since_ms, no_filter(node, &cause), next.clone())
}

/// Builds a condition that began at the Unix time `since_ms`, and converts that time to an age.
pub(super) fn condition(
    code: ConditionCode,
    resource: &str,
    since_ms: u64,
    cause: Fact,
    next: String,
) -> v1::Condition {
    let since_ms = now_ms().saturating_sub(since_ms);
    v1::Condition { since_ms, ..farm_wire::condition(code, resource, cause, &next) }
}

/// Counts the module's sockets on draining nodes; `None` if one of those nodes did not respond.
fn sockets_draining(name: &ModuleName, module: &Module, reports: &NodeReports) -> Option<u64> {
    let from: BTreeSet<NodeId> = module.assignment.iter().filter_map(|b| b.previous).collect();
    let on = |id: NodeId| {
        let of = reports.get(&id)?.draining.iter().find(|m| m.module == name.0);
        Some(of.map_or(0, |m| m.sockets))
    };
    from.into_iter().map(on).sum()
}

fn count(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}
