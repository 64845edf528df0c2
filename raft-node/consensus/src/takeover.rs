//! Takeover: continuing without unreachable peers (docs/protocol.md).
//!
//! The survivor does not rewrite its log. It persists the new generation and the peers that it *overrules*. From then
//! on it answers Raft's requests in their place: it grants their votes, and acknowledges entries that are durable
//! locally. No committed entry is lost, because with two voters every quorum included the survivor. Messages from
//! overruled peers are refused, because they carry a lower generation. Ids are never reused, so an id stays overruled
//! forever.
//!
//! ```text
//! record ─ durable ─▶ act: generation raised, votes cast ─▶ leader ─▶ TakeOver applied ─▶ voters {self}
//!   └─ withdraw: only before act                                (after a crash it resumes from the record)
//! ```

use std::collections::BTreeSet;
use std::io;

use farm_core::command::{Body, Command, Trait};
use farm_core::id::{Generation, NodeId};
use farm_core::state::Snapshot;
use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_store::{Done, LogStore};
use farm_wire::{Wire, required};
use openraft::errors::RaftError;
use openraft::raft::VoteRequest;
use prost::Message;
use prost::bytes::Bytes;
use tokio::sync::watch;

use crate::store::{Log, durable};
use crate::types::{Payload, Proposal, Types, Vote};
use crate::{Handle, ProposeError};

/// Key of the record that holds this node's takeover (`farm.v1.StoreTakeOver`).
const TAKE_OVER: &str = "take over";

/// A decision to continue without `overruled`, in `generation`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TakeOver {
    /// The generation that begins; it names this node.
    pub generation: Generation,
    /// The nodes in whose name this node votes.
    pub overruled: BTreeSet<NodeId>,
}

impl TakeOver {
    /// Reads the decision from `disk`, if there is one.
    ///
    /// # Errors
    /// A record that cannot be read.
    pub fn recorded(disk: &dyn LogStore) -> io::Result<Option<Self>> {
        let invalid = |e: &dyn std::fmt::Display| io::Error::new(io::ErrorKind::InvalidData, e.to_string());
        let Some(record) = disk.meta(TAKE_OVER).filter(|record| !record.is_empty()) else { return Ok(None) };
        let record = v1::StoreTakeOver::decode(record).map_err(|e| invalid(&e))?;
        let generation = required("StoreTakeOver.generation", record.generation).map_err(|e| invalid(&e))?;
        Ok(Some(Self { generation, overruled: record.overruled.into_iter().map(NodeId).collect() }))
    }

    /// Name and content of its record.
    pub(crate) fn record(&self) -> (String, Bytes) {
        let record = v1::StoreTakeOver {
            generation: Some(self.generation.to_wire()),
            overruled: self.overruled.iter().map(|id| id.0).collect(),
        };
        (TAKE_OVER.to_owned(), record.encode_to_vec().into())
    }

    /// Persists the decision, and calls `done` when it is durable.
    fn put(&self, disk: &dyn LogStore, done: Done) {
        let (name, record) = self.record();
        disk.put_meta(&name, record, done);
    }
}

/// The nodes in whose name this node votes. Clones share the set.
#[derive(Clone, Debug)]
pub(crate) struct Overruled(watch::Sender<BTreeSet<NodeId>>);

impl Overruled {
    pub(crate) fn new(all: BTreeSet<NodeId>) -> Self {
        Self(watch::Sender::new(all))
    }

    fn add(&self, more: &BTreeSet<NodeId>) {
        self.0.send_modify(|all| all.extend(more));
    }

    /// Awaits the response of `node` (`asked`). As soon as `node` is overruled, abandons it and returns `own`.
    pub(crate) async fn answer_for<T>(
        &self,
        node: NodeId,
        own: impl Future<Output = T>,
        asked: impl Future<Output = T>,
    ) -> T {
        let mut all = self.0.subscribe();
        // The sender lives as long as `self`.
        let overruled = async { drop(all.wait_for(|all| all.contains(&node)).await) };
        tokio::select! {
            biased;
            () = overruled => own.await,
            answer = asked => answer,
        }
    }
}

/// Why this node must not continue without its peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", self.to_fact())]
pub enum Ineligible {
    /// The voters differ from the pair, or are being changed.
    Voters,
    /// The electors differ from the voters, or are being changed.
    Electors,
    /// The log cannot be read.
    Log,
}

impl Ineligible {
    /// The message, with its code and values.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        match self {
            Self::Voters => {
                fact!("takeover_other_voters", "the voters are not exactly this node and its peer")
            }
            Self::Electors => {
                fact!("takeover_other_electors", "the electors are not exactly this node and its peer")
            }
            Self::Log => fact!("takeover_log_unreadable", "the log cannot be read"),
        }
    }
}

