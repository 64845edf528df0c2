//! Converts openraft's types to and from `farm/v1/peer.proto`, for the network and for the store.

use std::collections::{BTreeMap, BTreeSet};

use farm_core::command::Command;
use farm_core::id::EntryId;
use farm_core::time::UnixTime;
use farm_proto::v1;
use farm_wire::{Wire, WireError};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use prost::Message;

use crate::types::{
    Endpoint, Entry, LeaderId, LogId, Members, Payload, Proposal, SnapshotMeta, StoredMembers, Types, Vote,
    entry_id, log_id,
};

/// Like [`Wire`], for the types of openraft. The orphan rule forbids implementing `Wire` for them here.
pub(crate) trait RaftWire: Sized {
    /// The generated message.
    type Proto;

    /// The message for this value. The same value gives the same bytes.
    fn to_wire(&self) -> Self::Proto;

    /// Parses a message.
    ///
    /// # Errors
    /// The first field that is missing, unknown or out of range.
    fn from_wire(proto: Self::Proto) -> Result<Self, WireError>;
}

impl RaftWire for LogId {
    type Proto = v1::EntryId;

    fn to_wire(&self) -> v1::EntryId {
        entry_id(self).to_wire()
    }

    fn from_wire(p: v1::EntryId) -> Result<Self, WireError> {
        EntryId::from_wire(p).map(log_id)
    }
}

impl RaftWire for Vote {
    type Proto = v1::Vote;

    fn to_wire(&self) -> v1::Vote {
        v1::Vote { term: self.leader_id.term, node: self.leader_id.node_id, committed: self.committed }
    }

    fn from_wire(p: v1::Vote) -> Result<Self, WireError> {
        Ok(Self { leader_id: LeaderId { term: p.term, node_id: p.node }, committed: p.committed })
    }
}

impl RaftWire for Members {
    type Proto = v1::Membership;

    fn to_wire(&self) -> v1::Membership {
        let set = |ids: &BTreeSet<u64>| v1::NodeSet { ids: ids.iter().copied().collect() };
        let member =
            |(id, endpoint): (&u64, &Endpoint)| v1::Members { id: *id, endpoint: endpoint.to_string() };
        v1::Membership {
            configs: self.get_joint_config().iter().map(set).collect(),
            nodes: self.nodes().map(member).collect(),
        }
    }

    fn from_wire(p: v1::Membership) -> Result<Self, WireError> {
        if p.configs.is_empty() && p.nodes.is_empty() {
            return Ok(Self::default());
        }
        let configs: Vec<BTreeSet<u64>> =
            p.configs.into_iter().map(|set| set.ids.into_iter().collect()).collect();
        let nodes = p.nodes.into_iter().map(parse_member).collect::<Result<BTreeMap<_, _>, _>>()?;
        let shown = format!("{configs:?} of {:?}", nodes.keys());
        Self::new(configs, nodes)
            .map_err(|_| WireError::invalid("Membership.configs", shown, "non-empty sets of known nodes"))
    }
}

fn parse_member(p: v1::Members) -> Result<(u64, Endpoint), WireError> {
    let endpoint = p
        .endpoint
        .parse()
        .map_err(|_| WireError::invalid("Members.endpoint", &p.endpoint, "ip:port, comma separated"))?;
    Ok((p.id, endpoint))
}

impl RaftWire for Entry {
    type Proto = v1::LogEntry;

    fn to_wire(&self) -> v1::LogEntry {
        let mut at_unix_ms = 0;
        let payload = match &self.payload {
            Payload::Blank => v1::log_entry::Payload::Blank(true),
            Payload::Normal(Proposal(command, at)) => {
                at_unix_ms = at.0;
                v1::log_entry::Payload::Command(command.to_wire())
            }
            Payload::Membership(members) => v1::log_entry::Payload::Membership(members.to_wire()),
        };
        v1::LogEntry { id: Some(self.log_id.to_wire()), payload: Some(payload), at_unix_ms }
    }

    fn from_wire(p: v1::LogEntry) -> Result<Self, WireError> {
        let log_id = required("LogEntry.id", p.id)?;
        let payload = match p.payload.ok_or(WireError::Missing { field: "LogEntry.payload" })? {
            v1::log_entry::Payload::Blank(_) => Payload::Blank,
            v1::log_entry::Payload::Command(command) => {
                Payload::Normal(Proposal(Command::from_wire(command)?, UnixTime(p.at_unix_ms)))
            }
            v1::log_entry::Payload::Membership(members) => Payload::Membership(Members::from_wire(members)?),
        };
        Ok(Self { log_id, payload })
    }
}

