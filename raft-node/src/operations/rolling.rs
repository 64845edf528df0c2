//! Carries out rolling restarts. Each server restarts its own application when the log says that it is its turn; the leader speaks
//! for a server that is lost. [`farm_core::rolling`] has the rules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use farm_consensus::{Cluster, Peers, Proposer};
use farm_core::code::ConditionCode;
use farm_core::id::NodeId;
use farm_core::model::{Membership, ModuleName};
use farm_core::rolling::{RollingEntry, Turn};
use farm_core::service::FIRST_PAUSE;
use farm_core::state::ClusterState;
use farm_core::{Fact, fact};
use farm_proto::v1::{self, LifeStatus, Place, ResourceState};
use farm_supervisor::Modules;
use farm_wire::fact_from_wire;
use tokio::time::{Instant, sleep};

use crate::health::{failing_servers, service_findings};

/// Interval between two looks at the application.
const POLL: Duration = Duration::from_millis(200);
/// How long an application must stay up before the next server is restarted, so that a crash right after the start counts.
const STAYS_UP: Duration = Duration::from_secs(2);
/// How long an application must be up before a closed port fails its turn. A finding from before the restart lasts through its pause.
const OPENS_WITHIN: Duration = Duration::from_millis(FIRST_PAUSE.as_millis() + 5_000);
/// How long a server may not respond before it counts as lost. It outlasts an election of the slowest profile.
const LOST_AFTER: Duration = Duration::from_secs(5);

/// This node's part in all rolling restarts.
pub struct RollingRestarts {
    /// The agreed state, and the leader.
    pub cluster: Cluster,
    /// Asks the other servers whether they could take the clients.
    pub peers: Peers,
    /// Reports the progress.
    pub proposer: Proposer,
    /// The applications on this node.
    pub modules: Arc<Modules>,
}

/// The server that a rolling restart waits for.
struct Awaited<'a> {
    module: &'a ModuleName,
    id: u64,
    server: &'a str,
    turn: Turn,
}

/// What this node remembers about an awaited server.
#[derive(Default)]
struct Attempt {
    /// This run of the daemon has requested the restart.
    is_requested: bool,
    /// The application has begun that restart.
    has_begun: bool,
    /// Since when this server has been the only one or its application has been up, or since when another server has been lost.
    since: Option<Instant>,
}

impl Attempt {
    fn has_lasted(&mut self, holds: bool, time: Duration) -> bool {
        self.since = holds.then(|| self.since.unwrap_or_else(Instant::now));
        self.since.is_some_and(|since| since.elapsed() >= time)
    }
}

/// The state of an application, as far as it matters here.
#[derive(PartialEq, Debug)]
enum Outcome {
    Pending,
    Up,
    /// By an operator.
    Stopped,
    Down(Fact),
}

/// Whether another server can take the clients during a restart.
#[derive(Clone, Copy, PartialEq)]
enum Substitute {
    /// Or none is needed.
    Ready,
    /// Its own check will soon tell.
    Undecided,
    Missing,
}

impl RollingRestarts {
    /// Runs while this node is a member.
    pub async fn run(self) {
        let mut states = self.cluster.states();
        let mut attempts: BTreeMap<(u64, String), Attempt> = BTreeMap::new();
        loop {
            let snapshot = states.borrow_and_update().clone();
            let all = awaited(&snapshot.state);
            attempts.retain(|(id, server), _| {
                all.iter().any(|one| one.id == *id && one.server == server.as_str())
            });
            for one in &all {
                let attempt = attempts.entry((one.id, one.server.to_owned())).or_default();
                if snapshot.state.node_named(one.server) == Some(self.cluster.me()) {
                    self.follow_own(&snapshot.state, one, attempt).await;
                } else {
                    self.follow_other(&snapshot.state, one, attempt).await;
                }
            }
            if !all.is_empty() {
                sleep(POLL).await;
            } else if states.changed().await.is_err() {
                return;
            }
        }
    }

