//! The peer API of this node: Raft's own calls are answered here, the others by the daemon.

use std::net::IpAddr;
use std::sync::Arc;

use farm_auth::tls::Session;
use farm_core::{Problem, fact};
use farm_proto::v1;
use farm_wire::{Wire, WireError};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use tokio::runtime;
use tokio::task::JoinSet;
use tonic::{Request, Response, Status, Streaming};

use crate::RaftOf;
use crate::codec::{RaftWire, appended_to_wire, candidacy_from_wire, required, transfer_to_wire};
use crate::gate::{Caller, Gate};
use crate::listener::Origin;
use crate::types::{RaftSnapshot, SnapshotMeta, Types, Vote};

/// Largest snapshot that is taken. A state of 32 nodes and 100 modules, every bucket in a state of its own, has 24 MiB.
const SNAPSHOT_MAX: usize = 64 << 20;

/// The calls of the peer API that Raft does not answer. The caller was admitted by the gate.
#[tonic::async_trait]
pub trait PeerHandler: Send + Sync + 'static {
    /// Appends a command, if this node leads.
    async fn propose(&self, from: Caller, request: v1::ProposeRequest)
    -> Result<v1::ProposeResponse, Status>;

    /// A node with any key asks to become a member. Nothing about it has been checked.
    async fn admit(&self, from: Session, request: v1::AdmitRequest) -> Result<v1::AdmitResponse, Status>;

    /// The machine at `ip` asks whether it is a copy of a running member. Nothing about it has been checked.
    async fn find_original(
        &self,
        from: Session,
        ip: IpAddr,
        request: v1::FindOriginalRequest,
    ) -> Result<v1::FindOriginalResponse, Status>;

    /// A node with the shared secret asks to become a member. The caller may have no id yet.
    async fn join(&self, from: Caller, request: v1::JoinRequest) -> Result<v1::JoinResponse, Status>;

    /// Reports how long the last lease granted to a node may still be valid.
    async fn expiry(&self, from: Caller, request: v1::ExpiryRequest) -> Result<v1::ExpiryResponse, Status>;

    /// A node reports the sockets of its open changes.
    async fn drain(&self, from: Caller, request: v1::DrainReport) -> Result<v1::DrainAck, Status>;

    /// The leader fetches what this node could not send to it.
    async fn fetch(&self, from: Caller, request: v1::FetchRequest) -> Result<v1::FetchResponse, Status>;

    /// The part of this node's status that is not replicated.
    async fn look(&self, from: Caller) -> Result<v1::LookResponse, Status>;

    /// Starts or stops this node's part of a module.
    async fn control(&self, from: Caller, request: v1::ControlRequest)
    -> Result<v1::ControlResponse, Status>;

    /// The last lines of a module's application log on this node, or what follows.
    async fn log(&self, from: Caller, request: v1::LogRequest) -> Result<v1::ModuleLogLines, Problem>;

    /// The last events of this node.
    async fn tail(&self, from: Caller, request: v1::TailRequest) -> Result<v1::TailResponse, Status>;
    /// Starts a drill. Called on the leader.
    async fn drill(&self, from: Caller, request: v1::DrillRequest) -> Result<v1::PeerDrillResponse, Status>;
    /// Freezes the daemon for a limited time.
    async fn pause(&self, from: Caller, request: v1::PauseRequest) -> Result<v1::PauseResponse, Status>;

    /// One piece of this node's support snapshot.
    async fn piece(&self, from: Caller, request: v1::PieceRequest) -> Result<v1::PieceResponse, Status>;

    /// Sends echo requests from the tie-break address.
    async fn echoes(&self, from: Caller, request: v1::EchoesRequest) -> Result<v1::EchoesResponse, Status>;

    /// Counts the open connections of each module on this node.
    async fn connections(
        &self,
        from: Caller,
        request: v1::ConnectionsRequest,
    ) -> Result<v1::ConnectionsResponse, Status>;
    /// Applies the changes of the caller's list of connections to this node's copy.
    async fn share_connections(
        &self,
        from: Caller,
        update: v1::ConnectionsUpdate,
    ) -> Result<v1::ConnectionsUpdateResponse, Status>;
    /// The traffic that this server has recorded.
    async fn history(
        &self,
        from: Caller,
        request: v1::PeerHistoryRequest,
    ) -> Result<v1::PeerHistoryResponse, Status>;
    /// Tries to connect to a service on the caller.
    async fn try_service(
        &self,
        from: Caller,
        request: v1::TryServiceRequest,
    ) -> Result<v1::TryServiceResponse, Status>;
    /// Tries the health checks and the ports of a draft on this node.
    async fn probe_draft(
        &self,
        from: Caller,
        request: v1::ProbeDraftRequest,
    ) -> Result<v1::ProbedServer, Status>;
    /// Checks whether this server could hold a copy of a mirror.
    async fn preflight(
        &self,
        from: Caller,
        request: v1::PreflightRequest,
    ) -> Result<v1::PreflightResponse, Status>;
    /// Reports or opens the firewall of this node.
    async fn firewall(
        &self,
        from: Caller,
        request: v1::PeerFirewallRequest,
    ) -> Result<v1::PeerFirewallResponse, Status>;
    /// Runs the doctor's checks on this node.
    async fn examine(&self, from: Caller) -> Result<v1::ExamineResponse, Status>;
}

