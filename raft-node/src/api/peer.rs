//! Handles the calls from other nodes, except those of Raft itself.

use std::sync::PoisonError;
use std::time::Duration;

use farm_consensus::{Caller, Handle, PeerHandler, ProposeError, Proposed, Proposer};
use farm_core::Problem;
use farm_core::command::{Body, Command};
use farm_core::controller::{DrainState, Patience};
use farm_core::id::{Epoch, FeatureLevel, Leadership, NodeId};
use farm_core::lease::{Ask, Expiry};
use farm_core::model::{BucketSet, ModuleName, Node};
use farm_core::time::BootTime;
use farm_lease::LastRenewals;
use farm_proto::v1;
use farm_wire::{Wire, WireError, problem_to_wire};
use tokio::sync::{mpsc, watch};
use tonic::{Code, Status};

use super::look::SelfReport;
use super::refuse::status;
use crate::failover::effects::Feedback;
use crate::membership::newcomer;
use crate::operations::collect::Collector;
use crate::operations::drill;
use crate::tiebreak::RouterTest;

/// How long an elector waits for a queried entry to arrive before it answers `NotFenced`.
const FENCE_WAIT: Duration = Duration::from_millis(200);

/// Serves the peer calls while this node belongs to a cluster.
pub struct PeerApi {
    /// Proposes commands.
    pub proposer: Proposer,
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
    /// Finds members that must have lost their store.
    pub lost: LostStores,
    /// Changes when an entry is appended, which wakes pending expiry queries.
    pub appended: watch::Receiver<u64>,
}

/// Distinguishes a member that rejoins after losing its store from one that is still running under the same name.
pub struct LostStores {
    /// This node.
    pub me: NodeId,
    /// Provides the voters and the agreed state.
    pub raft: Handle,
    /// The last lease renewal of each node.
    pub heard: LastRenewals,
    /// When this node began to listen for renewals.
    pub since: BootTime,
}

impl LostStores {
    /// The member called `name`, if it neither votes nor grants leases and has been silent for as long as it takes to remove
    /// a voter. A node that grants no leases receives no renewals, and cannot tell.
    fn find(&self, name: &str) -> Option<NodeId> {
        let snapshot = self.raft.state().borrow().clone();
        let (state, electors) = (&snapshot.state, snapshot.state.electors.all());
        let id = state.nodes.values().find(|n| n.name == name && n.membership.stays())?.id;
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner).get(&id).map(|o| o.heard.at);
        let silent = farm_lease::now().since(heard.unwrap_or(self.since));
        let votes = self.raft.role().borrow().voters.contains(&id);
        let known_absent = electors.contains(&self.me) && silent >= Patience::default().evict;
        (known_absent && !votes && !electors.contains(&id)).then_some(id)
    }
}

#[tonic::async_trait]
impl PeerHandler for PeerApi {
    async fn propose(&self, _: Caller, request: v1::ProposeRequest) -> Result<v1::ProposeResponse, Status> {
        let command = request.command.ok_or_else(|| Status::invalid_argument("no command"))?;
        if let Some(early) = self.proposer.too_early(FeatureLevel(command.feature_level)) {
            return Ok(Proposed::refused(early).into_wire());
        }
        let command = Command::from_wire(command).map_err(invalid_argument)?;
        self.proposer.propose_here(command).await.map(Proposed::into_wire).map_err(|e| not_proposed(&e))
    }

