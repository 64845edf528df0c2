//! Calls to nodes, other than those of Raft itself.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use farm_core::apply::LEVEL;
use farm_core::command::{Command, Trait};
use farm_core::condition::Absence;
use farm_core::controller::DrainState;
use farm_core::id::NodeId;
use farm_core::lease::{Ask, Expiry};
use farm_core::model::ModuleName;
use farm_core::time::{BootTime, Span};
use farm_core::{Fact, Problem, fact};
use farm_proto::v1;
use farm_proto::v1::fetched_outcome::Result as Outcome;
use farm_telemetry::redact::Redact;
use farm_wire::{Wire, problem_from_wire};
use futures::future::join_all;
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::connections::{Connections, Purpose};
use crate::outbox::{Delivery, Outbox};
use crate::{CallError, Caller, Client, Cluster, Gate, PeerHandler, Proposed, no_leader, servers_only};

/// Timeout for the commit of a forwarded command. After it, the outcome is unknown.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for expiry and drain reports, which are then retried. It covers the elector's own wait for the entry.
const REPORT_TIMEOUT: Duration = Duration::from_millis(300);

/// Timeout for the report of a node that renews no lease. It is short because that node is probably lost, and a user is waiting.
const SILENT_TIMEOUT: Duration = Duration::from_millis(250);

/// Timeout for reports, drills, pauses, events and application logs.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for starting or stopping a module. A busy node may still be writing a newly applied module to disk.
const MODULE_TIMEOUT: Duration = Duration::from_secs(8);
/// A self-test lasts as long as a real tie-break, and the node may have to learn of it first.
const SELF_TEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Exceeds the time in which a node tries the checks of a draft.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// Reporting firewalld starts Python twice, which is slow on a busy server. A page waits 10 seconds.
const FIREWALL_TIMEOUT: Duration = Duration::from_secs(8);
/// Exceeds the sum of the timeouts with which a node examines its machine and every peer.
const EXAMINE_TIMEOUT: Duration = Duration::from_secs(20);
/// The node looks at every file of the replicated directories. Keepalives end the call earlier if it dies.
const PREFLIGHT_TIMEOUT: Duration = Duration::from_secs(600);

/// Calls any node of the cluster. A question to this node goes straight to its own [`PeerHandler`].
#[derive(Clone)]
pub struct Peers {
    cluster: Cluster,
    connections: Connections,
    /// Weak, because the handler itself holds a `Peers`.
    own: Arc<OnceLock<Weak<dyn PeerHandler>>>,
    outbox: Outbox,
}

/// Makes the call `$call` on a node, through the local handler or over the network.
macro_rules! ask {
    ($peers:ident, $node:ident, $call:ident($request:ident), $purpose:expr, $timeout:expr) => {
        if let Some((own, from)) = $peers.own($node) {
            own.$call(from, $request).await.map_err(|status| not_responding(&Fact::foreign(status)))
        } else {
            let call = |mut client: Client| async move { client.$call($request).await };
            $peers.connections.call(($node, $purpose), $timeout, call).await.map_err(|error| failed(&error))
        }
    };
}

impl Peers {
    /// Finds the addresses of the nodes in `cluster`.
    #[must_use]
    pub fn new(gate: Gate, cluster: Cluster) -> Self {
        Self {
            connections: Connections::new(gate, cluster.clone()),
            cluster,
            own: Arc::default(),
            outbox: Outbox::default(),
        }
    }

    /// Sets the handler that answers for this node. Only the first call has an effect.
    pub fn answer_with(&self, handler: &Arc<dyn PeerHandler>) {
        self.own.get_or_init(|| Arc::downgrade(handler));
    }

    /// The local handler and this node as its caller, if `node` is this node.
    pub(crate) fn own(&self, node: NodeId) -> Option<(Arc<dyn PeerHandler>, Caller)> {
        let handler = self.own.get().filter(|_| node == self.cluster.me())?.upgrade()?;
        Some((handler, Caller { node: Some(node), level: LEVEL, member: true, witness: false }))
    }

    /// Requests an expiry report from `elector`; `None` if it does not answer.
    pub async fn expiry(&self, elector: NodeId, ask: Ask) -> Option<Expiry> {
        let request = v1::ExpiryRequest {
            entry: Some(ask.entry.to_wire()),
            node: ask.node.0,
            leader_term: ask.leadership.term,
            leader: ask.leadership.leader.0,
        };
        let call = |mut client: Client| async move { client.expiry(request).await };
        let answer: v1::ExpiryResponse =
            self.connections.call((elector, Purpose::Expiry), REPORT_TIMEOUT, call).await.ok()?;
        Some(match answer.result? {
            v1::expiry_response::Result::RemainingNs(ns) => Expiry::Remaining(Span(ns)),
            v1::expiry_response::Result::NotFenced(_) => Expiry::NotFenced,
        })
    }