    async fn follow_own(&self, state: &ClusterState, one: &Awaited<'_>, attempt: &mut Attempt) {
        let Some(life) = self.modules.life(one.module).filter(|life| life.place() != Place::Unspecified)
        else {
            return;
        };
        let has_failed = one.turn == Turn::Failed;
        if !attempt.is_requested && !has_failed {
            attempt.is_requested = self.restart(state, one, &life, attempt).await;
            return;
        }
        attempt.has_begun |= has_code(life.coded_cause.as_ref(), "life_requested");
        let outcome = if !has_failed && has_relapsed(&life, attempt.has_begun) {
            Outcome::Down(cause(&life))
        } else {
            outcome(&life)
        };
        let has_stayed_up = attempt.has_lasted(outcome == Outcome::Up, STAYS_UP);
        let is_late = attempt.has_lasted(outcome == Outcome::Up, OPENS_WITHIN);
        let outcome = if has_stayed_up { self.port_outcome(one.module, is_late).await } else { outcome };
        let (turn, why) = match outcome {
            Outcome::Up if has_stayed_up => (Turn::Done, Fact::default()),
            Outcome::Stopped => (Turn::Skipped, Fact::default()),
            Outcome::Down(why) if !has_failed => (Turn::Failed, not_up(one.server, &why)),
            Outcome::Up | Outcome::Pending | Outcome::Down(_) => return,
        };
        self.report(one, turn, why).await;
    }

    /// Checks can pass although nothing listens where the clients arrive.
    async fn port_outcome(&self, name: &ModuleName, is_late: bool) -> Outcome {
        let Some(look) = self.peers.look(self.cluster.me()).await else { return Outcome::Pending };
        let find = |code| {
            service_findings(&look, name).find(|found| ConditionCode::parse(&found.code) == Some(code))
        };
        match (find(ConditionCode::NoListener), find(ConditionCode::ApplicationStarting)) {
            (Some(fault), _) if is_late => {
                Outcome::Down(fact_from_wire(&fault.cause, fault.coded_cause.as_ref()))
            }
            (None, None) if is_decided(&look, name) => Outcome::Up,
            _ => Outcome::Pending,
        }
    }

    /// Returns whether the restart was requested. An entry comes first, because the state of this node may be outdated.
    async fn restart(
        &self,
        state: &ClusterState,
        one: &Awaited<'_>,
        life: &v1::ModuleLife,
        attempt: &mut Attempt,
    ) -> bool {
        let substitute = self.substitute(state, one.module).await;
        // After an election, or a start of this daemon, the others seem to be gone for a moment.
        let stays_alone = attempt.has_lasted(substitute == Substitute::Missing, LOST_AFTER);
        let (turn, why) = if has_code(life.coded_doing.as_ref(), "step_script") {
            // The result of that script would be taken for the result of the restart.
            return false;
        } else if !(life.wanted || life.failed) || (is_resting(life) && one.turn == Turn::Waiting) {
            // Unlike `outcome`, this does not wait for the end of a stop, because a restart would undo it.
            (Turn::Skipped, Fact::default())
        } else if stays_alone {
            let why = fact!(
                "rolling_only_server",
                "{server} is the only server that serves the clients now",
                server = one.server
            );
            (Turn::Waiting, why)
        } else if substitute == Substitute::Ready {
            (Turn::Restarting, Fact::default())
        } else {
            return false;
        };
        if !self.report(one, turn, why).await || turn != Turn::Restarting {
            return false;
        }
        let request = v1::ControlRequest {
            module: one.module.0.clone(),
            action: v1::ModuleAction::Restart.into(),
            ..Default::default()
        };
        let Err(refusal) = self.modules.control(&request).await else { return true };
        self.report(one, Turn::Failed, not_up(one.server, &refusal.observed())).await;
        false
    }

