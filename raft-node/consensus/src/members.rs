//! Membership changes. They run one at a time, and each applies only to the membership that it was computed from.

use std::collections::{BTreeMap, BTreeSet};

use farm_core::id::{Leadership, NodeId};
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::{ChangeMembershipRequest, Precondition};

use crate::types::{Endpoint, StoredMembers, Types, Vote};
use crate::{Handle, RaftOf};

/// Why the group was not changed, or not completely.
#[derive(Debug, thiserror::Error)]
pub enum MembersError {
    /// Another node is the leader, or there is none.
    #[error("this node is not the leader; ask {}", leader.map_or("again when there is a leader".to_owned(), |n| format!("node {n}")))]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The node is not a learner yet.
    #[error("node {node} is not in the group; add it as a learner first")]
    Unknown {
        /// The node.
        node: NodeId,
    },
    /// The node still lacks entries: as a voter it would hold up every command.
    #[error("node {node} has not caught up with the log yet; it can vote when it has")]
    NotCaughtUp {
        /// The node.
        node: NodeId,
    },
    /// The id belongs to another endpoint: ids are never given twice.
    #[error("id {node} already belongs to {endpoint}; a node that lost its data joins under a new id")]
    IdTaken {
        /// The id.
        node: NodeId,
        /// The endpoint that has the id.
        endpoint: Endpoint,
    },
    /// There would be no voters any more.
    #[error("the last voter cannot be removed")]
    NoVoters,
    /// The group changed in the meantime, or a change is under way.
    #[error("the group is changing: {0}; try again")]
    Busy(String),
    /// No quorum answered in time. The change may still take effect.
    #[error("no majority confirmed the change in time; it may still come about")]
    Timeout,
    /// Raft has stopped.
    #[error("Raft has stopped: {0}")]
    Stopped(String),
}

impl Handle {
    /// Founds a group of this node alone. Does nothing if the log already holds a membership.
    ///
    /// # Errors
    /// [`MembersError::Stopped`].
    pub async fn initialize(&self, endpoint: Endpoint) -> Result<(), MembersError> {
        let raft = self.raft();
        if raft.is_initialized().await.map_err(stopped)? {
            return Ok(());
        }
        let members = BTreeMap::from([(self.me().0, endpoint)]);
        match raft.initialize(members).await {
            Ok(()) => Ok(()),
            Err(RaftError::APIError(error)) => Err(MembersError::Busy(error.to_string())),
            Err(RaftError::Fatal(error)) => Err(stopped(error)),
        }
    }

    /// Adds `node` as a learner; idempotent. Returns when the change is committed, not when the node has caught up: see
    /// [`crate::Role::caught_up`].
    ///
    /// # Errors
    /// [`MembersError`]; `IdTaken` if the id has another endpoint.
    pub async fn add_learner(&self, node: NodeId, endpoint: Endpoint) -> Result<(), MembersError> {
        self.drop_clear_entries().await;
        let change = self.begin_change().await?;
        match change.members.get_node(&node.0) {
            Some(known) if *known == endpoint => Ok(()),
            Some(known) => Err(MembersError::IdTaken { node, endpoint: known.clone() }),
            None => change.commit(ChangeMembers::AddNodes(BTreeMap::from([(node.0, endpoint)]))).await,
        }
    }

    /// As [`Handle::set_voters`], but only in exactly this leadership: what was decided in one may be wrong in the next.
    ///
    /// # Errors
    /// [`MembersError`]; `NotLeader` also when this node leads again, in another term.
    pub async fn set_voters_as(
        &self,
        only: Leadership,
        voters: BTreeSet<NodeId>,
    ) -> Result<(), MembersError> {
        self.step_to(Some(only), voters).await
    }