impl RaftWire for SnapshotMeta {
    type Proto = v1::SnapshotMeta;

    fn to_wire(&self) -> v1::SnapshotMeta {
        v1::SnapshotMeta {
            last: maybe_to_wire(&self.last_log_id),
            membership_at: maybe_to_wire(self.last_membership.log_id()),
            membership: Some(self.last_membership.membership().to_wire()),
        }
    }

    fn from_wire(p: v1::SnapshotMeta) -> Result<Self, WireError> {
        let members = required("SnapshotMeta.membership", p.membership)?;
        Ok(Self {
            last_log_id: maybe(p.last)?,
            last_membership: StoredMembers::new(maybe(p.membership_at)?, members),
        })
    }
}

impl RaftWire for AppendEntriesRequest<Types> {
    type Proto = v1::AppendRequest;

    fn to_wire(&self) -> v1::AppendRequest {
        v1::AppendRequest {
            vote: Some(self.vote.to_wire()),
            prev: maybe_to_wire(&self.prev_log_id),
            entries: self.entries.iter().map(RaftWire::to_wire).collect(),
            commit: maybe_to_wire(&self.leader_commit),
        }
    }

    fn from_wire(p: v1::AppendRequest) -> Result<Self, WireError> {
        Ok(Self {
            vote: required("AppendRequest.vote", p.vote)?,
            prev_log_id: maybe(p.prev)?,
            entries: p.entries.into_iter().map(Entry::from_wire).collect::<Result<_, _>>()?,
            leader_commit: maybe(p.commit)?,
        })
    }
}

/// Encodes the response to an append. A node accepts all entries or none, and the leader has their ids in its request.
pub(crate) fn appended_to_wire(answer: &AppendResult<Types>) -> v1::AppendResponse {
    use v1::append_response::Result as Proto;
    let result = match answer {
        Ok(_) => Proto::Success(true),
        Err(AppendError::Conflict { .. }) => Proto::Conflict(true),
        Err(AppendError::HigherVote(vote)) => Proto::HigherVote(vote.to_wire()),
    };
    v1::AppendResponse { result: Some(result) }
}

/// Parses the answer to `asked`.
pub(crate) fn appended_from_wire(
    p: v1::AppendResponse,
    asked: &AppendEntriesRequest<Types>,
) -> Result<AppendResult<Types>, WireError> {
    use v1::append_response::Result as Proto;
    Ok(match p.result.ok_or(WireError::Missing { field: "AppendResponse.result" })? {
        Proto::Success(_) => Ok(last_of(asked)),
        Proto::Partial(p) => Ok(maybe(p.matched)?),
        Proto::Conflict(_) => {
            let log_id = asked.prev_log_id.ok_or(WireError::Missing { field: "AppendRequest.prev" })?;
            Err(AppendError::Conflict { log_id, hint: None })
        }
        Proto::HigherVote(vote) => Err(AppendError::HigherVote(Vote::from_wire(vote)?)),
    })
}

/// The last entry that a node has after it accepts `request`.
pub(crate) fn last_of(request: &AppendEntriesRequest<Types>) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