    /// A peer is a substitute only if it answers, and would not fail the clients. If this server fails them too, the restart may be
    /// the repair.
    async fn substitute(&self, state: &ClusterState, name: &ModuleName) -> Substitute {
        let Some(module) = state.modules.get(name) else { return Substitute::Ready };
        let responds = |node: NodeId| self.cluster.absence_in(state, node).is_none();
        let looks = self.peers.looks(state.nodes.keys().copied().filter(|node| responds(*node))).await;
        let failing = failing_servers(state, &looks);
        let is_failing = |node: NodeId| failing.contains(&(name.clone(), node));
        let me = self.cluster.me();
        let seems_fit = |node| looks.contains_key(&node) && (is_failing(me) || !is_failing(node));
        let is_fit = |node| seems_fit(node) && is_decided(&looks[&node], name);
        if state.is_only_server(module, me, seems_fit) {
            Substitute::Missing
        } else if state.is_only_server(module, me, is_fit) {
            Substitute::Undecided
        } else {
            Substitute::Ready
        }
    }

    /// A server that is lost during its own restart stops the rolling restart, because the new revision may be the cause.
    async fn follow_other(&self, state: &ClusterState, one: &Awaited<'_>, attempt: &mut Attempt) {
        let node = state.node_named(one.server).and_then(|id| state.nodes.get(&id));
        let is_lost = node.is_none_or(|node| {
            let is_absent =
                self.cluster.absence_in(state, node.id).is_some() && state.restarting(node.id).is_none();
            is_absent || node.membership != Membership::Member
        });
        if !attempt.has_lasted(is_lost && self.cluster.leads(), LOST_AFTER) {
            return;
        }
        let (turn, why) = match one.turn {
            Turn::Waiting => (Turn::Skipped, Fact::default()),
            Turn::Restarting => {
                (Turn::Failed, fact!("node_silent", "{name} does not respond", name = one.server))
            }
            Turn::Failed if node.is_none() => (Turn::Skipped, Fact::default()),
            Turn::Failed | Turn::Done | Turn::Skipped => return,
        };
        self.report(one, turn, why).await;
    }

    /// Returns whether the cluster has accepted it. If not, the next round decides again.
    async fn report(&self, one: &Awaited<'_>, turn: Turn, cause: Fact) -> bool {
        let step = RollingEntry::Step { id: one.id, server: one.server.into(), turn, cause };
        self.proposer
            .propose_and_learn(step.of(one.module))
            .await
            .is_ok_and(|proposed| proposed.refused.is_none())
    }
}

fn awaited(state: &ClusterState) -> Vec<Awaited<'_>> {
    let all = state.rolling_restarts.iter().filter_map(|(module, rolling)| {
        let (server, turn) = rolling.awaited()?;
        Some(Awaited { module, id: rolling.id, server, turn })
    });
    all.collect()
}

/// Whether the lack of a finding in `look` means that the server serves the module.
fn is_decided(look: &v1::LookResponse, name: &ModuleName) -> bool {
    look.services.iter().all(|report| !report.undecided.contains(&name.0))
}

fn not_up(server: &str, why: &Fact) -> Fact {
    fact!("rolling_not_up", "the application did not come up on {server}: {why}", server, why)
}

fn has_code(fact: Option<&v1::Fact>, code: &str) -> bool {
    fact.is_some_and(|fact| fact.code == code)
}

fn cause(life: &v1::ModuleLife) -> Fact {
    fact_from_wire(&life.cause, life.coded_cause.as_ref())
}

/// Whether a check blocks the start, or the application was stopped for a shutdown of the machine, which a restart would undo.
fn is_resting(life: &v1::ModuleLife) -> bool {
    life.status() == LifeStatus::NotReady && !life.failed && !life.busy
}

/// Whether Farm has had to act again since the requested restart. A module without a restart limit does not count that.
fn has_relapsed(life: &v1::ModuleLife, has_begun: bool) -> bool {
    let is_planned =
        ["life_requested", "life_reassigned"].iter().any(|code| has_code(life.coded_cause.as_ref(), code));
    !is_planned && (life.loops > 0 || has_begun)
}

