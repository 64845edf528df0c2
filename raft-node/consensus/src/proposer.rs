//! The way of a command into the log, from whichever member it starts.

use std::time::Duration;

use farm_core::Problem;
use farm_core::command::{Body, Command, Trait};
use farm_core::id::FeatureLevel;
use farm_store::{DiskPressure, Gauge};
use farm_telemetry::journal::Journal;

use crate::peers::{Peers, Proposed, surely_not_proposed};
use crate::{Handle, ProposeError};

/// Pause before a command that found no leader is tried again: an election of the fastest profile takes longer.
const RETRY: Duration = Duration::from_millis(50);
/// Tries of a command that found no leader: together longer than two elections of the slowest profile.
const TRIES: u32 = 100;

/// How long this node may be behind the leader when a command has been carried out: several heartbeats.
const LEARN_MAX: Duration = Duration::from_secs(2);

/// Puts commands into the log, here or through the leader.
#[derive(Clone)]
pub struct Proposer {
    /// The log.
    raft: Handle,
    /// The way to a leader elsewhere.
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

    /// Returns when `command` is committed and applied; waits for a leader for a while. What may be repeated is, where
    /// a leader dies over it.
    ///
    /// # Errors
    /// [`ProposeError`] when there is none, or the command's fate is unknown.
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
                Some(leader) => match self.peers.propose(leader, &command).await {
                    Ok(proposed) => return Ok(proposed),
                    Err(error) if command.has(Trait::Repeatable) || surely_not_proposed(&error) => {}
                    Err(_) => return Err(ProposeError::Unknown),
                },
                None => {}
            }
            // A new leader ends the wait early.
            let _ = tokio::time::timeout(RETRY, role.changed()).await;
        }
        Err(ProposeError::NotLeader { leader: None })
    }

    /// As [`Proposer::propose`]. Then this node knows the result too, so the next query to it finds what was answered, unless
    /// it has lost contact in the meantime.
    ///
    /// # Errors
    /// [`ProposeError`] when there is no leader, or the command's fate is unknown.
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
        loop {
            match self.propose_and_learn(command.clone()).await {
                Ok(Proposed { refused: None, .. }) => return,
                Ok(Proposed { refused: Some(why), .. }) => return self.journal.note(&why.code, why.fact),
                Err(error) => tracing::warn!(%error, "the command was not accepted yet; retrying"),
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

    /// What not every member can read must not get into the log at all. Asked of a command from elsewhere before it is
    /// read: this build may not know it.
    #[must_use]
    pub fn too_early(&self, needs: FeatureLevel) -> Option<Problem> {
        let level = self.raft.state().borrow().state.level;
        (needs > level).then(|| {
            let fact = format!("the command needs feature level {needs}, but the cluster uses {level}");
            Problem::new("level_not_final", fact, "farmctl cluster finalize")
        })
    }

    fn disk_full(&self) -> Option<Problem> {
        // A file system that cannot be asked says nothing about its room; a write that fails ends the daemon anyway.
        let full = self.disk.pressure().is_ok_and(|p| p == DiskPressure::CommandsRefused);
        let fact =
            "the disk with the leader's log is nearly full; the remaining space is reserved for failovers";
        full.then(|| Problem::new("disk_full", fact, "df /var/lib/farm"))
    }
}