    /// Changes the voters to `voters`, one node at a time. Removals come first: the remaining voters can commit them
    /// alone, while a new voter that dies midway would block later steps. After an error the change may be partial;
    /// call it again.
    ///
    /// # Errors
    /// [`MembersError`]; a newcomer must be a learner that has caught up.
    pub async fn set_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), MembersError> {
        self.step_to(None, voters).await
    }

    async fn step_to(&self, only: Option<Leadership>, voters: BTreeSet<NodeId>) -> Result<(), MembersError> {
        let wanted: BTreeSet<u64> = voters.iter().map(|n| n.0).collect();
        if wanted.is_empty() {
            return Err(MembersError::NoVoters);
        }
        while let Some(step) = self.next_step(only, &wanted).await? {
            step.0.commit(step.1).await?;
        }
        Ok(())
    }

    /// Removes `node` from the group permanently; a voter loses its vote first.
    ///
    /// # Errors
    /// [`MembersError`].
    pub async fn remove(&self, node: NodeId) -> Result<(), MembersError> {
        let voters: BTreeSet<NodeId> = self.begin_change().await?.members.voter_ids().map(NodeId).collect();
        if voters.contains(&node) {
            self.set_voters(voters.into_iter().filter(|n| *n != node).collect()).await?;
        }
        let change = self.begin_change().await?;
        match change.members.get_node(&node.0) {
            None => Ok(()),
            Some(_) => change.commit(ChangeMembers::RemoveNodes(BTreeSet::from([node.0]))).await,
        }
    }

    /// Transfers the leadership `only` to the voter `to`, and waits until this node follows another leader. A later
    /// leadership is not transferred, because a re-elected node may be the only one that can lead.
    ///
    /// # Errors
    /// [`MembersError`]. `NotLeader` also if this node leads in another term. `Timeout` if the target did not take
    /// over: this node then campaigns again, because it accepts no more writes in its term.
    pub async fn transfer(&self, only: Leadership, to: NodeId) -> Result<(), MembersError> {
        if to == self.me() {
            return Ok(());
        }
        let change = self.begin_change().await?;
        self.ensure_leadership(Some(only), &change)?;
        if !change.members.voter_ids().any(|id| id == to.0) {
            return Err(MembersError::Unknown { node: to });
        }
        self.raft().trigger().transfer_leader(to.0).await.map_err(stopped)?;
        let mut role = self.role();
        let led = role.wait_for(|r| r.leader.is_some_and(|leader| leader != self.me()));
        let seen = tokio::time::timeout(self.patience(), led).await.map(|seen| seen.map(drop));
        match seen {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(MembersError::Stopped("it was shut down".to_owned())),
            Err(_) => Err(MembersError::Timeout),
        }
    }

    /// The next step towards `wanted`: removes a voter unless it is the last one, otherwise adds one.
    async fn next_step(
        &self,
        only: Option<Leadership>,
        wanted: &BTreeSet<u64>,
    ) -> Result<Option<(PendingChange<'_>, Step)>, MembersError> {
        let change = self.begin_change().await?;
        self.ensure_leadership(only, &change)?;
        let now: BTreeSet<u64> = change.members.voter_ids().collect();
        if let Some(leaver) = now.difference(wanted).next().filter(|_| now.len() > 1) {
            return Ok(Some((change, ChangeMembers::RemoveVoters(BTreeSet::from([*leaver])))));
        }
        let Some(newcomer) = wanted.difference(&now).next().copied() else { return Ok(None) };
        let node = NodeId(newcomer);
        if change.members.get_node(&newcomer).is_none() {
            return Err(MembersError::Unknown { node });
        }
        if !self.role().borrow().caught_up.contains(&node) {
            return Err(MembersError::NotCaughtUp { node });
        }
        Ok(Some((change, ChangeMembers::AddVoterIds(BTreeSet::from([newcomer])))))
    }

    /// Fails if `change` belongs to a leadership other than `only`.
    fn ensure_leadership(
        &self,
        only: Option<Leadership>,
        change: &PendingChange<'_>,
    ) -> Result<(), MembersError> {
        let leads = Leadership { term: change.vote.leader_id().term, leader: self.me() };
        if only.is_some_and(|only| only != leads) {
            return Err(MembersError::NotLeader { leader: Some(self.me()) });
        }
        Ok(())
    }

    /// Takes the membership lock, and reads the current membership.
    async fn begin_change(&self) -> Result<PendingChange<'_>, MembersError> {
        let guard = self.lock_membership().await;
        let (vote, leader, members) = {
            let metrics = self.raft().metrics();
            let m = metrics.borrow_watched();
            (m.vote, m.current_leader, m.membership_config.as_ref().clone())
        };
        if leader != Some(self.me().0) {
            return Err(MembersError::NotLeader { leader: leader.map(NodeId) });
        }
        let patience = self.patience();
        Ok(PendingChange { raft: self.raft().clone(), vote, members, patience, _guard: guard })
    }
}

type Step = ChangeMembers<u64, Endpoint>;

/// A change that is not committed yet. It holds the lock that excludes other changes.
struct PendingChange<'a> {
    raft: RaftOf,
    vote: Vote,
    members: StoredMembers,
    patience: std::time::Duration,
    _guard: tokio::sync::MutexGuard<'a, ()>,
}

impl PendingChange<'_> {
    /// Refused unless this node still leads, in the same term, over the same membership.
    async fn commit(self, step: Step) -> Result<(), MembersError> {
        let preconditions = [
            Precondition::CommittedLeaderId { committed_leader_id: *self.vote.leader_id() },
            Precondition::LastMembershipLogId { last_membership_log_id: *self.members.log_id() },
        ];
        let request = ChangeMembershipRequest::<Types>::new(step, true).with_preconditions(preconditions);
        let made =
            tokio::time::timeout(self.patience, self.raft.change_membership_with_payload(request)).await;
        match made.map_err(|_| MembersError::Timeout)? {
            Ok(_) => self.wait_until_published().await,
            Err(RaftError::Fatal(error)) => Err(stopped(error)),
            Err(RaftError::APIError(error)) => Err(refused(error)),
        }
    }

    /// openraft may answer before its metrics show the new membership, and the next change starts from the metrics.
    async fn wait_until_published(&self) -> Result<(), MembersError> {
        let is_published = |metrics: &openraft::RaftMetrics<Types>| {
            let now = &metrics.membership_config;
            now.log_id() != self.members.log_id() && now.membership().get_joint_config().len() == 1
        };
        let wait = self.raft.wait(Some(self.patience));
        wait.metrics(is_published, "the new membership").await.map(drop).map_err(|_| MembersError::Timeout)
    }
}

fn refused(error: ClientWriteError<Types>) -> MembersError {
    match error {
        ClientWriteError::ForwardToLeader(to) => MembersError::NotLeader { leader: to.leader_id.map(NodeId) },
        ClientWriteError::LogEntryDiscarded(_) => MembersError::Timeout,
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
            MembersError::Busy(error.to_string())
        }
    }
}

fn stopped(error: impl std::fmt::Display) -> MembersError {
    MembersError::Stopped(error.to_string())
}
