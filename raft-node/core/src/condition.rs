//! Conditions that are not green, each with its resource, start time, cause and next step.

use std::collections::BTreeMap;

use crate::code::ConditionCode;
use crate::event::with_end_and_reason;
use crate::id::{Epoch, NodeId};
use crate::model::{BucketState, Maintenance, Membership, Module, ModuleName, Node, Phase, Readiness};
use crate::obstacle::Obstacles;
pub use crate::obstacle::{Absence, Applications};
use crate::state::ClusterState;
use crate::tiebreak::decide::Kind;
use crate::time::BootTime;
use crate::{Fact, fact};

/// One thing that is not green.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Condition {
    /// Stable code for scripts.
    pub code: ConditionCode,
    /// A node or module by name, `electors`, or a service.
    pub resource: String,
    /// Since when, as far as it is known.
    pub since: Since,
    /// Why, in a sentence.
    pub cause: Fact,
    /// The command that ends it or shows more.
    pub next: String,
}

/// Since when a condition holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Since {
    /// Since this epoch.
    Epoch(Epoch),
    /// Since this instant of the asking node's clock.
    Time(BootTime),
    /// The state does not say.
    Unknown,
}

/// What is not green in `state`, and of the nodes that are `absent`.
#[must_use]
pub fn conditions(state: &ClusterState, absent: &BTreeMap<NodeId, Absence>) -> Vec<Condition> {
    let mut found: Vec<Condition> = state
        .modules
        .iter()
        .filter_map(|module| unserved(state, module, absent, &Applications::default()))
        .collect();
    let missed = absent.iter().filter(|(id, _)| is_missed(state, **id));
    found.extend(missed.map(|(node, absence)| away(state, *node, *absence)));
    let nodes = state.nodes.values().filter(|n| !state.has_returned(n));
    found.extend(nodes.filter_map(|n| going(&n.name, n.membership)));
    found.extend(state.maintenance.iter().map(|(id, m)| maintained(&state.name_of(*id), m)));
    let open = state.restarts.iter().filter(|(_, restart)| restart.over.is_none());
    found.extend(open.map(|(id, _)| restarting(&state.name_of(*id))));
    found.extend(state.modules.iter().filter_map(|(name, m)| moving(name, m)));
    found.extend(electors(state));
    found.extend(tie_break(state));
    found.extend(state.retired.iter().map(|((vip, _, port), _)| Condition {
        code: ConditionCode::ServiceRetiring,
        resource: vip.at(*port),
        since: Since::Unknown,
        cause: fact!("service_retiring", "the service was removed, but a node may not know that yet"),
        next: "farmctl node list".into(),
    }));
    found
}

/// Clients of the module are not served, and no server is about to take them: the cause and the next step.
#[must_use]
pub fn unserved(
    state: &ClusterState,
    (name, module): (&ModuleName, &Module),
    absent: &BTreeMap<NodeId, Absence>,
    applications: &Applications,
) -> Option<Condition> {
    if !module.has_clients() {
        return None;
    }
    let obstacles = Obstacles::of(state, (name, module), absent, applications);
    let is_up = |node: &Node| {
        let is_silent = matches!(absent.get(&node.id), Some(Absence::Silent(_)));
        state.takes_part(node) && module.readiness(node.id) == Readiness::Open && !is_silent
    };
    let is_down = module.has_application() && !state.nodes.values().any(is_up);
    // An owner keeps its clients while no other server can take them, also with weight 0.
    let accepts = |node| module.readiness(node) != Readiness::Closed && !absent.contains_key(&node);
    let buckets = module.assignment.iter().filter(|bucket| !bucket.current.is_some_and(accepts)).count();
    let has_orphans = module.assignment.iter().any(|bucket| bucket.current.is_none());
    if !(has_orphans || is_down || (buckets > 0 && obstacles.block_all())) {
        return None;
    }
    let is_total = is_down || buckets == module.assignment.len();
    let takeover = state.takeover_progress(module).filter(|_| is_down && !obstacles.block_all());
    let next = if takeover.is_some() { format!("farmctl module show {name}") } else { obstacles.next() };
    let known = takeover.or_else(|| obstacles.block_all().then(|| obstacles.cause()));
    let is_explained = known.is_some();
    let why = known.unwrap_or_else(|| fact!("not_assigned", "they are not assigned to a server yet"));
    let cause = if is_total && is_explained {
        fact!("not_served", "no node serves {name}: {why}", name, why)
    } else {
        fact!(
            "partly_served",
            "the clients in {buckets} buckets of {name} are not served: {why}",
            buckets,
            name,
            why
        )
    };
    let code = if is_total && !has_orphans { ConditionCode::NotServed } else { ConditionCode::NoOwner };
    Some(Condition { code, resource: name.0.clone(), since: Since::Unknown, cause, next })
}

/// Why no other server takes the clients that `failing` fails, and the command that lets one. `None` if no command is needed,
/// or none helps.
#[must_use]
pub fn held_back(
    state: &ClusterState,
    (name, module): (&ModuleName, &Module),
    absent: &BTreeMap<NodeId, Absence>,
    applications: &Applications,
    failing: NodeId,
) -> Option<(Fact, String)> {
    let others = Obstacles::of(state, (name, module), absent, applications).among(|id| id != failing);
    // The primary of a mirror does not hand over because its clients fail.
    (module.mirror.is_none() && others.have_cure()).then(|| {
        (
            fact!("no_other_server", "no other server can take over: {why}", why = others.cause()),
            others.next(),
        )
    })
}

/// A node that people took out, and that has nothing left to serve, may be as silent as it likes; so may the former self
/// of one that is back.
fn is_missed(state: &ClusterState, id: NodeId) -> bool {
    let Some(node) = state.nodes.get(&id) else { return true };
    state.takes_part(node) || (state.is_party(id) && !state.has_returned(node))
}

