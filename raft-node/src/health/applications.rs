//! Conditions of applications, by what the nodes report. An application is green only if it is up and its checks pass, or if
//! an operator has stopped it.

use std::collections::{BTreeMap, BTreeSet};

use farm_core::code::{ConditionCode, Fails};
use farm_core::condition::{Absence, Applications, Condition, held_back, unserved};
use farm_core::id::NodeId;
use farm_core::model::{Module, ModuleName};
use farm_core::service::Standings;
use farm_core::state::ClusterState;
use farm_core::survival::FailingServers;
use farm_core::{Fact, fact};
use farm_proto::v1::{self, LifeStatus, Place, ResourceState};
use farm_view::mirror::{in_transition, is_mounted_only, runs_application};
use farm_wire::{coded, fact_from_wire};

use super::status::{NodeReports, condition};

/// The application of a module on a node, with the name of that node.
type Instance<'l> = (String, &'l v1::ModuleLife);

/// The conditions of the applications of all modules.
pub(super) fn conditions(state: &ClusterState, reports: &NodeReports) -> Vec<v1::Condition> {
    let of = |(name, module): (&ModuleName, &Module)| {
        let lives = lives(state, reports, name);
        let open: BTreeSet<NodeId> = open(state, module);
        let on_nodes = lives.iter().flat_map(|(node, life)| on_node(life, node));
        let found = on_nodes.chain(fails_everywhere(name, &lives));
        found.chain(missing(name, module, &open, &lives)).collect::<Vec<_>>()
    };
    state.modules.iter().flat_map(of).collect()
}

fn lives<'l>(state: &ClusterState, reports: &'l NodeReports, name: &ModuleName) -> Vec<Instance<'l>> {
    let of = |(id, report): (&NodeId, &'l v1::LookResponse)| {
        let life = report.lives.iter().find(|life| life.module == name.0)?;
        Some((state.name_of(*id), life))
    };
    reports.iter().filter_map(of).collect()
}

/// The servers on which the module accepts clients, or is ready to take over.
fn open(state: &ClusterState, module: &Module) -> BTreeSet<NodeId> {
    let servers = state.nodes.values().filter(|node| state.takes_part(node));
    servers.map(|node| node.id).filter(|id| module.is_available(*id)).collect()
}

/// Adds the obstacles of the servers to the conditions of modules that are not served, or whose last server fails its clients.
pub(super) fn explain(
    conditions: &mut [v1::Condition],
    state: &ClusterState,
    absent: &BTreeMap<NodeId, Absence>,
    reports: &NodeReports,
) {
    for found in conditions {
        let Some(named @ (name, _)) = state.modules.get_key_value(&ModuleName(found.resource.clone())) else {
            continue;
        };
        let lives = lives(state, reports, name);
        let explained =
            if ConditionCode::is_among(&found.code, &[ConditionCode::NoOwner, ConditionCode::NotServed]) {
                // A deliberate stop blocks nothing, not even a drill.
                found.chosen = !lives.is_empty()
                    && lives.iter().all(|(_, life)| is_stopped(life) || is_mounted_only(life));
                unserved(state, named, absent, &not_up(named, lives))
                    .map(|Condition { cause, next, .. }| (cause, next))
            } else if fails_service(found)
                && let Some(failing) = only_failing_server(reports, name)
            {
                let own = fact_from_wire(&found.cause, found.coded_cause.as_ref());
                let others = held_back(state, named, absent, &not_up(named, lives), failing);
                others.map(|(why, next)| (Fact::sequence([own, why]), next))
            } else {
                None
            };
        if let Some((cause, next)) = explained {
            (found.coded_cause, found.cause, found.next) = (coded(&cause), cause.text, next);
        }
    }
}