/// The gRPC service for peers.
pub(crate) struct PeerService {
    pub(crate) raft: RaftOf,
    pub(crate) gate: Gate,
    pub(crate) handler: Arc<dyn PeerHandler>,
    /// Runs the calls that no failover waits for.
    pub(crate) normal_priority: runtime::Handle,
}

impl PeerService {
    async fn candidacy(&self, request: v1::VoteRequest) -> Result<VoteRequest<Types>, Status> {
        let own = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
        candidacy_from_wire(request, own).map_err(malformed)
    }

    /// Builds a response that the peer relies on, such as a vote or an acknowledgement. Fails while the gate is muted.
    fn answer_unless_muted<T>(&self, message: T) -> Result<Response<T>, Status> {
        if self.gate.is_muted() {
            return Err(Status::unavailable("this node is deciding whether to continue alone"));
        }
        self.answer(message)
    }

    /// Answers a call that no failover waits for. Calls arrive on Raft's threads, and so would their blocking work: with
    /// real-time priority, it would starve Raft and the kernel's workers.
    async fn answer_with_normal_priority<T, F>(
        &self,
        call: impl FnOnce(Arc<dyn PeerHandler>) -> F,
    ) -> Result<Response<T>, Status>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Status>> + Send + 'static,
    {
        // Dropping the set ends the task if the caller cancels.
        let mut task = JoinSet::new();
        task.spawn_on(call(self.handler.clone()), &self.normal_priority);
        let answer = task.join_next().await.expect("the set has a task");
        self.answer(answer.map_err(stopped)??)
    }

    /// Builds a response with this node's identity and generation.
    fn answer<T>(&self, message: T) -> Result<Response<T>, Status> {
        let mut response = Response::new(message);
        self.gate.stamp(response.metadata_mut());
        Ok(response)
    }
}

/// The caller, which the gate attaches to every request.
fn caller<T>(request: &Request<T>) -> Result<Caller, Status> {
    request.extensions().get::<Caller>().cloned().ok_or_else(|| Status::internal("served without the gate"))
}

fn session<T>(request: &Request<T>) -> Result<Session, Status> {
    Origin::of(request)?.session.ok_or_else(|| Status::internal("served without TLS"))
}

/// The caller, who must be a member of this cluster.
fn member<T>(request: &Request<T>) -> Result<Caller, Status> {
    let caller = caller(request)?;
    if caller.member {
        Ok(caller)
    } else {
        Err(Status::permission_denied("only a member may call this: join first"))
    }
}

/// The caller, who must be a server: a witness neither controls applications nor reads their files.
fn server<T>(request: &Request<T>) -> Result<Caller, Status> {
    let caller = member(request)?;
    if caller.witness { Err(Status::permission_denied(servers_only().fact)) } else { Ok(caller) }
}

/// The error for what a witness may not do.
#[must_use]
pub fn servers_only() -> Problem {
    Problem::new(
        "witness",
        fact!("servers_only", "a witness may not do this: run the command on a server"),
        "farmctl node list",
    )
}

fn malformed(error: WireError) -> Status {
    Status::invalid_argument(error.to_string())
}

/// Raft or the daemon has stopped: to the peer that is the same as a dead node.
fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

#[tonic::async_trait]
impl v1::peer_server::Peer for PeerService {
    async fn append(
        &self,
        request: Request<v1::AppendRequest>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        member(&request)?;
        self.gate.note_contact();
        let request = AppendEntriesRequest::from_wire(request.into_inner()).map_err(malformed)?;
        // Entries that were committed before they arrived are late. Those that this node already had are not.
        let entries = &request.entries;
        if let (Some(first), Some(last), Some(commit)) =
            (entries.first(), entries.last(), &request.leader_commit)
            && first.log_id.index <= commit.index
        {
            self.gate.catch_up_to(last.log_id.index.min(commit.index));
        }
        self.answer_unless_muted(appended_to_wire(&self.raft.append_entries(request).await.map_err(stopped)?))
    }

