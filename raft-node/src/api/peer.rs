//! Handles the calls from other nodes, except those of Raft itself.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use farm_auth::tls::Session;
use farm_consensus::{Caller, Handle, PeerHandler, Peers, ProposeError, Proposed, Proposer, servers_only};
use farm_core::command::Command;
use farm_core::controller::DrainState;
use farm_core::id::{Epoch, FeatureLevel, Leadership, NodeId};
use farm_core::lease::{Ask, Expiry};
use farm_core::model::{BucketSet, ModuleName, Role};
use farm_core::state::Snapshot;
use farm_core::{Fact, Problem, fact};
use farm_module::{Definition, Files};
use farm_proto::v1;
use farm_wire::{Wire, WireError, problem_to_wire};
use tokio::sync::{mpsc, watch};
use tonic::{Code, Status};

use super::login::page_address;
use super::look::SelfReport;
use super::mirrors::preflight;
use super::refuse::status;
use crate::failover::clients::try_service;
use crate::failover::effects::Feedback;
use crate::failover::resets::Lists;
use crate::membership::admission::Admission;
use crate::operations::collect::Collector;
use crate::operations::drill;
use crate::operations::firewall::Firewall;
use crate::tiebreak::RouterTest;

/// How long an elector waits for a queried entry to arrive before it answers `NotFenced`.
const FENCE_WAIT: Duration = Duration::from_millis(200);

/// Serves the peer calls while this node belongs to a cluster.
pub struct PeerApi {
    /// Proposes commands.
    pub proposer: Proposer,
    /// Keeps what the leader fetches.
    pub peers: Peers,
    /// The replicated log.
    pub raft: Handle,
    /// Passes drain reports to the failover driver.
    pub driver: mpsc::Sender<Feedback>,
    /// Reports the local state of this node.
    pub report: SelfReport,
    /// Collects the parts of a snapshot.
    pub collector: Collector,
    /// Decides on drills.
    pub drills: mpsc::Sender<drill::Call>,
    /// Admits nodes.
    pub admission: Arc<Admission>,
    /// Changes when an entry is appended, which wakes pending expiry queries.
    pub appended: watch::Receiver<u64>,
    /// The connections of the other servers.
    pub lists: Lists,
}

#[tonic::async_trait]
impl PeerHandler for PeerApi {
    async fn propose(
        &self,
        from: Caller,
        request: v1::ProposeRequest,
    ) -> Result<v1::ProposeResponse, Status> {
        let command = request.command.ok_or_else(|| Status::invalid_argument("no command"))?;
        if let Some(early) = self.proposer.too_early(FeatureLevel(command.feature_level)) {
            return Ok(Proposed::refused(early).into_wire());
        }
        let command = Command::from_wire(command).map_err(invalid_argument)?;
        if from.witness && !from.node.is_some_and(|id| command.is_allowed_for_witness(id)) {
            return Ok(Proposed::refused(servers_only()).into_wire());
        }
        self.proposer.propose_here(command).await.map(Proposed::into_wire).map_err(|e| not_proposed(&e))
    }

    async fn admit(&self, from: Session, request: v1::AdmitRequest) -> Result<v1::AdmitResponse, Status> {
        Ok(self.admission.admit(&from, request).await)
    }

    async fn find_original(
        &self,
        from: Session,
        ip: IpAddr,
        request: v1::FindOriginalRequest,
    ) -> Result<v1::FindOriginalResponse, Status> {
        Ok(self.admission.find_original(&from, ip, &request).await)
    }

    async fn join(&self, _: Caller, request: v1::JoinRequest) -> Result<v1::JoinResponse, Status> {
        // A member's key is no ticket for another node.
        if self.raft.gate().credentials().secret().is_none() {
            return Err(Status::permission_denied("the shared secret is no longer accepted"));
        }
        Ok(self.admission.join(request).await)
    }

    async fn expiry(&self, _: Caller, request: v1::ExpiryRequest) -> Result<v1::ExpiryResponse, Status> {
        let entry = request.entry.ok_or_else(|| Status::invalid_argument("no entry"))?;
        let ask = Ask {
            entry: farm_core::id::EntryId::from_wire(entry).map_err(invalid_argument)?,
            node: NodeId(request.node),
            leadership: Leadership { term: request.leader_term, leader: NodeId(request.leader) },
        };
        let answer =
            tokio::time::timeout(FENCE_WAIT, self.wait_for_fence(ask)).await.unwrap_or(Expiry::NotFenced);
        let result = match answer {
            Expiry::Remaining(left) => v1::expiry_response::Result::RemainingNs(left.0),
            Expiry::NotFenced => v1::expiry_response::Result::NotFenced(true),
        };
        Ok(v1::ExpiryResponse { result: Some(result) })
    }