/// A port or a page of the application must pass its check, also one without an action. Other checks count through their actions.
fn outcome(life: &v1::ModuleLife) -> Outcome {
    let is_blocked = life.status() == LifeStatus::NotReady;
    let counts = |r: &&v1::Resource| {
        !r.off && (is_blocked || r.name.starts_with("http.") || r.name.starts_with("tcp."))
    };
    let checks = || life.resources.iter().filter(counts);
    if life.failed {
        Outcome::Down(cause(life))
    } else if life.busy || life.status() == LifeStatus::Transient {
        // A stop at the restart limit looks like one by an operator until it is complete.
        Outcome::Pending
    } else if !life.wanted {
        Outcome::Stopped
    } else if let Some(check) = checks().find(|check| check.state() == ResourceState::Down) {
        let why = fact_from_wire(&check.detail, check.coded_detail.as_ref());
        Outcome::Down(fact!("check_down", "{name} is down: {why}", name = check.name, why))
    } else if is_blocked {
        Outcome::Down(cause(life))
    } else if checks().any(|check| check.state() == ResourceState::Init && !check.detail.is_empty()) {
        // It has failed so far, but is in its grace period.
        Outcome::Pending
    } else {
        Outcome::Up
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn up(name: &str, state: ResourceState) -> v1::ModuleLife {
        let check = v1::Resource {
            name: name.into(),
            state: state.into(),
            detail: "refused".into(),
            ..Default::default()
        };
        v1::ModuleLife {
            place: Place::Up.into(),
            status: LifeStatus::Ready.into(),
            wanted: true,
            resources: vec![check],
            ..Default::default()
        }
    }

    #[test]
    fn an_application_is_up_when_its_own_checks_pass() {
        assert_eq!(outcome(&up("http.page", ResourceState::Up)), Outcome::Up);
        assert_eq!(outcome(&up("http.page", ResourceState::Init)), Outcome::Pending);
        assert_eq!(
            outcome(&up("tcp.port", ResourceState::Down)),
            Outcome::Down("tcp.port is down: refused".into())
        );
        let router = up("ping.router", ResourceState::Down);
        assert_eq!(outcome(&router), Outcome::Up);
        assert_eq!(outcome(&v1::ModuleLife { busy: true, ..router.clone() }), Outcome::Pending);
        assert_eq!(outcome(&v1::ModuleLife { wanted: false, ..router.clone() }), Outcome::Stopped);
        let giving_up = v1::ModuleLife { wanted: false, busy: true, ..router.clone() };
        assert_eq!(outcome(&giving_up), Outcome::Pending);
        let blocked = v1::ModuleLife { status: LifeStatus::NotReady.into(), ..router };
        assert_eq!(outcome(&blocked), Outcome::Down("ping.router is down: refused".into()));
    }

    #[test]
    fn a_machine_that_shuts_down_is_left_alone_but_a_failed_application_is_not() {
        let stopped = v1::ModuleLife {
            place: Place::Stop.into(),
            status: LifeStatus::NotReady.into(),
            wanted: true,
            ..Default::default()
        };
        assert!(is_resting(&stopped));
        assert!(!is_resting(&v1::ModuleLife { failed: true, ..stopped }));
        assert!(!is_resting(&up("http.page", ResourceState::Up)));
    }

    #[test]
    fn an_automatic_restart_counts_as_a_failure_also_without_a_restart_limit() {
        let life = |code: &str, loops| v1::ModuleLife {
            coded_cause: Some(v1::Fact { code: code.into(), values: Vec::new() }),
            loops,
            ..Default::default()
        };
        assert!(has_relapsed(&life("life_automatic", 1), false));
        assert!(has_relapsed(&life("life_automatic", 0), true));
        assert!(!has_relapsed(&life("life_automatic", 0), false));
        assert!(!has_relapsed(&life("life_requested", 1), true));
        assert!(!has_relapsed(&life("life_reassigned", 0), true));
    }
}
