//! Implements openraft's network traits over gRPC.

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use farm_core::id::NodeId;
use farm_proto::v1;
use farm_wire::WireError;
use futures::FutureExt;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use crate::codec::{RaftWire, appended_from_wire, candidacy_to_wire, last_of, transfer_from_wire};
use crate::dial::Timeouts;
use crate::gate::Gate;
use crate::heartbeats::Heartbeats;
use crate::link::{CallError, Client, Link};
use crate::machine::Published;
use crate::store::DurableIndex;
use crate::takeover::Overruled;
use crate::timing::Timing;
use crate::types::{Endpoint, RaftSnapshot, Types, Vote};

/// Delay between attempts to reach a peer. It is short so that a returning peer is used at once.
const BACKOFF: Duration = Duration::from_millis(50);
/// Bytes of snapshot data per message.
const CHUNK: usize = 256 << 10;

/// Makes the connections.
pub(crate) struct Network {
    pub(crate) me: u64,
    pub(crate) gate: Gate,
    pub(crate) timing: Timing,
    /// The state, which has the members' current addresses.
    pub(crate) published: Published,
    /// The nodes in whose name this node votes.
    pub(crate) overruled: Overruled,
    /// The replication progress of each peer.
    pub(crate) matched: Matched,
    pub(crate) election_links: ElectionLinks,
    /// The last durable index of the local log.
    pub(crate) durable_index: DurableIndex,
}

/// The index that each peer has acknowledged, with the leader's vote at that time. It cannot decrease within one
/// leadership: a peer that reports less has lost acknowledged entries. openraft must not see that response, because it
/// treats it as an internal error and stops.
#[derive(Clone, Debug, Default)]
pub(crate) struct Matched(Arc<Mutex<BTreeMap<u64, (Vote, u64)>>>);

impl Matched {
    /// Records that `node` has all entries up to `index`.
    fn reached(&self, node: u64, vote: &Vote, index: u64) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = all.entry(node).or_insert((*vote, index));
        *known = if known.0 == *vote { (*vote, known.1.max(index)) } else { (*vote, index) };
    }

    /// Whether `node` has acknowledged the entry at `index`.
    fn has_reached(&self, node: u64, vote: &Vote, index: u64) -> bool {
        // Poisoning is harmless: the map is always consistent.
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(&node).is_some_and(|known| known.0 == *vote && index <= known.1)
    }
}

/// The links of an election in progress. openraft asks for a new client for each pre-vote and vote, and each would otherwise
/// begin its own handshake.
#[derive(Clone, Default)]
pub(crate) struct ElectionLinks(Arc<Mutex<BTreeMap<u64, Link>>>);

impl ElectionLinks {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Link>> {
        // Poisoning is harmless: the map is always consistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerNetwork;

    // Heartbeats and snapshots get connections of their own from this, too (openraft asks once for each).
    async fn new_client(&mut self, target: u64, endpoint: &Endpoint) -> PeerNetwork {
        PeerNetwork {
            me: self.me,
            target,
            link: Link::new(self.gate.clone(), Some(NodeId(target)), endpoint.clone()),
            joined_at: endpoint.clone(),
            timing: self.timing,
            published: self.published.clone(),
            overruled: self.overruled.clone(),
            matched: self.matched.clone(),
            election_links: self.election_links.clone(),
            durable_index: self.durable_index.clone(),
            heartbeats: None,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, endpoint: &Endpoint) -> PeerNetwork {
        let heartbeats = Some(Arc::new(Heartbeats::new(self.timing.election_max).into()));
        PeerNetwork { heartbeats, ..self.new_client(target, endpoint).await }
    }
}

/// One connection of openraft to one peer.
pub(crate) struct PeerNetwork {
    me: u64,
    target: u64,
    link: Link,
    /// The peer's addresses when it joined. Raft's membership knows only these.
    joined_at: Endpoint,
    timing: Timing,
    published: Published,
    overruled: Overruled,
    matched: Matched,
    election_links: ElectionLinks,
    durable_index: DurableIndex,
    /// Only on the connection for heartbeats. Elsewhere an answer reports progress, and must belong to its request.
    heartbeats: Option<Arc<tokio::sync::Mutex<Heartbeats<AppendAnswer>>>>,
}

type AppendAnswer = Result<tonic::Response<v1::AppendResponse>, tonic::Status>;

impl PeerNetwork {
    /// Calls the peer at its current address.
    async fn call<T, F, Fut>(&mut self, timeout: Duration, call: F) -> Result<T, CallError>
    where
        F: FnOnce(Client) -> Fut,
        Fut: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        let now = self.published.state.borrow().state.nodes.get(&NodeId(self.target)).map(Endpoint::of);
        // Fall back to the original addresses, so that a mistyped one does not cost the quorum needed to correct it.
        let endpoint = now.unwrap_or_default().or(&self.joined_at);
        self.link.redirect(&endpoint, Timeouts::prompt(self.call_timing().connect_timeout()));
        self.link.call(timeout, call).await
    }

