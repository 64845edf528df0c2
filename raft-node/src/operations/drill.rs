//! Drills. The leader decides, runs one at a time, and orders the outage. Its end does not depend on the client that asked
//! for it.
//!
//! ```text
//! farmctl ─▶ any node ─▶ the leader: is one open? core::drill::objections ─▶ the node: freeze | kill the application
//! ```
//! A node fails like one that hangs: its daemon is frozen, its lease expires in the kernel, the other nodes take over and, if it
//! was the leader, elect a new one. A timer of its kernel ends that. An application fails like one that is killed; supervision
//! restarts it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use farm_consensus::{Cluster, Peers};
use farm_core::code::{ConditionCode, EventCode};
use farm_core::drill::{LENGTH, LENGTH_MAX, Target, View, objections};
use farm_core::id::NodeId;
use farm_core::model::{ModuleName, Readiness};
use farm_core::state::ClusterState;
use farm_core::time::Span;
use farm_core::{Fact, Problem, fact};
use farm_module::Definition;
use farm_proto::v1;
use farm_telemetry::journal::Journal;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::health::Health;

/// Delay between the response and the outage: the client needs a baseline, and the response must have left the node.
const START_DELAY: Span = Span::millis(1500);
/// How long the next drill waits after the end of the last one, until all nodes see the node again.
const COOLDOWN: Span = Span::seconds(3);
/// Capacity of the request queue.
pub const CALLS_MAX: usize = 8;

/// A queued request for a drill.
pub struct Call {
    /// The requested drill.
    pub request: v1::DrillRequest,
    /// Where the answer goes.
    pub answer: oneshot::Sender<Result<v1::DrillResponse, Problem>>,
}

/// Passes a request to the [`Drills`] task of this node, which must be the leader.
///
/// # Errors
/// The drill was refused, or the task has ended.
pub async fn ask(
    drills: &mpsc::Sender<Call>,
    request: v1::DrillRequest,
) -> Result<v1::DrillResponse, Problem> {
    let (answer, answered) = oneshot::channel();
    let gone = || {
        Problem::new(
            "no_leader",
            fact!("this_node_stopping", "this node is stopping"),
            "farmctl cluster status",
        )
    };
    drills.send(Call { request, answer }).await.map_err(|_| gone())?;
    answered.await.map_err(|_| gone())?
}

/// Decides on drills where this node is the leader.
pub struct Drills {
    /// The agreed state, and the leader.
    pub cluster: Cluster,
    /// Calls nodes.
    pub peers: Peers,
    /// Conditions, status and incidents.
    pub health: Arc<Health>,
    /// The request queue.
    pub calls: mpsc::Receiver<Call>,
}

impl Drills {
    /// Runs until the last sender is gone.
    pub async fn run(mut self) {
        let mut busy_until = Instant::now();
        while let Some(Call { request, answer }) = self.calls.recv().await {
            let decided = if Instant::now() < busy_until {
                Err(already_running(busy_until))
            } else {
                self.decide(&request).await
            };
            if let Ok(drill) = &decided
                && !request.dry_run
            {
                busy_until = Instant::now() + duration(START_DELAY + Span::millis(drill.for_ms) + COOLDOWN);
            }
            // The client may be gone; the drill runs all the same.
            let _ = answer.send(decided);
        }
    }

    async fn decide(&self, request: &v1::DrillRequest) -> Result<v1::DrillResponse, Problem> {
        if !self.cluster.leads() {
            let fact = fact!("leader_changed", "the leader has just changed");
            return Err(Problem::new("no_leader", fact, "farmctl cluster status"));
        }
        let length = length(request.for_ms)?;
        let snapshot = self.cluster.snapshot();
        let state = &snapshot.state;
        let present: BTreeSet<NodeId> =
            state.nodes.keys().copied().filter(|node| self.cluster.absence(*node).is_none()).collect();
        let target = target(request, state, &present, self.cluster.me())?;
        let open = self.health.status().await.conditions;
        // Past faults do not block a drill, nor do servers that ignore pings.
        let harmless = [ConditionCode::Unsteady, ConditionCode::NodeUnproven];
        let open = open.iter().filter(|c| !c.chosen && !ConditionCode::is_among(&c.code, &harmless));
        let mut open: Vec<String> = open.map(|c| format!("{}: {}", c.resource, c.code)).collect();
        open.dedup();
        let (voters, loops_left) = (self.cluster.role().voters, self.loops_left(&target, state).await);
        let view = View { state, present: &present, voters: &voters, open: &open, loops_left };
        let found = objections(&target, &view);
        if !found.is_empty() {
            return Err(Problem::new("drill_unsafe", Fact::sequence(found), "farmctl status"));
        }
        // An application is killed immediately, and the time of its restart is not fixed.
        let (node, before, length) = match &target {
            Target::Node(node) => (*node, START_DELAY, length),
            Target::Application(_, node) => (*node, Span::ZERO, Span::ZERO),
        };
        let (after_ms, for_ms) = (before.as_millis(), length.as_millis());
        if !request.dry_run {
            self.inject_failure(&target, v1::PauseRequest { after_ms, for_ms }).await?;
        }
        Ok(v1::DrillResponse { node: node.0, name: state.name_of(node), begins_in_ms: after_ms, for_ms })
    }