/// Encodes a request for a vote or a pre-vote.
pub(crate) fn candidacy_to_wire(request: &VoteRequest<Types>) -> v1::VoteRequest {
    v1::VoteRequest {
        vote: Some(request.vote.to_wire()),
        last: maybe_to_wire(&request.last_log_id),
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// Parses such a request on a node whose vote is `own`. The message does not name the leader that has authorized a transfer,
/// but its target campaigns in the next term. So a delayed transfer does not override the lease of a later leader.
pub(crate) fn candidacy_from_wire(p: v1::VoteRequest, own: Vote) -> Result<VoteRequest<Types>, WireError> {
    let vote: Vote = required("VoteRequest.vote", p.vote)?;
    let authorized = p.leadership_transfer && vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
    Ok(VoteRequest { vote, last_log_id: maybe(p.last)?, leadership_transfer_from: authorized.then_some(own) })
}

impl RaftWire for VoteResponse<Types> {
    type Proto = v1::VoteResponse;

    fn to_wire(&self) -> v1::VoteResponse {
        v1::VoteResponse {
            vote: Some(self.vote.to_wire()),
            granted: self.vote_granted,
            last: maybe_to_wire(&self.last_log_id),
        }
    }

    fn from_wire(p: v1::VoteResponse) -> Result<Self, WireError> {
        let vote: Vote = required("VoteResponse.vote", p.vote)?;
        Ok(Self { vote, vote_granted: p.granted, last_log_id: maybe(p.last)? })
    }
}

impl RaftWire for SnapshotResponse<Types> {
    type Proto = v1::SnapshotResponse;

    fn to_wire(&self) -> v1::SnapshotResponse {
        v1::SnapshotResponse { vote: Some(self.vote.to_wire()) }
    }

    fn from_wire(p: v1::SnapshotResponse) -> Result<Self, WireError> {
        Ok(Self { vote: required("SnapshotResponse.vote", p.vote)? })
    }
}

impl RaftWire for TransferLeaderRequest<Types> {
    type Proto = v1::TransferRequest;

    fn to_wire(&self) -> v1::TransferRequest {
        v1::TransferRequest {
            from: Some(self.from_leader().to_wire()),
            to: *self.to_node_id(),
            last: self.last_log_id().map(RaftWire::to_wire),
        }
    }

    fn from_wire(p: v1::TransferRequest) -> Result<Self, WireError> {
        Ok(Self::new(required("TransferRequest.from", p.from)?, p.to, maybe(p.last)?))
    }
}

/// Encodes the response to a leadership transfer. The expected values are omitted, because the leader has them in its
/// request.
pub(crate) fn transfer_to_wire(answer: &TransferLeaderResponse<Types>) -> v1::TransferResponse {
    use v1::transfer_response::Refused;
    let refused = match answer {
        Ok(()) => None,
        Err(TransferLeaderError::VoteChanged { actual, .. }) => Some(Refused::Vote(actual.to_wire())),
        Err(TransferLeaderError::LogNotFlushed { actual: Some(at), .. }) => {
            Some(Refused::Flushed(at.to_wire()))
        }
        Err(TransferLeaderError::LogNotFlushed { actual: None, .. }) => Some(Refused::Empty(true)),
    };
    v1::TransferResponse { refused }
}

/// Parses the answer to `asked`.
pub(crate) fn transfer_from_wire(
    p: v1::TransferResponse,
    asked: &TransferLeaderRequest<Types>,
) -> Result<TransferLeaderResponse<Types>, WireError> {
    use v1::transfer_response::Refused;
    let behind =
        |actual| TransferLeaderError::LogNotFlushed { expected: asked.last_log_id().copied(), actual };
    Ok(match p.refused {
        None => Ok(()),
        Some(Refused::Vote(vote)) => Err(TransferLeaderError::VoteChanged {
            expected: *asked.from_leader(),
            actual: Vote::from_wire(vote)?,
        }),
        Some(Refused::Flushed(at)) => Err(behind(Some(LogId::from_wire(at)?))),
        Some(Refused::Empty(_)) => Err(behind(None)),
    })
}

/// The bytes of `value` for the store.
pub(crate) fn bytes<T>(value: &T) -> Vec<u8>
where
    T: RaftWire,
    T::Proto: Message,
{
    value.to_wire().encode_to_vec()
}

/// Parses what [`bytes`] made.
///
/// # Errors
/// Bytes that are not protobuf, and everything that [`RaftWire::from_wire`] refuses.
pub(crate) fn parse<T>(bytes: &[u8]) -> Result<T, WireError>
where
    T: RaftWire,
    T::Proto: Message + Default,
{
    T::from_wire(T::Proto::decode(bytes)?)
}

/// Parses a message that must be there.
pub(crate) fn required<T: RaftWire>(field: &'static str, proto: Option<T::Proto>) -> Result<T, WireError> {
    T::from_wire(proto.ok_or(WireError::Missing { field })?)
}

fn maybe<T: RaftWire>(p: Option<T::Proto>) -> Result<Option<T>, WireError> {
    p.map(T::from_wire).transpose()
}

fn maybe_to_wire<T: RaftWire>(value: &Option<T>) -> Option<T::Proto> {
    value.as_ref().map(RaftWire::to_wire)
}