    async fn join(&self, _: Caller, request: v1::JoinRequest) -> Result<v1::JoinResponse, Status> {
        let node = Node::from_wire(request.node.ok_or_else(|| Status::invalid_argument("no node"))?)
            .map_err(invalid_argument)?;
        let known = self.raft.state().borrow().clone();
        let refuse = |refused: Problem| {
            Ok(v1::JoinResponse { refused: Some(problem_to_wire(refused)), ..v1::JoinResponse::default() })
        };
        if let Some(refused) = newcomer::refuse(&known.state, &node, FeatureLevel(request.feature_level)) {
            return refuse(refused);
        }
        // A former id that the cluster does not know, for example after a recovery, is treated as a new node.
        let was_member = known.state.fences.contains_key(&NodeId(request.former));
        if was_member && known.state.node_named(&node.name).is_none() {
            let fact = format!("{} was removed from the cluster while it was away", node.name);
            return refuse(Problem::new("let_go", fact, "farmctl node join PEER"));
        }
        if let Some(lost) = self.lost.find(&node.name) {
            // This is refused if the node is an elector. The join then fails too, because the name is still taken.
            let overrule = Command::any(Body::NodeOverrule(lost));
            self.proposer.propose(overrule).await.map_err(|e| not_proposed(&e))?;
        }
        let command = Command::any(Body::NodeJoin(node));
        let proposed = self.proposer.propose(command).await.map_err(|e| not_proposed(&e))?;
        let snapshot = self.raft.state().borrow().clone();
        Ok(v1::JoinResponse {
            node: proposed.node.map_or(0, |n| n.0),
            // Read from the gate, because a member that has just started may not have applied its log yet.
            cluster: self.raft.gate().cluster().unwrap_or_default().0.to_vec().into(),
            cluster_name: snapshot.state.name.clone(),
            refused: proposed.refused.map(problem_to_wire),
            profile: snapshot.state.profile.to_wire(),
            generation: Some(self.raft.gate().generation().to_wire()),
        })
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

    async fn drain(&self, _: Caller, report: v1::DrainReport) -> Result<v1::DrainAck, Status> {
        let at = farm_lease::now();
        for module in report.modules {
            let state = DrainState {
                epoch: Epoch(report.epoch),
                requests: BucketSet::from_bytes(module.requests.to_vec()),
                established: BucketSet::from_bytes(module.established.to_vec()),
                datagrams: BucketSet::from_bytes(module.datagrams.to_vec()),
                sockets: module.sockets,
                at,
            };
            let feedback =
                Feedback::Drain { node: NodeId(report.node), module: ModuleName(module.module), state };
            // If the queue is full, the next report replaces this one.
            let _ = self.driver.try_send(feedback);
        }
        Ok(v1::DrainAck {})
    }

    async fn look(&self, _: Caller) -> Result<v1::LookResponse, Status> {
        Ok(self.report.look())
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
        let events = self.collector.journal.tail(last).0.into_iter().map(Into::into).collect();
        Ok(v1::TailResponse { events })
    }

    async fn piece(&self, _: Caller, request: v1::PieceRequest) -> Result<v1::PieceResponse, Status> {
        Ok(self.collector.answer(&request.name).await)
    }

    async fn echoes(&self, _: Caller, request: v1::EchoesRequest) -> Result<v1::EchoesResponse, Status> {
        let done = RouterTest::from_wire(request).map_err(invalid_argument)?.run(&self.raft).await;
        let problem = done.as_ref().err().map(ToString::to_string).unwrap_or_default();
        Ok(v1::EchoesResponse { answered: done.unwrap_or_default(), problem })
    }

    async fn examine(&self, _: Caller) -> Result<v1::ExamineResponse, Status> {
        Ok(self.collector.doctor.examine().await)
    }

    async fn log(&self, _: Caller, request: v1::LogRequest) -> Result<v1::ModuleLogLines, Problem> {
        farm_supervisor::log(&self.collector.config.data_dir, request).await
    }
}

impl PeerApi {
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

fn invalid_argument(error: WireError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn not_proposed(error: &ProposeError) -> Status {
    let code = match error {
        ProposeError::NotLeader { .. } | ProposeError::Malformed(_) => Code::FailedPrecondition,
        ProposeError::Unknown | ProposeError::Stopped(_) => Code::Aborted,
    };
    status(code, &Problem::new("not_proposed", error.to_string(), "farmctl cluster status"))
}