impl Handle {
    /// Checks that exactly this node and `peer` are voters and electors, including uncommitted entries of the local
    /// log. Call it after [`crate::Gate::mute`], so that it sees every entry that the peer may count as replicated
    /// here.
    ///
    /// # Errors
    /// [`Ineligible`].
    pub async fn eligible(&self, peer: NodeId) -> Result<(), Ineligible> {
        let pair = BTreeSet::from([self.me().0, peer.0]);
        let last = self.raft().with_raft_state(|state| {
            let effective = state.membership_state.effective();
            let configs = effective.membership().get_joint_config().clone();
            (configs, state.log_ids.last().map(|id| id.index))
        });
        let (configs, last) = last.await.map_err(|_| Ineligible::Log)?;
        if configs != [pair] {
            return Err(Ineligible::Voters);
        }
        let snapshot = self.state().borrow().clone();
        let electors = &snapshot.state.electors;
        let settled = electors.change.is_none() && electors.current == BTreeSet::from([self.me(), peer]);
        let ahead = self.unapplied(&snapshot, last.unwrap_or(0)).map_err(|_| Ineligible::Log)?;
        let changed = ahead.iter().any(|command| command.has(Trait::Electors));
        if settled && !changed { Ok(()) } else { Err(Ineligible::Electors) }
    }

    fn unapplied(&self, snapshot: &Snapshot, last: u64) -> io::Result<Vec<Command>> {
        let entries = Log::read_from(&*self.inner.disk()?, snapshot.last_applied.index + 1..last + 1)?;
        Ok(entries.into_iter().filter_map(|entry| command(entry.payload)).collect())
    }

    /// Persists the decision without acting on it.
    ///
    /// # Errors
    /// If the store cannot be written.
    pub async fn record(&self, decision: &TakeOver) -> io::Result<()> {
        let disk = self.inner.disk()?;
        durable(|done| decision.put(&*disk, done)).await
    }

    /// Withdraws a recorded decision that has not been acted on.
    ///
    /// # Errors
    /// If the store cannot be written.
    pub async fn withdraw(&self) -> io::Result<()> {
        let (disk, before) = (self.inner.disk()?, self.inner.decided.borrow().clone());
        let restore = |done: Done| match before {
            Some(before) => before.put(&*disk, done),
            None => disk.put_meta(TAKE_OVER, Bytes::new(), done),
        };
        durable(restore).await
    }

    /// Carries out a durable decision: adopts its generation, votes in the name of the overruled nodes, and starts an
    /// election.
    ///
    /// # Errors
    /// If Raft has stopped.
    pub async fn act(&self, decision: TakeOver) -> Result<(), ProposeError> {
        let rival = decision.overruled.first().copied();
        self.gate().raise(decision.generation);
        self.inner.overruled.add(&decision.overruled);
        self.inner.decided.send_replace(Some(decision));
        let stopped = |e: &dyn std::fmt::Display| ProposeError::Stopped(e.to_string());
        if let Some(rival) = rival {
            self.step_down(rival).await.map_err(|e| stopped(&e))?;
        }
        // Skip the pre-vote, because the peers cannot be asked.
        self.raft().trigger().elect(false).await.map_err(|e| stopped(&e))
    }

    /// Makes a leader step down by handing it a vote request from `rival` for the next term; `rival` is not contacted.
    /// A leader that has lost its quorum neither sends nor writes until its next probe, which may be hundreds of
    /// milliseconds away. After a takeover it casts the votes of `rival`, so as a follower it wins the following term
    /// at once.
    async fn step_down(&self, rival: NodeId) -> Result<(), RaftError<Types>> {
        let seen =
            self.raft().with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied())).await;
        let (vote, last) = seen.map_err(RaftError::Fatal)?;
        if !vote.is_committed() || vote.leader_id().node_id != self.me().0 {
            return Ok(());
        }
        let next = Vote::new(vote.leader_id().term + 1, rival.0);
        let request = VoteRequest { vote: next, last_log_id: last, leadership_transfer_from: Some(vote) };
        self.raft().vote(request).await.map(drop)
    }

    /// Subscribes to the decisions that this node acts on.
    #[must_use]
    pub fn decisions(&self) -> watch::Receiver<Option<TakeOver>> {
        self.inner.decided.subscribe()
    }

    /// The command that puts this node's takeover into the state; `None` if there is none or it is already applied.
    #[must_use]
    pub fn pending_takeover(&self) -> Option<Command> {
        let decided = self.inner.decided.borrow().clone()?;
        let applied = self.state().borrow().state.generation >= decided.generation;
        let TakeOver { generation, overruled } = decided;
        let body = Body::TakeOver { generation, overruled: overruled.into_iter().collect() };
        (!applied).then(|| Command::any(body))
    }
}

fn command(payload: Payload) -> Option<Command> {
    match payload {
        Payload::Normal(Proposal(command, _)) => Some(command),
        Payload::Blank | Payload::Membership(_) => None,
    }
}