fn away(state: &ClusterState, node: NodeId, absence: Absence) -> Condition {
    let name = state.name_of(node);
    let owns = |b: &&BucketState| b.loser() == Some(node);
    let left = state.modules.values().flat_map(|m| &m.assignment).filter(owns).count();

    let (code, since, mut cause) = match absence {
        Absence::Silent(heard) => (
            ConditionCode::NodeSilent,
            Since::Time(heard),
            fact!("node_silent", "{name} does not respond", name),
        ),
        Absence::Idle => (
            ConditionCode::NodeIdle,
            Since::Unknown,
            fact!("node_idle", "{name} responds, but has no lease and accepts no clients", name),
        ),
    };
    if left > 0 {
        cause = fact!(
            "buckets_left",
            "{cause}; the clients in its {left} buckets are not served yet",
            cause,
            left
        );
    }
    Condition { code, resource: name, since, cause, next: "farmctl node list".into() }
}

fn going(name: &str, membership: Membership) -> Option<Condition> {
    let (code, cause) = match membership {
        Membership::Member => return None,
        Membership::Away => (
            ConditionCode::NodeAway,
            fact!("node_away", "{name} was stopped, and returns when farmd starts there", name),
        ),
        Membership::Leaving => (
            ConditionCode::NodeLeaving,
            fact!(
                "node_leaving",
                "{name} is leaving the cluster, and its clients are being moved to other nodes",
                name
            ),
        ),
        Membership::Overruled => (
            ConditionCode::NodeOverruled,
            fact!(
                "node_overruled",
                "the cluster has continued without {name}: it rejoins automatically when \
                 it reaches the others, or with farmctl node join",
                name
            ),
        ),
    };
    let next = "farmctl node list".into();
    Some(Condition { code, resource: name.to_owned(), since: Since::Unknown, cause, next })
}

fn maintained(name: &str, maintenance: &Maintenance) -> Condition {
    let Maintenance { since, until, reason, .. } = maintenance;
    let state = fact!("in_maintenance", "{name} has been in maintenance since {since}", name, since);
    Condition {
        code: ConditionCode::NodeMaintenance,
        resource: name.to_owned(),
        since: Since::Unknown,
        cause: fact!(
            "maintenance_lasts",
            "{state}; when the work is done: farmctl node maintenance off {name}",
            state = with_end_and_reason(state, *until, reason),
            name
        ),
        // Nothing has to be done while the maintenance lasts.
        next: "farmctl node list".into(),
    }
}

fn restarting(name: &str) -> Condition {
    Condition {
        code: ConditionCode::NodeRestarting,
        resource: name.to_owned(),
        since: Since::Unknown,
        cause: fact!(
            "node_restarting",
            "the daemon of {name} is being restarted; its filter keeps running",
            name
        ),
        next: "farmctl watch".into(),
    }
}

fn moving(name: &ModuleName, module: &Module) -> Option<Condition> {
    let open = || module.assignment.iter().filter(|b| b.phase != Phase::Stable);
    let since = open().map(|b| b.changed).min()?;
    let closed = open().filter(|b| b.phase == Phase::MoveClosed).count();
    let moving = fact!(
        "buckets_moving",
        "{buckets} client buckets are being moved to other nodes",
        buckets = open().count()
    );
    let cause = if closed > 0 {
        fact!(
            "buckets_closed",
            "{moving}; new connections to {closed} of them wait until the previous \
             owner has provably stopped accepting them",
            moving,
            closed
        )
    } else {
        moving
    };
    Some(Condition {
        code: ConditionCode::ChangeOpen,
        resource: name.0.clone(),
        since: Since::Epoch(since),
        cause,
        next: "farmctl watch".into(),
    })
}

/// The tie-break matters only with two voters, or with a single voter that waits for it before adding the second.
fn tie_break(state: &ClusterState) -> Option<Condition> {
    let (tie_break, nodes) = (state.tie_break.as_ref()?, state.tied()?);
    let (code, cause, next) = match (tie_break.kind, tie_break.idle(&nodes, state.profile)) {
        (Kind::Exclusive, None) if tie_break.start_alone.is_some() => (
            ConditionCode::TieBreakLonely,
            fact!(
                "tie_break_lonely",
                "a server that starts alone serves after a router has answered only this \
                 server: if the other server also serves but does not reach that router, \
                 both serve the same clients (split brain)"
            ),
            "farmctl cluster tie-break --help",
        ),
        (Kind::Plain, _) => (
            ConditionCode::TieBreakPlain,
            fact!(
                "tie_break_plain",
                "the tie-break is plain: if two servers reach a router but not each other, \
                 both continue (split brain)"
            ),
            "farmctl cluster tie-break --help",
        ),
        (Kind::Exclusive, Some(why)) => (
            ConditionCode::TieBreakIdle,
            fact!(
                "tie_break_idle",
                "the tie-break is disabled, so neither server continues alone: {why}",
                why
            ),
            "farmctl cluster tie-break rehearse",
        ),
        (Kind::Exclusive, None) => return None,
    };
    Some(Condition { code, resource: "tie-break".into(), since: Since::Unknown, cause, next: next.into() })
}

fn electors(state: &ClusterState) -> Option<Condition> {
    let change = state.electors.change.as_ref()?;
    let cause = if change.seal.is_some() {
        fact!("electors_wait_for_all", "the change of electors waits until every node knows about it")
    } else {
        fact!("electors_wait_for_running", "the change of electors waits for the running nodes")
    };
    Some(Condition {
        code: ConditionCode::ElectorsChanging,
        resource: "electors".into(),
        since: Since::Epoch(change.joint),
        cause,
        next: "farmctl cluster status".into(),
    })
}