    async fn fetch(&self, from: Caller, request: v1::FetchRequest) -> Result<v1::FetchResponse, Status> {
        let leader = from.node.ok_or_else(|| Status::invalid_argument("no caller"))?;
        Ok(self.peers.answer_fetch(leader, request))
    }

    async fn drain(&self, from: Caller, report: v1::DrainReport) -> Result<v1::DrainAck, Status> {
        let at = farm_lease::now();
        let node = from.node.unwrap_or(NodeId(report.node));
        for module in report.modules {
            let state = DrainState {
                epoch: Epoch(report.epoch),
                requests: BucketSet::from_bytes(module.requests.to_vec()),
                established: BucketSet::from_bytes(module.established.to_vec()),
                datagrams: BucketSet::from_bytes(module.datagrams.to_vec()),
                sockets: module.sockets,
                at,
            };
            let feedback = Feedback::Drain { node, module: ModuleName(module.module), state };
            // If the queue is full, the next report replaces this one.
            let _ = self.driver.try_send(feedback);
        }
        Ok(v1::DrainAck {})
    }

    async fn look(&self, _: Caller) -> Result<v1::LookResponse, Status> {
        Ok(self.report.look(self.console().unwrap_or_default()))
    }

    async fn connections(
        &self,
        _: Caller,
        _: v1::ConnectionsRequest,
    ) -> Result<v1::ConnectionsResponse, Status> {
        let (host, snapshot) = (&self.report.host, self.snapshot());
        let counted =
            host.spreads.recount(self.report.cluster.me(), snapshot, &host.socketless).await.into_iter();
        let modules =
            counted.map(|(name, spread)| v1::ModuleSockets { module: name.0, sockets: spread.connections });
        Ok(v1::ConnectionsResponse { modules: modules.collect() })
    }

    async fn share_connections(
        &self,
        from: Caller,
        update: v1::ConnectionsUpdate,
    ) -> Result<v1::ConnectionsUpdateResponse, Status> {
        let caller = from.node.ok_or_else(|| Status::invalid_argument("unknown caller"))?;
        let applied = self.lists.receive(caller, &update);
        Ok(v1::ConnectionsUpdateResponse {
            applied: applied.ok_or_else(|| Status::invalid_argument("malformed list"))?,
        })
    }

    async fn history(
        &self,
        _: Caller,
        request: v1::PeerHistoryRequest,
    ) -> Result<v1::PeerHistoryResponse, Status> {
        // Only the names of known modules reach the file system.
        let mut modules: Vec<String> =
            self.snapshot().state.modules.keys().map(|name| name.0.clone()).collect();
        modules.retain(|name| request.module.is_empty() || *name == request.module);
        Ok(self.report.traffic.read(modules, request).await)
    }

    async fn try_service(
        &self,
        from: Caller,
        request: v1::TryServiceRequest,
    ) -> Result<v1::TryServiceResponse, Status> {
        let caller = from.node.ok_or_else(|| Status::invalid_argument("unknown caller"))?;
        let snapshot = self.snapshot();
        let answered =
            try_service(&self.report.host, &snapshot.state, self.report.cluster.me(), caller, &request).await;
        Ok(v1::TryServiceResponse { answered })
    }

    async fn probe_draft(
        &self,
        _: Caller,
        request: v1::ProbeDraftRequest,
    ) -> Result<v1::ProbedServer, Status> {
        let draft = parse_draft(&request.module, &request.files)?;
        if request.only_installation {
            let installation = farm_supervisor::installation(&draft).await;
            return Ok(v1::ProbedServer { installation, ..Default::default() });
        }
        if request.only_ports {
            let ports = self.report.modules.listeners_in_ranges(&draft).await;
            return Ok(v1::ProbedServer { ports, ..Default::default() });
        }
        let snapshot = self.snapshot();
        let applied = snapshot.state.modules.get(&draft.name);
        let mut found = self.report.modules.probe(&draft, applied, &request.disable_unit).await;
        // farmd does not listen on the virtual IP, but an application usually listens on all addresses.
        let own = snapshot.state.own_ports(&self.report.host.local_ports(&snapshot.state));
        for port in found.ports.iter_mut().filter(|port| port.state() == v1::PortUse::Free) {
            if own.iter().any(|(protocol, number)| {
                (protocol.to_wire(), u32::from(*number)) == (port.protocol, port.port)
            }) {
                (port.state, port.holder) = (v1::PortUse::Taken.into(), "farmd".into());
            }
        }
        Ok(found)
    }

    async fn preflight(
        &self,
        _: Caller,
        request: v1::PreflightRequest,
    ) -> Result<v1::PreflightResponse, Status> {
        preflight::answer(&self.report.modules, &parse_draft(&request.module, &request.files)?, request).await
    }