    fn call_timing(&self) -> Timing {
        self.timing.or_slower(self.published.state.borrow().state.profile)
    }

    fn failed(&self, action: RPCTypes, error: &CallError) -> RPCError<Types> {
        tracing::debug!(target = self.target, ?action, "{error}");
        match error {
            CallError::Timeout { after, .. } => {
                RPCError::Timeout(Timeout { action, id: self.me, target: self.target, timeout: *after })
            }
            CallError::Unreachable { .. }
            | CallError::NoAddress
            | CallError::NoKey
            | CallError::Refused { .. }
            | CallError::Answer { .. } => RPCError::Unreachable(Unreachable::new(error)),
            CallError::Status { .. } => RPCError::Network(NetworkError::new(error)),
        }
    }
}

/// Ends a call just before openraft's deadline, so that the link counts the timeout. `soft_ttl` is too short for a distant peer.
fn timeout_of(option: &RPCOption) -> Duration {
    option.hard_ttl() * 15 / 16
}

fn malformed(error: WireError) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&error))
}

/// Requests that are sent over the network.
impl PeerNetwork {
    async fn call_append(
        &mut self,
        message: v1::AppendRequest,
        option: &RPCOption,
    ) -> Result<v1::AppendResponse, CallError> {
        let append = |mut c: Client| async move { c.append(message).await };
        let Some(heartbeats) = self.heartbeats.clone() else {
            // openraft offers the heartbeat interval, which a slow fsync of the follower exceeds; each miss sends all entries
            // again.
            return self.call(self.call_timing().election_max, append).await;
        };
        let mut heartbeats = heartbeats.lock().await;
        if self.link.is_closed() {
            // An error of the last connection would also end the next one.
            heartbeats.clear();
        }
        let deadline = tokio::time::Instant::now() + timeout_of(option);
        self.call(timeout_of(option), |c| heartbeats.answer(append(c).boxed(), deadline)).await
    }

    async fn send_append(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let vote = request.vote;
        let answer = self.call_append(request.to_wire(), &option).await;
        let answer = answer.map_err(|e| self.failed(RPCTypes::AppendEntries, &e))?;
        self.link.gate().note_contact();
        if self.link.gate().is_muted() {
            // While this node decides whether to continue without its peer, no answer of the peer may count: a change of
            // voters or electors could be committed after this node has checked its own log.
            let error = io::Error::other("this node is deciding whether to continue alone");
            return Err(RPCError::Unreachable(Unreachable::new(&error)));
        }
        let answer = appended_from_wire(answer, &request).map_err(malformed)?;
        let reached = match &answer {
            Ok(matching) => matching.map(|id| id.index),
            Err(AppendError::Conflict { log_id, .. }) => {
                if self.matched.has_reached(self.target, &vote, log_id.index) {
                    self.link.gate().reject_run(NodeId(self.target));
                    let error = io::Error::other("its log lost entries that it had acknowledged");
                    return Err(RPCError::Unreachable(Unreachable::new(&error)));
                }
                None
            }
            Err(AppendError::HigherVote(_)) => None,
        };
        if let Some(index) = reached {
            self.matched.reached(self.target, &vote, index);
        }
        Ok(answer)
    }

