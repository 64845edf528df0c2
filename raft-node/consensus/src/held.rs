//! Reads and changes a store while no daemon runs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use farm_core::id::{ClusterId, Decided, EntryId, Generation, NodeId};
use farm_core::state::ClusterState;
use farm_store::{LogStore, Rewrite, Store};
use farm_wire::decode;
use prost::bytes::Bytes;

use crate::codec::{self, bytes};
use crate::start::{owner, recorded_generation};
use crate::store::{Log, committed};
use crate::takeover::TakeOver;
use crate::types::{Endpoint, Entry, LogId, Members, Payload, Proposal, SnapshotMeta, entry_id, log_id};

/// The latest state in a store, including uncommitted entries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredState {
    /// The node that owns the store.
    pub me: NodeId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// The state, with the whole log applied.
    pub state: ClusterState,
    /// Last entry.
    pub last: EntryId,
    /// Index of the last entry that this node knows to be committed.
    pub agreed: u64,
    /// The voters.
    pub voters: BTreeSet<NodeId>,
    /// The highest generation that this node knows.
    pub generation: Generation,
    /// The nodes in whose name this node already votes.
    pub overruled: BTreeSet<NodeId>,
}

impl StoredState {
    /// Reads all of `disk`; `None` if it belongs to no member yet.
    ///
    /// # Errors
    /// If the store is unreadable, or was written by a newer version.
    pub fn read(disk: &dyn LogStore) -> io::Result<Option<Self>> {
        let Some((me, cluster)) = owner(disk) else { return Ok(None) };
        let decided = TakeOver::recorded(disk)?.unwrap_or_default();
        let (mut state, mut last, mut members) = match disk.snapshot()? {
            Some(stored) => {
                let meta: SnapshotMeta = codec::parse(&stored.meta).map_err(invalid)?;
                let members = meta.last_membership.membership().clone();
                (decode(&stored.data).map_err(invalid)?, meta.last_log_id, members)
            }
            None => (ClusterState::default(), None, Members::default()),
        };
        // The first entry of a log, which names the first voters, has index 0.
        let next = last.as_ref().map_or(0, |last| last.index + 1);
        for entry in Log::read_from(disk, next..u64::MAX)? {
            match entry.payload {
                Payload::Blank => {}
                Payload::Normal(Proposal(command, _)) => {
                    state.apply(&command, entry_id(&entry.log_id)).map_err(invalid)?;
                }
                Payload::Membership(new) => members = new,
            }
            last = Some(entry.log_id);
        }
        let seen = recorded_generation(disk)?.unwrap_or_default();
        let generation = state.generation.max(decided.generation).max(seen);
        Ok(Some(Self {
            me,
            cluster,
            state,
            last: last.as_ref().map(entry_id).unwrap_or_default(),
            agreed: index(committed(disk)?),
            voters: members.voter_ids().map(NodeId).collect(),
            generation,
            overruled: decided.overruled,
        }))
    }

    /// The takeover with which an operator makes this node continue alone. `nonce` distinguishes generations with the
    /// same number.
    #[must_use]
    pub fn alone(&self, nonce: u64) -> TakeOver {
        let generation = self.generation.next(Decided::People, self.me, nonce);
        let others = self.voters.iter().chain(&self.overruled).copied().chain(self.state.electors.all());
        TakeOver { generation, overruled: others.filter(|id| *id != self.me).collect() }
    }

    /// Whether this node votes.
    #[must_use]
    pub fn votes(&self) -> bool {
        self.voters.contains(&self.me)
    }

    /// Writes `decision` atomically to `store`, from which `self` was read. On a learner it also appends an entry that
    /// makes this node the only voter, because Raft never lets a learner campaign.
    ///
    /// # Errors
    /// If the store cannot be written. Nothing has changed then.
    pub fn decide(&self, store: &Store, decision: &TakeOver) -> io::Result<()> {
        let own = (!self.votes()).then(|| self.sole_voter_entry()).transpose()?;
        let vote = store.vote().ok_or_else(|| io::Error::other("it has never had contact with a leader"))?;
        let rewrite =
            Rewrite { vote, entries: own.into_iter().collect(), meta: BTreeMap::from([decision.record()]) };
        store.rewrite(rewrite).map(drop)
    }

    /// Builds the next log entry, which makes this node the only voter.
    fn sole_voter_entry(&self) -> io::Result<(u64, Bytes)> {
        let endpoint = self.state.nodes.get(&self.me).map(Endpoint::of).unwrap_or_default();
        let members =
            Members::new(vec![BTreeSet::from([self.me.0])], BTreeMap::from([(self.me.0, endpoint)]));
        let payload = Payload::Membership(members.map_err(io::Error::other)?);
        let index = self.last.index + 1;
        let entry = Entry { log_id: log_id(EntryId { index, ..self.last }), payload };
        Ok((index, bytes(&entry).into()))
    }
}

fn index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index)
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
