//! Drills: whether the cluster would survive a failure now. Pure: the leader checks before it causes the failure.

use std::collections::BTreeSet;

use crate::id::NodeId;
use crate::model::{ModuleName, Readiness};
use crate::state::ClusterState;
use crate::time::Span;
use crate::{Fact, fact, survival};

/// How long something is out unless told otherwise: several times what any profile takes to hand its clients over.
pub const LENGTH: Span = Span::seconds(10);
/// The longest drill: an operator watches it.
pub const LENGTH_MAX: Span = Span::seconds(120);
/// Automatic actions that have to be left where an application is killed: the one that starts it again, and one for
/// what may go wrong by itself.
const LOOPS_LEFT: u32 = 2;

/// What is to fail.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Target {
    /// A node.
    Node(NodeId),
    /// The application of a module on a node.
    Application(ModuleName, NodeId),
}

/// What the leader sees.
#[derive(Clone, Debug)]
pub struct View<'a> {
    /// The replicated state.
    pub state: &'a ClusterState,
    /// Nodes that renew their leases, including the leader.
    pub present: &'a BTreeSet<NodeId>,
    /// Voters of Raft.
    pub voters: &'a BTreeSet<NodeId>,
    /// What is not green, one sentence each.
    pub open: &'a [String],
    /// Automatic actions that the application may still take on that node; `None` for a node as target.
    pub loops_left: Option<u32>,
}

/// Why the drill must not run now, one sentence each; empty if it may.
#[must_use]
pub fn objections(target: &Target, view: &View<'_>) -> Vec<Fact> {
    let mut found: Vec<Fact> = view
        .open
        .iter()
        .map(|what| fact!("drill_not_green", "not everything is green: {what}", what))
        .collect();
    match target {
        Target::Node(node) => without_node(*node, view, &mut found),
        Target::Application(module, node) => without_application(module, *node, view, &mut found),
    }
    found
}

fn without_node(node: NodeId, view: &View<'_>, found: &mut Vec<Fact>) {
    let name = view.state.name_of(node);
    if !view.present.contains(&node) {
        found.push(fact!("node_silent", "{name} does not respond", name));
    }
    // An unreachable router, a slow path and a failing server are not green, so they already prevent the drill.
    let (deaf, slow, failing) = (&BTreeSet::new(), &BTreeSet::new(), &BTreeSet::new());
    let survival =
        survival::View { state: view.state, present: view.present, voters: view.voters, deaf, slow, failing };
    found.extend(survival.without(&BTreeSet::from([node]), &name.into()));
}

fn without_application(name: &ModuleName, node: NodeId, view: &View<'_>, found: &mut Vec<Fact>) {
    let node_name = view.state.name_of(node);
    let Some(module) = view.state.modules.get(name) else {
        return found.push(fact!("unknown_module", "there is no module {name}", name));
    };
    if !module.has_application() {
        return found.push(fact!("drill_no_application", "{name} has no application of its own", name));
    }
    if module.readiness(node) != Readiness::Open || !view.present.contains(&node) {
        return found.push(fact!("drill_not_up", "{name} is not up on {node}", name, node = node_name));
    }
    let others =
        view.state.nodes.values().filter(|other| other.id != node && view.present.contains(&other.id));
    let is_shared = module.kind.runs_everywhere()
        && others.into_iter().any(|other| view.state.may_take_over(other, module));
    if !is_shared
        && !survival::mirror_successor(view.state, module).is_some_and(|id| view.present.contains(&id))
    {
        found.push(fact!(
            "drill_last_server",
            "no node except {node} could serve {name}",
            node = node_name,
            name
        ));
    }
    if let Some(left) = view.loops_left.filter(|left| *left < LOOPS_LEFT) {
        found.push(fact!(
            "drill_few_restarts",
            "{name} has {left} automatic restarts left on {node}, and needs {needed}",
            name,
            left,
            node = node_name,
            needed = LOOPS_LEFT
        ));
    }
}
