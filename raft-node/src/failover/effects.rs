//! Carries out what the controller asks for. Each effect is its own task; its outcome goes back to the driver.

use std::sync::Arc;
use std::time::Duration;

use farm_consensus::{Endpoint, Handle, Peers};
use farm_core::command::Command;
use farm_core::controller::{DrainState, Effect, Input, Notice};
use farm_core::id::{Leadership, NodeId};
use farm_core::lease::{Ask, Expiry, Timing};
use farm_core::model::{ModuleName, Role};
use farm_core::time::BootTime;
use farm_lease::LeaseHandle;
use farm_telemetry::journal::Journal;
use tokio::sync::mpsc;

/// What reaches the driver besides state, role and observations.
#[derive(Debug)]
pub enum Feedback {
    /// A result requested by the controller of this leadership. Any other controller ignores it.
    Core(Leadership, Input),
    /// A node's report of its sockets.
    Drain {
        /// The node.
        node: NodeId,
        /// The module.
        module: ModuleName,
        /// Its sockets.
        state: DrainState,
    },
}

/// The executor of effects.
#[derive(Clone)]
pub struct Effects {
    inner: Arc<EffectContext>,
}

/// The handles that effects use.
pub struct EffectContext {
    /// This node.
    pub me: NodeId,
    /// The log.
    pub raft: Handle,
    /// This node's elector.
    pub lease: LeaseHandle,
    /// The other members.
    pub peers: Peers,
    /// Returns outcomes to the driver.
    pub feedback: mpsc::Sender<Feedback>,
    /// Notified when buckets were taken over from an unreachable node.
    pub announce: mpsc::Sender<()>,
    /// The journal.
    pub journal: Journal,
}

impl Effects {
    /// Creates the executor.
    #[must_use]
    pub fn new(context: EffectContext) -> Self {
        Self { inner: Arc::new(context) }
    }

    /// Starts `effect`. `takes_over` says whether it moves buckets away from an unreachable node.
    pub fn execute(&self, leadership: Leadership, effect: Effect, takes_over: bool) {
        let inner = self.inner.clone();
        tokio::spawn(async move {
            match effect {
                Effect::Propose(command) => inner.propose(leadership, command, takes_over).await,
                Effect::AskExpiry { elector, ask } => inner.ask_expiry(leadership, elector, ask).await,
                Effect::SetVoters(voters) => {
                    log_failure("voters", inner.raft.set_voters_as(leadership, voters).await);
                    inner.send_feedback(leadership, Input::VotersDone).await;
                }
                Effect::AddLearner(node) => inner.add_learner(node).await,
                Effect::RemoveFromRaft(node) => log_failure("removal", inner.raft.remove(node).await),
                Effect::TransferLeader(node) => {
                    log_failure("transfer", inner.raft.transfer(leadership, node).await);
                }
                Effect::Notice(notice) => inner.notice(notice).await,
            }
        });
    }
}

impl EffectContext {
    async fn send_feedback(&self, leadership: Leadership, input: Input) {
        // The driver is gone only when the daemon ends.
        let _ = self.feedback.send(Feedback::Core(leadership, input)).await;
    }

    async fn propose(&self, leadership: Leadership, command: Command, takes_over: bool) {
        match self.raft.propose_as(leadership, command).await {
            Ok(applied) => {
                if !applied.outcome.is_applied() {
                    return self.send_feedback(leadership, Input::ProposalFailed).await;
                }
                if takes_over {
                    self.announce_self();
                }
                self.send_feedback(leadership, Input::ProposalDone).await;
            }
            Err(error) => {
                tracing::debug!(%error, "proposal failed");
                self.send_feedback(leadership, Input::ProposalFailed).await;
            }
        }
    }

    /// Makes the hosts on the links send to this node, which forwards what it does not own.
    fn announce_self(&self) {
        // If the queue is full, an announcement is already pending.
        let _ = self.announce.try_send(());
    }

    async fn ask_expiry(&self, leadership: Leadership, elector: NodeId, ask: Ask) {
        let answer = if elector == self.me {
            self.lease.expiry(ask).await
        } else {
            self.peers.expiry(elector, ask).await
        };
        // The remaining time is counted from the receipt of the answer.
        let received = farm_lease::now();
        let input = match answer {
            Some(Expiry::Remaining(left)) => Input::Expiry { elector, ask, expires_at: received + left },
            Some(Expiry::NotFenced) | None => Input::ExpiryUnknown { elector, ask },
        };
        self.send_feedback(leadership, input).await;
        if let Input::Expiry { expires_at, .. } = input {
            sleep_exactly_until(expires_at).await;
            self.send_feedback(leadership, Input::Tick).await;
        }
    }

    async fn notice(&self, notice: Notice) {
        let snapshot = self.raft.state().borrow().clone();
        let (state, node) = (&snapshot.state, notice.node());
        let name = state.name_of(node);
        // A leader misses its own renewals while it has no lease, which has events of its own.
        if node != self.me || !matches!(notice, Notice::NodeSilent { .. } | Notice::NodeHeard { .. }) {
            self.journal.note_about(notice.code(), &name, notice.text(&name), "");
        }
        // No Move is announced for a server without buckets, or for one that still has its lease. But hosts may have sent
        // their packets through it.
        let is_unannounced =
            !state.owners().contains(&node) || matches!(notice, Notice::NodeUnreached { .. });
        let is_peer = node != self.me && state.nodes.get(&node).is_some_and(|node| node.role == Role::Server);
        if notice.is_failure() && is_peer && is_unannounced {
            // If this node is the one that is cut off, its lease ends meanwhile.
            tokio::time::sleep(Duration::from_nanos(Timing::of(state.profile).lease.0)).await;
            if self.lease.is_valid() {
                self.announce_self();
            }
        }
    }

    async fn add_learner(&self, node: NodeId) {
        let state = self.raft.state().borrow().clone();
        let Some(member) = state.state.nodes.get(&node) else { return };
        log_failure("learner", self.raft.add_learner(node, Endpoint::of(member)).await);
    }
}

/// The runtime's timers fire up to two milliseconds late, and clients wait for an expiry. So a thread sleeps for the last part.
async fn sleep_exactly_until(at: BootTime) {
    const LAST_PART: Duration = Duration::from_millis(4);
    let left = move || Duration::from_nanos(at.since(farm_lease::now()).0);
    tokio::time::sleep(left().saturating_sub(LAST_PART)).await;
    // If that fails, the driver's own timer fires.
    let _ = tokio::task::spawn_blocking(move || std::thread::sleep(left())).await;
}

fn log_failure<E: std::fmt::Display>(what: &str, result: Result<(), E>) {
    if let Err(error) = result {
        // The controller is level-triggered: it asks again.
        tracing::warn!(%error, "{what}: membership change failed");
    }
}