    async fn inject_failure(&self, target: &Target, pause: v1::PauseRequest) -> Result<(), Problem> {
        match target {
            Target::Node(node) => self.peers.pause(*node, pause).await,
            Target::Application(module, node) => {
                let action = v1::ModuleAction::Kill.into();
                let request = v1::ControlRequest { module: module.0.clone(), action, ..Default::default() };
                self.peers.control(*node, request).await
            }
        }
    }

    /// Automatic restarts that the application has left; `None` if the target is a node, or if the number is unknown.
    async fn loops_left(&self, target: &Target, state: &ClusterState) -> Option<u32> {
        let Target::Application(module, node) = target else { return None };
        let files = self.cluster.vault().newest_files(state.modules.get(module)?)?;
        let most = Definition::parse(&module.0, files).ok()?.maxloop;
        let look = self.peers.look(*node).await?;
        let life = look.lives.iter().find(|life| life.module == module.0)?;
        Some(most.saturating_sub(life.loops))
    }
}

fn already_running(until: Instant) -> Problem {
    let left = until.saturating_duration_since(Instant::now()).as_secs() + 1;
    Problem::new(
        "drill_open",
        fact!("drill_running", "another drill is running, and ends in {left} s", left),
        "farmctl status",
    )
}

fn length(ms: u64) -> Result<Span, Problem> {
    if ms > LENGTH_MAX.as_millis() {
        let fact = fact!("drill_too_long", "a drill can take {max} at most", max = LENGTH_MAX);
        return Err(Problem::new("bad_request", fact, "farmctl drill --help"));
    }
    Ok(if ms == 0 { LENGTH } else { Span::millis(ms) })
}

const fn duration(span: Span) -> Duration {
    Duration::from_nanos(span.0)
}

fn target(
    request: &v1::DrillRequest,
    state: &ClusterState,
    present: &BTreeSet<NodeId>,
    leader: NodeId,
) -> Result<Target, Problem> {
    let named = |name: &str| {
        let unknown = || {
            Problem::new(
                "unknown_node",
                fact!("unknown_node", "there is no node {name}", name),
                "farmctl node list",
            )
        };
        state.node_named(name).ok_or_else(unknown)
    };
    if request.module.is_empty() {
        let node = if request.leader { Ok(leader) } else { named(&request.node) };
        return node.map(Target::Node);
    }
    let name = ModuleName(request.module.clone());
    if !request.node.is_empty() {
        return Ok(Target::Application(name, named(&request.node)?));
    }
    let serves =
        |node: &&NodeId| state.modules.get(&name).is_some_and(|m| m.readiness(**node) == Readiness::Open);
    // If the application is not up anywhere, any node will do: `objections` then refuses the drill.
    let node = present.iter().find(serves).or_else(|| present.first()).copied().unwrap_or(leader);
    Ok(Target::Application(name, node))
}

/// Freezes this daemon, after a delay, for a limited time.
///
/// # Errors
/// `bad_request` if the time exceeds [`LENGTH_MAX`]; `no_runtime` if the thread cannot be started.
pub fn freeze(journal: &Journal, name: &str, order: &v1::PauseRequest) -> Result<(), Problem> {
    let after = duration(Span::millis(order.after_ms.min(START_DELAY.as_millis())));
    let length = duration(length(order.for_ms)?);
    let (journal, name) = (journal.clone(), name.to_owned());
    let paused = std::thread::Builder::new().name("farm-drill".into()).spawn(move || {
        std::thread::sleep(after);
        let seconds = length.as_secs_f32();
        journal.note(
            EventCode::DrillBegan,
            fact!("drill_began", "drill: the daemon of {name} is frozen for {seconds} s", name, seconds),
        );
        match farm_host::pause::freeze(length) {
            Ok(()) => journal.note(
                EventCode::DrillOver,
                fact!("drill_over", "the drill has ended: the daemon of {name} runs again", name),
            ),
            Err(error) => journal.note(
                EventCode::DrillFailed,
                fact!("drill_failed", "drill: the daemon of {name} cannot be frozen: {error}", name, error),
            ),
        }
    });
    let failed = |e: std::io::Error| Problem::new("no_runtime", Fact::foreign(e), "systemctl status farmd");
    paused.map(drop).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_length_of_a_drill_is_bounded() {
        assert_eq!(length(0).unwrap(), LENGTH);
        assert_eq!(length(2500).unwrap(), Span::millis(2500));
        assert_eq!(length(3_600_000).unwrap_err().code, "bad_request");
    }
}