    /// Hands `command` to the leader. If that accepts no connection, the command waits for its next fetch.
    ///
    /// # Errors
    /// If the node does not answer or no longer leads. The outcome of the command is then unknown.
    pub async fn propose(&self, leader: NodeId, command: &Command) -> Result<Proposed, CallError> {
        let request = || v1::ProposeRequest { command: Some(command.to_wire()) };
        let call = |mut client: Client| async move { client.propose(request()).await };
        let purpose = if command.has(Trait::Repeatable) { Purpose::Propose } else { Purpose::ProposeOnce };
        let (address, not_sent) = match self.connections.call((leader, purpose), PROPOSE_TIMEOUT, call).await
        {
            Err(error @ CallError::Unreachable { address, was_connected: false, .. }) => (address, error),
            answer => return answer.map(Proposed::from_wire),
        };
        let mut roles = self.cluster.roles();
        let replaced = async { drop(roles.wait_for(|role| role.leader != Some(leader)).await) };
        match self.outbox.deliver((leader, request()), replaced, PROPOSE_TIMEOUT).await {
            Delivery::Answered(Outcome::Proposed(answer)) => Ok(Proposed::from_wire(answer)),
            Delivery::Answered(Outcome::NotLeader(_)) | Delivery::NotFetched => Err(not_sent),
            Delivery::Unanswered => Err(CallError::Timeout { address, after: PROPOSE_TIMEOUT }),
        }
    }

    /// Fetches from the outbox of `node`; `None` if it does not answer, or runs an older version.
    pub(crate) async fn fetch(&self, node: NodeId, request: v1::FetchRequest) -> Option<v1::FetchResponse> {
        let call = |mut client: Client| async move { client.fetch(request).await };
        self.connections.call((node, Purpose::Fetch), CALL_TIMEOUT, call).await.ok()
    }

    /// Answers a fetch of `leader` from the outbox of this node.
    #[must_use]
    pub fn answer_fetch(&self, leader: NodeId, request: v1::FetchRequest) -> v1::FetchResponse {
        self.outbox.fetch(leader, request)
    }

    /// Reports this node's sockets to the leader, or leaves the report for its next fetch. The next survey repeats a lost one.
    pub async fn drain(&self, module: &ModuleName, state: &DrainState) {
        let Some(leader) = self.cluster.role().leader else { return };
        let drain = v1::ModuleDrain {
            module: module.0.clone(),
            requests: state.requests.as_bytes().to_vec().into(),
            established: state.established.as_bytes().to_vec().into(),
            datagrams: state.datagrams.as_bytes().to_vec().into(),
            sockets: state.sockets,
        };
        let report =
            v1::DrainReport { node: self.cluster.me().0, epoch: state.epoch.0, modules: vec![drain] };
        let sent = report.clone();
        let failed = ask!(self, leader, drain(sent), Purpose::Drain, REPORT_TIMEOUT).is_err();
        self.outbox.set_drain(&module.0, failed.then_some((leader, report)));
    }

    /// Requests the report of `node`; `None` if it does not answer. A late answer is awaited as long as the node renews its lease,
    /// so that a busy node is not mistaken for a lost one.
    pub async fn look(&self, node: NodeId) -> Option<v1::LookResponse> {
        if let Some((own, from)) = self.own(node) {
            return own.look(from).await.ok();
        }
        let call = |mut client: Client| async move { client.look(v1::LookRequest {}).await };
        tokio::select! {
            biased;
            answer = self.connections.call_with_retry((node, Purpose::Look), CALL_TIMEOUT, call) => {
                // A node of an earlier version does not redact its reports.
                answer.ok().map(Redact::redacted)
            }
            // This timeout includes the wait for earlier calls on the same connection.
            _ = timeout(CALL_TIMEOUT, self.await_silence(node)) => None,
        }
    }