    /// Requests the peer's vote or pre-vote.
    async fn send_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
        pre_vote: bool,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let message = candidacy_to_wire(&request);
        let call = |mut c: Client| async move {
            if pre_vote { c.pre_vote(message).await } else { c.vote(message).await }
        };
        if let Some(link) = self.election_links.lock().remove(&self.target) {
            self.link = link;
        }
        let answer = self.call(timeout_of(&option), call).await;
        if pre_vote || answer.is_err() {
            self.election_links.lock().insert(self.target, self.link.clone());
        }
        VoteResponse::from_wire(answer.map_err(|e| self.failed(RPCTypes::Vote, &e))?).map_err(malformed)
    }

    /// Requests the peer's vote, or grants it locally if the peer is overruled.
    async fn obtain_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
        pre_vote: bool,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let (overruled, target) = (self.overruled.clone(), NodeId(self.target));
        let own = ready(Ok(VoteResponse::new(request.vote, None, true)));
        overruled.answer_for(target, own, self.send_vote(request, option, pre_vote)).await
    }

    async fn send_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let chunks = futures::stream::iter(chunks(&vote, snapshot));
        let call = self.call(timeout_of(&option), |mut c| async move { c.snapshot(chunks).await });
        let answer = tokio::select! {
            answer = call => answer,
            closed = cancel => return Err(closed.into()),
        };
        let answer = answer.map_err(|e| self.failed(RPCTypes::InstallSnapshot, &e))?;
        Ok(SnapshotResponse::from_wire(answer).map_err(malformed)?)
    }
}

/// Requests to an overruled peer are answered locally: appends succeed once they are durable here, and votes are
/// granted.
impl RaftNetworkV2<Types> for PeerNetwork {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let (overruled, target, durable_index) =
            (self.overruled.clone(), NodeId(self.target), self.durable_index.clone());
        let last = last_of(&request);
        let own = async {
            // Wait for the local disk. Otherwise two overruled voters of three would commit an entry that is on no
            // disk.
            durable_index.wait_for(last.map_or(0, |id| id.index)).await;
            Ok(Ok(last))
        };
        overruled.answer_for(target, own, self.send_append(request, option)).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.obtain_vote(request, option, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.obtain_vote(request, option, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let (overruled, target) = (self.overruled.clone(), NodeId(self.target));
        let own = ready(Ok(SnapshotResponse::new(vote)));
        overruled.answer_for(target, own, self.send_snapshot(vote, snapshot, cancel, option)).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let message = request.to_wire();
        let answer =
            self.call(timeout_of(&option), |mut c| async move { c.transfer_leader(message).await }).await;
        let answer = answer.map_err(|e| self.failed(RPCTypes::TransferLeader, &e))?;
        transfer_from_wire(answer, &request).map_err(malformed)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

/// Splits a snapshot into a first chunk with the vote and the metadata, followed by the data, if there is any.
fn chunks(vote: &Vote, snapshot: RaftSnapshot) -> impl Iterator<Item = v1::SnapshotChunk> + Send + use<> {
    let head = v1::SnapshotChunk {
        vote: Some(vote.to_wire()),
        meta: Some(snapshot.meta.to_wire()),
        data: prost::bytes::Bytes::new(),
    };
    let data = prost::bytes::Bytes::from(snapshot.snapshot);
    let starts = (0..data.len()).step_by(CHUNK);
    let rest = starts.map(move |at| v1::SnapshotChunk {
        vote: None,
        meta: None,
        data: data.slice(at..data.len().min(at + CHUNK)),
    });
    std::iter::once(head).chain(rest)
}