fn not_up((name, module): (&ModuleName, &Module), mut lives: Vec<Instance<'_>>) -> Applications {
    lives.retain(|(_, life)| !module.is_available(NodeId(life.node)));
    let wanted =
        lives.iter().filter(|(_, life)| life.wanted || life.failed).map(|(_, life)| NodeId(life.node));
    Applications { wanted: wanted.collect(), reason: reason(name, &lives) }
}

fn fails_service(condition: &v1::Condition) -> bool {
    ConditionCode::parse(&condition.code).is_some_and(|code| code.row().fails == Fails::Service)
}

/// What the server that sent `look` reports about the services of a module.
pub(crate) fn service_findings<'l>(
    look: &'l v1::LookResponse,
    name: &ModuleName,
) -> impl Iterator<Item = &'l v1::Condition> {
    look.services.iter().flat_map(|report| &report.faults).filter(|fault| fault.resource == name.0)
}

/// Why that server does not serve the clients of the module.
fn service_fault<'l>(look: &'l v1::LookResponse, name: &ModuleName) -> Option<&'l v1::Condition> {
    service_findings(look, name).find(|fault| fails_service(fault))
}

/// Why the server `node` fails the clients of a module or would refuse them, and the command to run next.
pub(crate) fn service_obstacle(
    node: &str,
    look: &v1::LookResponse,
    (name, module): (&ModuleName, &Module),
) -> Option<(Fact, String)> {
    // A port that is not open yet is only yellow, but it refuses clients too.
    let is_closed = |found: &&v1::Condition| found.code == ConditionCode::ApplicationStarting;
    if let Some(found) = service_fault(look, name).or_else(|| service_findings(look, name).find(is_closed)) {
        return Some((fact_from_wire(&found.cause, found.coded_cause.as_ref()), found.next.clone()));
    }
    // Right after its own restart, a server knows of its obstacle before it reports that again.
    let standings = Standings { failing: look.reach.as_ref().map_or(0, |reach| reach.failing), sound: 0 };
    standings.is_failing(module.slot).then(|| {
        let cause = fact!("failed_clients", "{node} has recently failed the clients of {name}", node, name);
        (cause, format!("farmctl why {node}"))
    })
}

/// The servers with such an obstacle.
pub(crate) fn failing_servers(state: &ClusterState, reports: &NodeReports) -> FailingServers {
    let mut found = FailingServers::new();
    for (id, look) in reports {
        let node = state.name_of(*id);
        let failed = state.modules.iter().filter(|named| service_obstacle(&node, look, *named).is_some());
        found.extend(failed.map(|(name, _)| (name.clone(), *id)));
    }
    found
}

/// If several servers fail the clients of a module, a further one would probably fail them too.
fn only_failing_server(reports: &NodeReports, name: &ModuleName) -> Option<NodeId> {
    let mut failing =
        reports.iter().filter(|(_, look)| service_fault(look, name).is_some()).map(|(id, _)| *id);
    failing.next().filter(|_| failing.next().is_none())
}