    /// Requests the reports of `nodes` concurrently, and leaves out those that do not answer.
    pub async fn looks(&self, nodes: impl Iterator<Item = NodeId>) -> BTreeMap<NodeId, v1::LookResponse> {
        let asked = nodes.map(|node| async move { Some((node, self.look(node).await?)) });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Never returns at once: a node that renews no lease may still answer a call.
    async fn await_silence(&self, node: NodeId) {
        loop {
            sleep(self.connections.timeout(SILENT_TIMEOUT)).await;
            if self.cluster.is_silent(node) {
                return;
            }
        }
    }

    /// Starts or stops `node`'s part of a module.
    ///
    /// # Errors
    /// Its refusal, or `node_silent`.
    pub async fn control(&self, node: NodeId, request: v1::ControlRequest) -> Result<(), Problem> {
        self.ensure_alive(node)?;
        let answer = ask!(self, node, control(request), Purpose::Modules, MODULE_TIMEOUT);
        check_refusal(answer?.refused)
    }

    /// Avoids the wait for a dead node. One that was never heard has just joined.
    ///
    /// # Errors
    /// `node_silent`.
    pub fn ensure_alive(&self, node: NodeId) -> Result<(), Problem> {
        let is_dead =
            matches!(self.cluster.absence(node), Some(Absence::Silent(last)) if last != BootTime(0));
        if is_dead && node != self.cluster.me() {
            return Err(Problem::new(
                "node_silent",
                fact!("peer_silent", "the node does not respond"),
                "farmctl node list",
            ));
        }
        Ok(())
    }

    /// Counts the open connections of each module on `node`.
    ///
    /// # Errors
    /// `node_silent`.
    pub async fn connections(
        &self,
        node: NodeId,
        request: v1::ConnectionsRequest,
    ) -> Result<v1::ConnectionsResponse, Problem> {
        self.ensure_alive(node)?;
        ask!(self, node, connections(request), Purpose::Modules, CALL_TIMEOUT)
    }

    /// Sends `node` the changes of this node's list of connections. Returns whether it has applied them.
    ///
    /// # Errors
    /// It does not respond, or runs an older version.
    pub async fn share_connections(
        &self,
        node: NodeId,
        update: v1::ConnectionsUpdate,
    ) -> Result<bool, Problem> {
        let answer = ask!(self, node, share_connections(update), Purpose::Lists, CALL_TIMEOUT);
        answer.map(|answer| answer.applied)
    }

    /// The traffic that `node` has recorded.
    ///
    /// # Errors
    /// It does not respond, or runs an older version.
    pub async fn history(
        &self,
        node: NodeId,
        request: v1::PeerHistoryRequest,
    ) -> Result<v1::PeerHistoryResponse, Problem> {
        self.ensure_alive(node)?;
        ask!(self, node, history(request), Purpose::History, CALL_TIMEOUT)
    }

    /// Asks `node` to connect to a service on this node.
    ///
    /// # Errors
    /// It does not respond, or runs an older version.
    pub async fn try_service(
        &self,
        node: NodeId,
        request: v1::TryServiceRequest,
    ) -> Result<v1::TryServiceResponse, Problem> {
        ask!(self, node, try_service(request), Purpose::Service, CALL_TIMEOUT)
    }

    /// Tries the health checks and the ports of a draft on `node`.
    ///
    /// # Errors
    /// `node_silent`.
    pub async fn probe_draft(
        &self,
        node: NodeId,
        request: v1::ProbeDraftRequest,
    ) -> Result<v1::ProbedServer, Problem> {
        self.ensure_alive(node)?;
        let timeout = if request.disable_unit.is_empty() { PROBE_TIMEOUT } else { EXAMINE_TIMEOUT };
        ask!(self, node, probe_draft(request), Purpose::Probe, timeout)
    }

    /// Checks whether `node` could hold a copy of a mirror.
    ///
    /// # Errors
    /// `node_silent`.
    pub async fn preflight(
        &self,
        node: NodeId,
        request: v1::PreflightRequest,
    ) -> Result<v1::PreflightResponse, Problem> {
        self.ensure_alive(node)?;
        ask!(self, node, preflight(request), Purpose::Probe, PREFLIGHT_TIMEOUT)
    }

    /// Reports or opens the firewall of `node`, even if it seems dead: only its lease port may be blocked.
    ///
    /// # Errors
    /// Its refusal, or `node_silent`.
    pub async fn firewall(
        &self,
        node: NodeId,
        request: v1::PeerFirewallRequest,
    ) -> Result<v1::PeerFirewallResponse, Problem> {
        let timeout = if request.open { EXAMINE_TIMEOUT } else { FIREWALL_TIMEOUT };
        let mut answer = ask!(self, node, firewall(request), Purpose::Probe, timeout)?;
        check_refusal(answer.refused.take()).map(|()| answer)
    }

    /// Asks the leader for a drill.
    ///
    /// # Errors
    /// Its refusal, or `node_silent`.
    pub async fn drill(&self, request: v1::DrillRequest) -> Result<v1::DrillResponse, Problem> {
        let leader = self.cluster.role().leader.ok_or_else(no_leader)?;
        let answer = ask!(self, leader, drill(request), Purpose::Modules, CALL_TIMEOUT);
        let v1::PeerDrillResponse { drill, refused } = answer?;
        check_refusal(refused).map(|()| drill.unwrap_or_default())
    }

    /// Freezes the daemon of `node`.
    ///
    /// # Errors
    /// Its refusal, or `node_silent`.
    pub async fn pause(&self, node: NodeId, request: v1::PauseRequest) -> Result<(), Problem> {
        let answer = ask!(self, node, pause(request), Purpose::Modules, CALL_TIMEOUT);
        check_refusal(answer?.refused)
    }

    /// The last events of `node`.
    ///
    /// # Errors
    /// `node_silent`.
    pub async fn tail(&self, node: NodeId, last: u64) -> Result<Vec<v1::Event>, Problem> {
        let request = v1::TailRequest { last, incidents: false };
        let answer = ask!(self, node, tail(request), Purpose::Logs, CALL_TIMEOUT);
        answer.map(|tail| tail.events.redacted())
    }

    /// The last entries of the record of incidents of `node`. An earlier version sends its last events instead.
    ///
    /// # Errors
    /// `node_silent`.
    pub async fn incidents(&self, node: NodeId, last: u64) -> Result<v1::TailResponse, Problem> {
        let request = v1::TailRequest { last, incidents: true };
        let answer = ask!(self, node, tail(request), Purpose::Logs, CALL_TIMEOUT);
        answer.map(|tail| v1::TailResponse { events: tail.events.redacted(), incidents: tail.incidents })
    }

    /// Runs the doctor's checks on `node`.
    ///
    /// # Errors
    /// `node_silent`.
    pub async fn examine(&self, node: NodeId) -> Result<v1::ExamineResponse, Problem> {
        if let Some((own, from)) = self.own(node) {
            return own.examine(from).await.map_err(|status| not_responding(&Fact::foreign(status)));
        }
        let call = |mut client: Client| async move { client.examine(v1::ExamineRequest {}).await };
        let answer = self.connections.call_with_retry((node, Purpose::Examine), EXAMINE_TIMEOUT, call).await;
        answer.map_err(|error| not_responding(&error.to_fact()))
    }

    /// Makes `node` send echo requests from the tie-break address. Returns whether they were answered.
    ///
    /// # Errors
    /// `node_silent`, or the reason why it cannot send.
    pub async fn echoes(&self, node: NodeId, request: v1::EchoesRequest) -> Result<bool, Problem> {
        let answer = ask!(self, node, echoes(request), Purpose::Examine, SELF_TEST_TIMEOUT);
        let v1::EchoesResponse { answered, problem, coded_problem } = answer?;
        if problem.is_empty() {
            Ok(answered)
        } else {
            Err(Problem::new(
                "tie_break",
                farm_wire::fact_from_wire(&problem, coded_problem.as_ref()),
                "ip route",
            ))
        }
    }

    /// Fetches one piece of the support snapshot from `node`, or the names of all pieces.
    ///
    /// # Errors
    /// `node_silent`.
    pub async fn piece(&self, node: NodeId, name: &str) -> Result<v1::PieceResponse, Problem> {
        let request = v1::PieceRequest { name: name.to_owned() };
        ask!(self, node, piece(request), Purpose::Examine, EXAMINE_TIMEOUT)
    }

    /// The last lines of a module's application log on `node`, or what follows.
    ///
    /// # Errors
    /// `node_silent`.
    pub async fn log(&self, node: NodeId, request: v1::LogRequest) -> Result<v1::ModuleLogLines, Problem> {
        if let Some((own, from)) = self.own(node) {
            return own.log(from, request).await;
        }
        let call = |mut client: Client| async move { client.log(request).await };
        let answer = self.connections.call((node, Purpose::Logs), CALL_TIMEOUT, call).await;
        answer.map_err(|error| match error {
            CallError::Status { status, .. } if status.code() == Code::DataLoss => {
                let name = self.cluster.snapshot().state.name_of(node);
                Problem::new(
                    "log_unreadable",
                    Fact::foreign(status.message()),
                    format!("farmctl doctor --node {name}"),
                )
            }
            error => failed(&error),
        })
    }
}

fn check_refusal(refused: Option<v1::Refusal>) -> Result<(), Problem> {
    refused.map_or(Ok(()), |refused| Err(problem_from_wire(refused)))
}

fn failed(error: &CallError) -> Problem {
    let denied = matches!(error, CallError::Status { status, .. } if status.code() == Code::PermissionDenied);
    if denied { servers_only() } else { not_responding(&error.to_fact()) }
}

fn not_responding(error: &Fact) -> Problem {
    Problem::new(
        "node_silent",
        fact!("peer_call_failed", "the node does not respond: {error}", error),
        "farmctl node list",
    )
}