    async fn vote(&self, request: Request<v1::VoteRequest>) -> Result<Response<v1::VoteResponse>, Status> {
        member(&request)?;
        let request = self.candidacy(request.into_inner()).await?;
        self.answer_unless_muted(self.raft.vote(request).await.map_err(stopped)?.to_wire())
    }

    async fn pre_vote(
        &self,
        request: Request<v1::VoteRequest>,
    ) -> Result<Response<v1::VoteResponse>, Status> {
        member(&request)?;
        let request = self.candidacy(request.into_inner()).await?;
        self.answer_unless_muted(self.raft.pre_vote(request).await.map_err(stopped)?.to_wire())
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<v1::SnapshotChunk>>,
    ) -> Result<Response<v1::SnapshotResponse>, Status> {
        member(&request)?;
        let (vote, snapshot) = receive(request.into_inner()).await?;
        self.answer_unless_muted(
            self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?.to_wire(),
        )
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferRequest>,
    ) -> Result<Response<v1::TransferResponse>, Status> {
        member(&request)?;
        let request = TransferLeaderRequest::from_wire(request.into_inner()).map_err(malformed)?;
        self.answer_unless_muted(transfer_to_wire(
            &self.raft.handle_transfer_leader(request).await.map_err(stopped)?,
        ))
    }

    async fn propose(
        &self,
        request: Request<v1::ProposeRequest>,
    ) -> Result<Response<v1::ProposeResponse>, Status> {
        let from = member(&request)?;
        self.answer(self.handler.propose(from, request.into_inner()).await?)
    }

    async fn join(&self, request: Request<v1::JoinRequest>) -> Result<Response<v1::JoinResponse>, Status> {
        let from = caller(&request)?;
        self.answer(self.handler.join(from, request.into_inner()).await?)
    }

    async fn expiry(
        &self,
        request: Request<v1::ExpiryRequest>,
    ) -> Result<Response<v1::ExpiryResponse>, Status> {
        let from = member(&request)?;
        self.answer(self.handler.expiry(from, request.into_inner()).await?)
    }

    async fn drain(&self, request: Request<v1::DrainReport>) -> Result<Response<v1::DrainAck>, Status> {
        let from = member(&request)?;
        self.answer(self.handler.drain(from, request.into_inner()).await?)
    }

    async fn fetch(&self, request: Request<v1::FetchRequest>) -> Result<Response<v1::FetchResponse>, Status> {
        let from = member(&request)?;
        self.answer(self.handler.fetch(from, request.into_inner()).await?)
    }

    async fn look(&self, request: Request<v1::LookRequest>) -> Result<Response<v1::LookResponse>, Status> {
        let from = member(&request)?;
        // A peer that gets this answer assumes that no tie-break is being decided here.
        self.answer_unless_muted(self.handler.look(from).await?)
    }

    async fn control(
        &self,
        request: Request<v1::ControlRequest>,
    ) -> Result<Response<v1::ControlResponse>, Status> {
        let from = server(&request)?;
        self.answer_with_normal_priority(async move |h| h.control(from, request.into_inner()).await).await
    }

    async fn log(&self, request: Request<v1::LogRequest>) -> Result<Response<v1::ModuleLogLines>, Status> {
        let from = server(&request)?;
        self.answer_with_normal_priority(async move |h| {
            h.log(from, request.into_inner()).await.map_err(|problem| Status::data_loss(problem.fact))
        })
        .await
    }

    async fn drill(
        &self,
        request: Request<v1::DrillRequest>,
    ) -> Result<Response<v1::PeerDrillResponse>, Status> {
        let from = server(&request)?;
        self.answer_with_normal_priority(async move |h| h.drill(from, request.into_inner()).await).await
    }

    async fn pause(&self, request: Request<v1::PauseRequest>) -> Result<Response<v1::PauseResponse>, Status> {
        let from = server(&request)?;
        self.answer_with_normal_priority(async move |h| h.pause(from, request.into_inner()).await).await
    }

    async fn tail(&self, request: Request<v1::TailRequest>) -> Result<Response<v1::TailResponse>, Status> {
        let from = member(&request)?;
        self.answer_with_normal_priority(async move |h| h.tail(from, request.into_inner()).await).await
    }