/// Why an application is not up on these nodes, and the command to run next. Failures take precedence over transitions.
fn reason(name: &ModuleName, lives: &[Instance<'_>]) -> Option<(Fact, String)> {
    let log = |node: &str| format!("farmctl module applog {name} --node {node}");
    let all = |is: fn(&v1::ModuleLife) -> bool| {
        let nodes = lives.iter().filter(|(_, life)| is(life)).map(|(node, _)| node.as_str());
        nodes.collect::<Vec<_>>().join(", ")
    };
    let first = |is: fn(&v1::ModuleLife) -> bool| lives.iter().find(|(_, life)| is(life));
    if let Some((node, life)) = first(|life| life.failed) {
        return Some((
            fact!(
                "stopped_on",
                "stopped on {nodes}: {cause}",
                nodes = all(|life| life.failed),
                cause = cause_of(life)
            ),
            log(node),
        ));
    }
    if let Some((_, life)) = first(waits) {
        let why = waits_for(life).unwrap_or_else(|| cause_of(life));
        return Some((
            fact!("waiting_on", "waiting on {nodes}: {why}", nodes = all(waits), why),
            format!("farmctl module show {name}"),
        ));
    }
    // A secondary starts no application, so it is named only if no other server is left.
    let candidates: [fn(&v1::ModuleLife) -> bool; 2] =
        [|life| life.wanted && life.place() != Place::Second, |life| life.wanted];
    if let Some((starts, (node, life))) = candidates.into_iter().find_map(|is| Some((is, first(is)?))) {
        return Some((
            fact!(
                "starting_on",
                "starting on {nodes}: {progress}",
                nodes = all(starts),
                progress = progress(life)
            ),
            log(node),
        ));
    }
    let start = format!("farmctl module start {name}");
    match lives {
        [] => None,
        _ if lives.iter().all(|(_, life)| life.never_started) => {
            Some((fact!("never_started", "it was never started"), start))
        }
        _ => Some((fact!("is_stopped", "it is stopped"), start)),
    }
}

/// Whether an operator has stopped the application.
fn is_stopped(life: &v1::ModuleLife) -> bool {
    life.place() == Place::Stop && !life.failed && !life.never_started && !life.wanted
}

fn waits(life: &v1::ModuleLife) -> bool {
    life.place() == Place::Wait && life.status() == LifeStatus::NotReady
}

/// The cause of the current transition, and its current step.
fn progress(life: &v1::ModuleLife) -> Fact {
    Fact::sequence([cause_of(life), fact_from_wire(&life.doing, life.coded_doing.as_ref())])
}

fn detail_of(resource: &v1::Resource) -> Fact {
    fact_from_wire(&resource.detail, resource.coded_detail.as_ref())
}

fn cause_of(life: &v1::ModuleLife) -> Fact {
    fact_from_wire(&life.cause, life.coded_cause.as_ref())
}

/// The conditions of an application on one node: failed, waiting or in transition, and those of its checks.
fn on_node(life: &v1::ModuleLife, node: &str) -> Vec<v1::Condition> {
    let v1::ModuleLife { module, since_ms, .. } = life;
    let cause = cause_of(life);
    let log = || format!("farmctl module applog {module} --node {node}");
    if life.failed {
        let fact =
            fact!("application_stopped", "{module} is stopped on {node}: {cause}", module, node, cause);
        return vec![condition(ConditionCode::ApplicationStopped, module, *since_ms, fact, log())];
    }
    // `mirror_mounted` reports that.
    if is_mounted_only(life) && life.replica.as_ref().is_some_and(|replica| replica.free_bytes.is_some()) {
        return Vec::new();
    }
    if waits(life) {
        let why = waits_for(life).unwrap_or(cause);
        let fact = fact!("application_waits", "{module} is waiting on {node}: {why}", module, node, why);
        let next = format!("farmctl module show {module}");
        return vec![condition(ConditionCode::ApplicationWaits, module, *since_ms, fact, next)];
    }
    let transition = (life.status() == LifeStatus::Transient && in_transition(life)).then(|| {
        let progress = progress(life);
        if life.wanted {
            let fact = fact!(
                "application_starting",
                "{module} is starting on {node}: {progress}",
                module,
                node,
                progress
            );
            return condition(ConditionCode::ApplicationStarting, module, *since_ms, fact, log());
        }
        let fact = fact!(
            "application_stopping",
            "{module} is stopping on {node}: {progress}",
            module,
            node,
            progress
        );
        condition(ConditionCode::ApplicationStopping, module, *since_ms, fact, "farmctl watch".into())
    });
    let checks = life.resources.iter().filter_map(|resource| check(life, resource, node));
    transition.into_iter().chain(checks).collect()
}

fn check(life: &v1::ModuleLife, resource: &v1::Resource, node: &str) -> Option<v1::Condition> {
    let module = &life.module;
    let v1::Resource { name, since_ms, .. } = resource;
    let detail = detail_of(resource);
    let show = || format!("farmctl module show {module}");
    Some(match resource.state() {
        _ if resource.off => {
            let fact =
                fact!("check_off", "the check {name} of {module} is disabled on {node}", name, module, node);
            let next = format!("farmctl checker on {module} {name}");
            condition(ConditionCode::CheckOff, module, *since_ms, fact, next)
        }
        ResourceState::Down => {
            let fact = fact!(
                "resource_down",
                "{name} of {module} is down on {node}: {detail}",
                name,
                module,
                node,
                detail
            );
            condition(ConditionCode::ResourceDown, module, *since_ms, fact, show())
        }
        // The check has failed since the start, but is still in its grace period.
        ResourceState::Init if life.status() == LifeStatus::Ready && !detail.is_empty() => {
            let fact = fact!(
                "resource_not_passed",
                "{name} of {module} has not passed yet on {node}: {detail}",
                name,
                module,
                node,
                detail
            );
            condition(ConditionCode::ResourceDown, module, *since_ms, fact, show())
        }
        ResourceState::Unknown => {
            let fact = fact!(
                "resource_unknown",
                "{name} of {module} cannot be checked on {node}: {detail}",
                name,
                module,
                node,
                detail
            );
            condition(ConditionCode::CheckUnknown, module, *since_ms, fact, show())
        }
        ResourceState::Init | ResourceState::Up | ResourceState::Unspecified => return None,
    })
}

/// Describes the resource that the application waits for.
fn waits_for(life: &v1::ModuleLife) -> Option<Fact> {
    let down = |r: &&v1::Resource| !r.off && r.state() == ResourceState::Down;
    life.resources
        .iter()
        .find(down)
        .map(|r| fact!("check_down", "{name} is down: {why}", name = r.name, why = detail_of(r)))
}

/// A port or page of the application that fails on every node where it is up: without an action, clients are still sent
/// there.
fn fails_everywhere(name: &ModuleName, lives: &[Instance<'_>]) -> Option<v1::Condition> {
    let checks_application = |r: &&v1::Resource| r.name.starts_with("http.") || r.name.starts_with("tcp.");
    let fails = |life: &v1::ModuleLife, check: &str| {
        life.resources.iter().any(|r| r.name == check && !r.off && r.state() == ResourceState::Down)
    };
    let up: Vec<&Instance<'_>> = lives
        .iter()
        .filter(|(_, life)| life.status() == LifeStatus::Ready && runs_application(life))
        .collect();
    let (node, life) = up.first()?;
    let check = life
        .resources
        .iter()
        .filter(checks_application)
        .find(|r| up.iter().all(|(_, l)| fails(l, &r.name)))?;
    let fact = fact!(
        "not_healthy",
        "{check} fails on every node where {name} is up: {detail}",
        check = check.name,
        name,
        detail = detail_of(check)
    );
    let next = format!("farmctl module applog {name} --node {node}");
    Some(condition(ConditionCode::NotHealthy, &name.0, check.since_ms, fact, next))
}

/// Reports a module that runs on fewer nodes than it could: it was never started on a node that joined later, or it is up on
/// only one. A light module is reported only if it was never started anywhere, because the operator chooses its nodes.
fn missing(
    name: &ModuleName,
    module: &Module,
    open: &BTreeSet<NodeId>,
    lives: &[Instance<'_>],
) -> Vec<v1::Condition> {
    let never = || lives.iter().filter(|(_, life)| life.never_started);
    if !module.kind.runs_everywhere() {
        let nowhere = !lives.is_empty() && never().count() == lives.len() && open.is_empty();
        let next = format!("farmctl module start {name}");
        let fact = fact!("application_not_started", "{name} was never started", name);
        return Vec::from_iter(nowhere.then(|| {
            condition(ConditionCode::ApplicationNotStarted, &name.0, lives[0].1.since_ms, fact, next)
        }));
    }
    if open.is_empty() {
        return Vec::new();
    }
    let start = |node: &str| format!("farmctl module start {name} --node {node}");
    let new = never().map(|(node, life)| {
        let fact = fact!("application_not_started_on", "{name} was never started on {node}", name, node);
        condition(ConditionCode::ApplicationNotStarted, &name.0, life.since_ms, fact, start(node))
    });
    let stopped = lives.iter().find(|(_, life)| is_stopped(life));
    let alone = stopped.filter(|_| open.len() == 1 && !module.services.is_empty()).map(|(node, life)| {
        let fact = fact!(
            "not_redundant",
            "{name} is up on one node only: if that node fails, {name} is not served",
            name
        );
        condition(ConditionCode::NotRedundant, &name.0, life.since_ms, fact, start(node))
    });
    new.chain(alone).collect()
}

#[cfg(test)]
mod tests {
    use farm_core::model::ModuleKind;

    use super::*;

    fn life(place: Place, status: LifeStatus) -> v1::ModuleLife {
        let (place, status) = (place.into(), status.into());
        v1::ModuleLife { module: "shop".into(), place, status, since_ms: 1, ..v1::ModuleLife::default() }
    }

    fn up() -> v1::ModuleLife {
        v1::ModuleLife { wanted: true, ..life(Place::Up, LifeStatus::Ready) }
    }

    fn stopped() -> v1::ModuleLife {
        life(Place::Stop, LifeStatus::NotReady)
    }

    fn starting() -> v1::ModuleLife {
        let doing = "start_both is running".into();
        v1::ModuleLife { wanted: true, doing, ..life(Place::Up, LifeStatus::Transient) }
    }

    fn failed(cause: &str) -> v1::ModuleLife {
        v1::ModuleLife { failed: true, cause: cause.into(), ..stopped() }
    }

    fn with(life: v1::ModuleLife, name: &str, state: ResourceState, detail: &str) -> v1::ModuleLife {
        let (name, detail, state) = (name.into(), detail.into(), state.into());
        let resource = v1::Resource { name, detail, state, ..v1::Resource::default() };
        v1::ModuleLife { resources: vec![resource], ..life }
    }

    fn on(lives: &[v1::ModuleLife]) -> Vec<Instance<'_>> {
        (1..).zip(lives).map(|(n, life)| (format!("node{n}"), life)).collect()
    }

    fn shop() -> ModuleName {
        ModuleName("shop".into())
    }

    #[test]
    fn abnormal_states_are_reported_with_their_cause() {
        let never = v1::ModuleLife { never_started: true, ..stopped() };
        let stopping = v1::ModuleLife { wanted: false, ..starting() };
        let cases = [
            (up(), None),
            (life(Place::Second, LifeStatus::Ready), None),
            (life(Place::Second, LifeStatus::Transient), None),
            (stopped(), None),
            (never, None),
            (failed("start_both exited with 3"), Some(("application_stopped", "exited with 3", false))),
            (
                life(Place::Wait, LifeStatus::NotReady),
                Some(("application_waits", "is waiting on node2", false)),
            ),
            (life(Place::Wait, LifeStatus::Transient), Some(("application_stopping", "node2", true))),
            (starting(), Some(("application_starting", "start_both is running", true))),
            (stopping, Some(("application_stopping", "start_both is running", true))),
            (
                with(up(), "http.page", ResourceState::Down, "500"),
                Some(("resource_down", "on node2: 500", true)),
            ),
            (
                with(up(), "http.page", ResourceState::Init, "500"),
                Some(("resource_down", "not passed yet", true)),
            ),
            (with(up(), "http.page", ResourceState::Init, ""), None),
            (
                with(up(), "tcp.web", ResourceState::Unknown, "no file"),
                Some(("check_unknown", "no file", true)),
            ),
        ];
        for (life, expected) in cases {
            let found = on_node(&life, "node2");
            let summary = found.first().map(|c| (c.code.as_str(), c.passing));
            assert_eq!(summary, expected.map(|(code, _, passing)| (code, passing)), "{life:?}");
            let says = expected.is_none_or(|(_, part, _)| found[0].cause.contains(part));
            assert!(says, "{found:?}");
        }
    }

    #[test]
    fn an_unserved_module_reports_cause_and_fix() {
        let never = || v1::ModuleLife { never_started: true, ..stopped() };
        let blocked =
            with(life(Place::Wait, LifeStatus::NotReady), "ping.router", ResourceState::Down, "silent");
        let cases = [
            (vec![never(), never()], "it was never started", "farmctl module start shop"),
            (vec![never(), stopped()], "it is stopped", "farmctl module start shop"),
            (
                vec![stopped(), failed("start_both exited with 3"), failed("x")],
                "stopped on node2, node3: start_both exited with 3",
                "farmctl module applog shop --node node2",
            ),
            (
                vec![starting()],
                "starting on node1: start_both is running",
                "farmctl module applog shop --node node1",
            ),
            (vec![starting(), failed("x")], "stopped on node2: x", "farmctl module applog shop --node node2"),
            (vec![blocked], "waiting on node1: ping.router is down: silent", "farmctl module show shop"),
        ];
        for (lives, why, next) in cases {
            assert_eq!(reason(&shop(), &on(&lives)), Some((why.into(), next.into())));
        }
        assert_eq!(reason(&shop(), &[]), None, "no node tells");
    }

    #[test]
    fn a_page_that_fails_on_every_node_is_red_and_on_one_it_is_not() {
        let bad = || with(up(), "http.page", ResourceState::Down, "500");
        let good = with(up(), "http.page", ResourceState::Up, "");
        let found = fails_everywhere(&shop(), &on(&[stopped(), bad(), bad()])).expect("it fails everywhere");
        assert_eq!((found.code.as_str(), found.passing), ("not_healthy", false));
        assert_eq!(found.next, "farmctl module applog shop --node node2");
        assert_eq!(fails_everywhere(&shop(), &on(&[good, bad()])), None);
        let router = || with(up(), "ping.router", ResourceState::Down, "silent");
        assert_eq!(fails_everywhere(&shop(), &on(&[router()])), None, "that is not the application");
    }

    #[test]
    fn reports_never_started_and_not_redundant() {
        let module = |kind| Module {
            services: [(
                (std::net::IpAddr::from([192, 0, 2, 1]).into(), farm_core::model::Protocol::Tcp, 80.into()),
                farm_core::model::Criterion::SourceAddress.into(),
            )]
            .into(),
            ..Module::new(kind, 0, 1)
        };
        let never = || v1::ModuleLife { never_started: true, ..stopped() };
        let found = |kind, open: &[u64], lives: &[v1::ModuleLife]| -> Vec<(String, String)> {
            let open = open.iter().map(|id| NodeId(*id)).collect();
            let found = missing(&shop(), &module(kind), &open, &on(lives));
            found.into_iter().map(|c| (c.code, c.next)).collect()
        };
        let summary =
            |code: &str, next: &str| vec![(code.to_owned(), format!("farmctl module start shop{next}"))];
        let (farm, light) = (ModuleKind::Farm, ModuleKind::Light);
        assert_eq!(
            found(farm, &[1, 2], &[up(), up(), never()]),
            summary("application_not_started", " --node node3")
        );
        assert_eq!(found(farm, &[1], &[up(), stopped()]), summary("not_redundant", " --node node2"));
        assert_eq!(found(farm, &[1, 3], &[up(), stopped(), up()]), []);
        assert_eq!(found(farm, &[], &[never(), never()]), [], "that is told of the module");
        assert_eq!(found(light, &[], &[never(), never()]), summary("application_not_started", ""));
        assert_eq!(found(light, &[1], &[up(), never()]), [], "it runs where somebody wants it");
    }
}