    async fn firewall(
        &self,
        _: Caller,
        request: v1::PeerFirewallRequest,
    ) -> Result<v1::PeerFirewallResponse, Status> {
        let (snapshot, Collector { config, doctor, .. }) = (self.snapshot(), &self.collector);
        let vault = self.report.credentials.vault();
        let firewall =
            Firewall::find(config, &snapshot.state, &vault, self.report.cluster.me(), &request.module);
        let (done, blocked) = if request.open {
            (async { firewall.await?.open().await }.await, Vec::new())
        } else {
            tokio::join!(async { firewall.await.map(|found| found.to_wire()) }, doctor.blocked_ports())
        };
        Ok(v1::PeerFirewallResponse {
            firewall: done.clone().ok(),
            blocked,
            refused: done.err().map(problem_to_wire),
        })
    }

    async fn control(&self, _: Caller, request: v1::ControlRequest) -> Result<v1::ControlResponse, Status> {
        let done = self.report.modules.control(&request).await;
        Ok(v1::ControlResponse { refused: done.err().map(problem_to_wire) })
    }

    async fn drill(&self, _: Caller, request: v1::DrillRequest) -> Result<v1::PeerDrillResponse, Status> {
        Ok(match drill::ask(&self.drills, request).await {
            Ok(drill) => v1::PeerDrillResponse { drill: Some(drill), refused: None },
            Err(problem) => v1::PeerDrillResponse { drill: None, refused: Some(problem_to_wire(problem)) },
        })
    }

    async fn pause(&self, _: Caller, request: v1::PauseRequest) -> Result<v1::PauseResponse, Status> {
        let done = drill::freeze(&self.collector.journal, &self.collector.config.name, &request);
        Ok(v1::PauseResponse { refused: done.err().map(problem_to_wire) })
    }

    async fn tail(&self, _: Caller, request: v1::TailRequest) -> Result<v1::TailResponse, Status> {
        let last = usize::try_from(request.last).unwrap_or(usize::MAX);
        let (journal, incidents) = (&self.collector.journal, request.incidents);
        let records = if incidents { journal.incidents(last) } else { journal.tail(last).0 };
        Ok(v1::TailResponse { events: records.into_iter().map(Into::into).collect(), incidents })
    }

    async fn piece(&self, _: Caller, request: v1::PieceRequest) -> Result<v1::PieceResponse, Status> {
        Ok(self.collector.answer(&request.name).await)
    }

    async fn echoes(&self, _: Caller, request: v1::EchoesRequest) -> Result<v1::EchoesResponse, Status> {
        let done = RouterTest::from_wire(request).map_err(invalid_argument)?.run(&self.raft).await;
        let problem = done.as_ref().err().map(|error| Fact::of_error(error)).unwrap_or_default();
        Ok(v1::EchoesResponse {
            answered: done.unwrap_or_default(),
            coded_problem: farm_wire::coded(&problem),
            problem: problem.text,
        })
    }

    async fn examine(&self, _: Caller) -> Result<v1::ExamineResponse, Status> {
        Ok(self.collector.doctor.examine().await)
    }

    async fn log(&self, _: Caller, request: v1::LogRequest) -> Result<v1::ModuleLogLines, Problem> {
        farm_supervisor::log(&self.collector.config.data_dir, request).await
    }
}

impl PeerApi {
    fn snapshot(&self) -> Arc<Snapshot> {
        self.raft.state().borrow().clone()
    }

    /// The URL at which users on other machines can log in.
    fn console(&self) -> Option<String> {
        let config = &self.collector.config;
        let at = page_address(&self.snapshot().state, self.report.cluster.me(), &self.report.console)?;
        (config.role == Role::Server && !at.ip().is_loopback()).then(|| format!("https://{at}/"))
    }

    /// Waits until the elector holds the fence of the entry.
    async fn wait_for_fence(&self, ask: Ask) -> Expiry {
        let mut appended = self.appended.clone();
        loop {
            appended.borrow_and_update();
            match self.report.lease.expiry(ask).await {
                Some(Expiry::Remaining(left)) => return Expiry::Remaining(left),
                Some(Expiry::NotFenced) => {}
                None => return Expiry::NotFenced,
            }
            if appended.changed().await.is_err() {
                return Expiry::NotFenced;
            }
        }
    }
}

fn parse_draft(module: &str, packed: &[u8]) -> Result<Definition, Status> {
    let draft = Files::unpack(packed).ok().and_then(|files| Definition::parse(module, files).ok());
    draft.ok_or_else(|| {
        Status::invalid_argument(fact!("draft_unreadable", "this version cannot read the draft").text)
    })
}

fn invalid_argument(error: WireError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn not_proposed(error: &ProposeError) -> Status {
    let code = match error {
        ProposeError::NotLeader { .. } | ProposeError::Malformed(_) => Code::FailedPrecondition,
        ProposeError::Unknown | ProposeError::Stopped(_) => Code::Aborted,
    };
    status(code, &Problem::new("not_proposed", error.to_fact(), "farmctl cluster status"))
}