    async fn piece(&self, request: Request<v1::PieceRequest>) -> Result<Response<v1::PieceResponse>, Status> {
        let from = server(&request)?;
        self.answer_with_normal_priority(async move |h| h.piece(from, request.into_inner()).await).await
    }

    async fn echoes(
        &self,
        request: Request<v1::EchoesRequest>,
    ) -> Result<Response<v1::EchoesResponse>, Status> {
        let from = member(&request)?;
        self.answer(self.handler.echoes(from, request.into_inner()).await?)
    }

    async fn examine(
        &self,
        request: Request<v1::ExamineRequest>,
    ) -> Result<Response<v1::ExamineResponse>, Status> {
        let from = member(&request)?;
        self.answer_with_normal_priority(async move |h| h.examine(from).await).await
    }

    async fn connections(
        &self,
        request: Request<v1::ConnectionsRequest>,
    ) -> Result<Response<v1::ConnectionsResponse>, Status> {
        let from = member(&request)?;
        self.answer_with_normal_priority(async move |h| h.connections(from, request.into_inner()).await).await
    }

    async fn share_connections(
        &self,
        request: Request<v1::ConnectionsUpdate>,
    ) -> Result<Response<v1::ConnectionsUpdateResponse>, Status> {
        let from = server(&request)?;
        self.answer_with_normal_priority(async move |h| h.share_connections(from, request.into_inner()).await)
            .await
    }

    async fn history(
        &self,
        request: Request<v1::PeerHistoryRequest>,
    ) -> Result<Response<v1::PeerHistoryResponse>, Status> {
        let from = member(&request)?;
        self.answer_with_normal_priority(async move |h| h.history(from, request.into_inner()).await).await
    }

    async fn try_service(
        &self,
        request: Request<v1::TryServiceRequest>,
    ) -> Result<Response<v1::TryServiceResponse>, Status> {
        let from = server(&request)?;
        self.answer(self.handler.try_service(from, request.into_inner()).await?)
    }

    async fn probe_draft(
        &self,
        request: Request<v1::ProbeDraftRequest>,
    ) -> Result<Response<v1::ProbedServer>, Status> {
        let from = server(&request)?;
        self.answer_with_normal_priority(async move |h| h.probe_draft(from, request.into_inner()).await).await
    }

    async fn preflight(
        &self,
        request: Request<v1::PreflightRequest>,
    ) -> Result<Response<v1::PreflightResponse>, Status> {
        let from = server(&request)?;
        self.answer_with_normal_priority(async move |h| h.preflight(from, request.into_inner()).await).await
    }

    async fn firewall(
        &self,
        request: Request<v1::PeerFirewallRequest>,
    ) -> Result<Response<v1::PeerFirewallResponse>, Status> {
        let from = server(&request)?;
        self.answer_with_normal_priority(async move |h| h.firewall(from, request.into_inner()).await).await
    }
}

#[tonic::async_trait]
impl v1::admission_server::Admission for PeerService {
    async fn admit(&self, request: Request<v1::AdmitRequest>) -> Result<Response<v1::AdmitResponse>, Status> {
        self.handler.admit(session(&request)?, request.into_inner()).await.map(Response::new)
    }

    async fn find_original(
        &self,
        request: Request<v1::FindOriginalRequest>,
    ) -> Result<Response<v1::FindOriginalResponse>, Status> {
        let (from, ip) = (session(&request)?, Origin::of(&request)?.address.ip());
        self.handler.find_original(from, ip, request.into_inner()).await.map(Response::new)
    }

    async fn get_roster(&self, _: Request<v1::RosterRequest>) -> Result<Response<v1::Roster>, Status> {
        Ok(Response::new(self.gate.credentials().roster().to_wire()))
    }
}

async fn receive(mut chunks: Streaming<v1::SnapshotChunk>) -> Result<(Vote, RaftSnapshot), Status> {
    let head =
        chunks.message().await?.ok_or_else(|| Status::invalid_argument("a snapshot without chunks"))?;
    let vote = required::<Vote>("SnapshotChunk.vote", head.vote).map_err(malformed)?;
    let meta = required::<SnapshotMeta>("SnapshotChunk.meta", head.meta).map_err(malformed)?;
    let mut data = head.data.to_vec();
    while let Some(chunk) = chunks.message().await? {
        if data.len() + chunk.data.len() > SNAPSHOT_MAX {
            return Err(Status::resource_exhausted(format!("a snapshot of more than {SNAPSHOT_MAX} bytes")));
        }
        data.extend_from_slice(&chunk.data);
    }
    Ok((vote, RaftSnapshot { meta, snapshot: data }))
}
