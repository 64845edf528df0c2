//! Proposes commands from any member, and forwards them to the leader if necessary.

use std::time::Duration;

use farm_core::command::{Body, Command, Trait};
use farm_core::id::{FeatureLevel, NodeId};
use farm_core::{Problem, fact};
use farm_store::{DiskPressure, Gauge};
use farm_telemetry::journal::Journal;
use futures::future::join_all;

use crate::peers::Peers;
use crate::proposed::{Proposed, surely_not_proposed};
use crate::{Handle, ProposeError};

/// Delay between attempts to find a leader. It is shorter than an election of the fastest profile.
const RETRY: Duration = Duration::from_millis(50);
/// Attempts to find a leader. Together they outlast two elections of the slowest profile.
const TRIES: u32 = 100;
/// How long a call waits even if the leader is replaced. One that has handed over still answers.
const FORWARD_MIN: Duration = Duration::from_secs(1);

/// How long to wait for this node to apply a committed command: several heartbeats.
const LEARN_MAX: Duration = Duration::from_secs(2);

/// Puts commands into the log, here or through the leader.
#[derive(Clone)]
pub struct Proposer {
    /// The log.
    raft: Handle,
    /// Used to reach a remote leader.
    peers: Peers,
    /// The log's disk: when it is full, commands that can wait are refused, so that the others still work.
    disk: Gauge,
    journal: Journal,
}

impl Proposer {
    /// Proposes to `raft`, or through `peers` if another node leads.
    #[must_use]
    pub fn new(raft: Handle, peers: Peers, disk: Gauge, journal: Journal) -> Self {
        Self { raft, peers, disk, journal }
    }

    /// Returns when `command` is committed and applied. Waits a limited time for a leader. A repeatable command is
    /// retried if the leader dies while processing it.
    ///
    /// # Errors
    /// [`ProposeError`] if there is no leader, or the outcome is unknown.
    pub async fn propose(&self, command: Command) -> Result<Proposed, ProposeError> {
        let mut role = self.raft.role();
        for _ in 0..TRIES {
            let leader = role.borrow_and_update().leader;
            match leader {
                Some(leader) if leader == self.raft.me() => match self.propose_here(command.clone()).await {
                    Err(ProposeError::NotLeader { .. }) => {}
                    Err(ProposeError::Unknown) if command.has(Trait::Repeatable) => {}
                    done => return done,
                },
                Some(leader) => match self.forward(leader, &command).await {
                    Err(ProposeError::NotLeader { .. }) => {}
                    done => return done,
                },
                None => {}
            }
            // A new leader ends the wait early.
            let _ = tokio::time::timeout(RETRY, role.changed()).await;
        }
        Err(ProposeError::NotLeader { leader: None })
    }

    /// Hands `command` to `leader`. After [`ProposeError::NotLeader`], it is safe to try again.
    async fn forward(&self, leader: NodeId, command: &Command) -> Result<Proposed, ProposeError> {
        let is_repeatable = command.has(Trait::Repeatable);
        let replaced = async {
            tokio::time::sleep(FORWARD_MIN).await;
            drop(self.raft.role().wait_for(|role| role.leader != Some(leader)).await);
        };
        tokio::select! {
            biased;
            answer = self.peers.propose(leader, command) => match answer {
                Ok(proposed) => return Ok(proposed),
                Err(error) if is_repeatable || surely_not_proposed(&error) => {
                    return Err(ProposeError::NotLeader { leader: None });
                }
                Err(error) => tracing::warn!(%leader, %error, "the leader did not confirm a command"),
            },
            () = replaced, if !is_repeatable => tracing::warn!(%leader, "the leader changed during a command"),
        }
        Err(ProposeError::Unknown)
    }

    /// Like [`Proposer::propose`], but also waits until this node has applied the command. The next local query then
    /// sees its effect, unless the node has lost contact in the meantime.
    ///
    /// # Errors
    /// [`ProposeError`] if there is no leader, or the outcome is unknown.
    pub async fn propose_and_learn(&self, command: Command) -> Result<Proposed, ProposeError> {
        let proposed = self.propose(command).await?;
        let mut state = self.raft.state();
        let known = state.wait_for(|s| s.last_applied.index >= proposed.index);
        if tokio::time::timeout(LEARN_MAX, known).await.is_err() {
            tracing::warn!(
                index = proposed.index,
                "the cluster has applied the command, but this node has not yet"
            );
        }
        Ok(proposed)
    }

    /// Retries until the command is applied or refused. A refusal is recorded as an event.
    pub async fn insist(&self, body: Body) {
        let command = Command::any(body);
        self.retry(|| async {
            let proposed = self.propose_and_learn(command.clone()).await;
            proposed
                .inspect_err(|error| tracing::warn!(%error, "the command was not accepted yet; retrying"))
                .ok()
        })
        .await;
    }

    /// Like [`Proposer::insist`], for a node that the leader cannot call, and that therefore does not learn which node leads.
    pub async fn insist_at_all(&self, body: Body) {
        let command = Command::any(body);
        let offer = async |node: NodeId| {
            if node == self.raft.me() {
                self.propose_here(command.clone()).await.ok()
            } else {
                self.peers.propose(node, &command).await.ok()
            }
        };
        self.retry(|| async {
            let nodes: Vec<NodeId> = self.raft.state().borrow().state.nodes.keys().copied().collect();
            join_all(nodes.into_iter().map(&offer)).await.into_iter().flatten().next()
        })
        .await;
    }

    async fn retry<F: Future<Output = Option<Proposed>>>(&self, propose: impl Fn() -> F) {
        loop {
            match propose().await {
                Some(Proposed { refused: None, .. }) => return,
                Some(Proposed { refused: Some(why), .. }) => return self.journal.note_problem(None, &why),
                None => tokio::time::sleep(RETRY).await,
            }
        }
    }

    /// As [`Proposer::propose`], but only if this node leads.
    ///
    /// # Errors
    /// [`ProposeError`].
    pub async fn propose_here(&self, command: Command) -> Result<Proposed, ProposeError> {
        let founds = matches!(command.body, Body::Found { .. });
        if let Some(early) = self.too_early(command.level).filter(|_| !founds) {
            return Ok(Proposed::refused(early));
        }
        if command.has(Trait::CanWait)
            && let Some(full) = self.disk_full()
        {
            return Ok(Proposed::refused(full));
        }
        self.raft.propose(command).await.map(|applied| Proposed::from(&applied))
    }

    /// Refuses a feature level above the cluster's, because every member must be able to read the log. Call it before
    /// decoding a forwarded command, which this build may not know.
    #[must_use]
    pub fn too_early(&self, needs: FeatureLevel) -> Option<Problem> {
        let level = self.raft.state().borrow().state.level;
        (needs > level).then(|| {
            let fact = fact!(
                "level_not_final",
                "the command needs feature level {needs}, but the cluster uses {level}",
                needs,
                level
            );
            Problem::new("level_not_final", fact, "farmctl cluster finalize")
        })
    }

    fn disk_full(&self) -> Option<Problem> {
        // If the free space is unknown, assume that it suffices. A failed write stops the daemon anyway.
        let full = self.disk.pressure().is_ok_and(|p| p == DiskPressure::CommandsRefused);
        let fact = fact!(
            "leader_disk_full",
            "the disk with the leader's log is nearly full; the last {mib} MiB are reserved for failovers",
            mib = self.disk.needed_for_commands() >> 20
        );
        full.then(|| Problem::new("disk_full", fact, format!("df -h {}", self.disk.directory().display())))
    }
}
