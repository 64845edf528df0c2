//! Calls to nodes, other than those of Raft itself.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use farm_core::apply::LEVEL;
use farm_core::command::{Command, Trait};
use farm_core::condition::Absence;
use farm_core::controller::DrainState;
use farm_core::id::{Epoch, NodeId};
use farm_core::lease::{self, Ask, Expiry};
use farm_core::model::{ModuleName, Profile};
use farm_core::time::{BootTime, Span};
use farm_core::{Fact, Problem, fact};
use farm_proto::v1;
use farm_proto::v1::fetched_outcome::Result as Outcome;
use farm_telemetry::redact::Redact;
use farm_wire::{Wire, problem_from_wire, problem_to_wire};
use futures::future::join_all;
use tokio::runtime;
use tonic::{Code, Response, Status};

use crate::dial::Timeouts;
use crate::outbox::{Delivery, Outbox};
use crate::{
    Applied, CallError, Caller, Client, Cluster, Endpoint, Gate, Link, PeerHandler, Timing, no_leader,
    servers_only,
};

/// Timeout for the commit of a forwarded command. After it, the outcome is unknown.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for expiry and drain reports, which are then retried. It covers the elector's own wait for the entry.
const REPORT_TIMEOUT: Duration = Duration::from_millis(300);

/// Timeout for a node's status. It is short because a user is waiting; the node is then shown without details.
const STATUS_TIMEOUT: Duration = Duration::from_millis(250);

/// Timeout for drills, pauses, events and application logs.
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

/// The result of a proposal.
#[derive(Clone, Debug)]
pub struct Proposed {
    /// Index of its entry.
    pub index: u64,
    /// Epoch after it; 0 when it changed nothing.
    pub epoch: Epoch,
    /// The node that it admitted.
    pub node: Option<NodeId>,
    /// Why it was refused, in which case it changed nothing.
    pub refused: Option<Problem>,
}

impl Proposed {
    /// A command that was refused before it reached the log.
    #[must_use]
    pub fn refused(why: Problem) -> Self {
        Self { index: 0, epoch: Epoch(0), node: None, refused: Some(why) }
    }

    fn from_wire(answer: v1::ProposeResponse) -> Self {
        let refused = answer.refused.map(problem_from_wire);
        let node = (answer.node != 0).then_some(NodeId(answer.node));
        Self { index: answer.index, epoch: Epoch(answer.epoch), node, refused }
    }

    /// The answer to a forwarded command.
    #[must_use]
    pub fn into_wire(self) -> v1::ProposeResponse {
        v1::ProposeResponse {
            index: self.index,
            epoch: self.epoch.0,
            node: self.node.map_or(0, |n| n.0),
            refused: self.refused.map(problem_to_wire),
        }
    }
}

impl From<&Applied> for Proposed {
    fn from(applied: &Applied) -> Self {
        let done = applied.outcome.result.as_ref().ok();
        Self {
            index: applied.entry.index,
            epoch: done.map_or(Epoch(0), |done| done.epoch),
            node: done.and_then(|done| done.node),
            refused: applied.outcome.refusal().cloned(),
        }
    }
}

/// Whether a failed call to the leader certainly left nothing in the log.
#[must_use]
pub fn surely_not_proposed(error: &CallError) -> bool {
    match error {
        CallError::NoAddress | CallError::NoKey | CallError::Refused { .. } => true,
        CallError::Status { status, .. } => status.code() == Code::FailedPrecondition,
        CallError::Unreachable { was_connected, .. } => !was_connected,
        CallError::Timeout { .. } | CallError::Answer { .. } => false,
    }
}

/// What a call is for. Each has its own connection, so that a slow one never holds up another kind.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Purpose {
    Propose,
    /// A proposal that cannot be repeated.
    ProposeOnce,
    Expiry,
    Drain,
    Fetch,
    Look,
    Modules,
    Logs,
    History,
    Examine,
    Probe,
    Service,
    Lists,
}

impl Purpose {
    /// Whether a late answer is better than a failure. The other calls are soon repeated, perhaps to another node.
    fn is_patient(self) -> bool {
        !matches!(self, Self::Propose | Self::Expiry | Self::Drain | Self::Look | Self::Lists)
    }

    fn timeouts(self, timing: Timing, profile: Profile) -> Timeouts {
        // A person waits for probes and examinations, and a busy server answers late. Other calls must not wait for a dead one.
        let connect = if matches!(self, Self::Probe | Self::Examine) {
            Duration::from_secs(1)
        } else {
            timing.connect_timeout()
        };
        if self.is_patient() {
            Timeouts::patient(connect, Duration::from_nanos(lease::Timing::of(profile).lease.0))
        } else {
            Timeouts::prompt(connect)
        }
    }
}

/// Calls any node of the cluster. A question to this node goes straight to its own [`PeerHandler`]. Connections to other
/// nodes are opened when they are first used.
#[derive(Clone)]
pub struct Peers {
    gate: Gate,
    cluster: Cluster,
    links: Arc<Mutex<Links>>,
    /// Runs the connections. The runtime of the caller may be the one that a flood of clients keeps busy.
    runtime: runtime::Handle,
    /// Weak, because the handler itself holds a `Peers`.
    own: Arc<OnceLock<Weak<dyn PeerHandler>>>,
    outbox: Outbox,
}

type Links = BTreeMap<(NodeId, Purpose), Arc<tokio::sync::Mutex<Link>>>;

/// Makes the call `$call` on a node, through the local handler or over the network.
macro_rules! ask {
    ($peers:ident, $node:ident, $call:ident($request:ident), $purpose:expr, $timeout:expr) => {
        if let Some((own, from)) = $peers.own($node) {
            own.$call(from, $request).await.map_err(|status| not_responding(&Fact::foreign(status)))
        } else {
            let call = |mut client: Client| async move { client.$call($request).await };
            $peers.call(($node, $purpose), $timeout, call).await.map_err(|error| failed(&error))
        }
    };
}

impl Peers {
    /// Finds the addresses of the nodes in `cluster`.
    #[must_use]
    pub fn new(gate: Gate, cluster: Cluster) -> Self {
        Self {
            gate,
            cluster,
            links: Arc::default(),
            runtime: runtime::Handle::current(),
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

    /// Calls a node at its current address. A patient call tries each address until it has a connection.
    async fn call<T, F, Fut>(&self, to: (NodeId, Purpose), wait: Duration, call: F) -> Result<T, CallError>
    where
        F: FnOnce(Client) -> Fut + Clone,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let link = self.link(to);
        let mut link = link.lock().await;
        let endpoint = self.cluster.snapshot().state.nodes.get(&to.0).map(Endpoint::of).unwrap_or_default();
        let profile = self.cluster.snapshot().state.profile;
        let timing = self.cluster.timing().or_slower(profile);
        link.redirect(&endpoint, to.1.timeouts(timing, profile));
        let wait = wait.max(timing.call_timeout_min());
        let addresses = if to.1.is_patient() { endpoint.0.len() } else { 1 };
        // A failover waits for expiry reports, so they stay on its urgent runtime.
        let runtime = (to.1 != Purpose::Expiry).then_some(&self.runtime);
        let mut answer = pin!(async {
            for _ in 1..addresses {
                match link.call(wait, call.clone()).await {
                    Err(CallError::Unreachable { was_connected: false, .. }) => {}
                    answer => return answer,
                }
            }
            link.call(wait, call).await
        });
        poll_fn(|context| {
            let _entered = runtime.map(runtime::Handle::enter);
            answer.as_mut().poll(context)
        })
        .await
    }

    fn link(&self, to: (NodeId, Purpose)) -> Arc<tokio::sync::Mutex<Link>> {
        // Poisoning is harmless: the map is always consistent.
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        let link = || Link::new(self.gate.clone(), Some(to.0), Endpoint::default());
        let fresh = || Arc::new(tokio::sync::Mutex::new(link()));
        links.entry(to).or_insert_with(fresh).clone()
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
            self.call((elector, Purpose::Expiry), REPORT_TIMEOUT, call).await.ok()?;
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
        let (address, not_sent) = match self.call((leader, purpose), PROPOSE_TIMEOUT, call).await {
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
        self.call((node, Purpose::Fetch), CALL_TIMEOUT, call).await.ok()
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

    /// Requests the status of `node`; `None` if it does not answer promptly.
    pub async fn look(&self, node: NodeId) -> Option<v1::LookResponse> {
        self.look_within(node, Purpose::Look, STATUS_TIMEOUT).await
    }

    /// Requests the status of `nodes` concurrently, and leaves out those that do not answer promptly.
    pub async fn looks(&self, nodes: impl Iterator<Item = NodeId>) -> BTreeMap<NodeId, v1::LookResponse> {
        self.looks_within(nodes, Purpose::Look, STATUS_TIMEOUT).await
    }

    /// Like [`Self::look`], but waits longer, because the node may be busy.
    pub async fn look_patiently(&self, node: NodeId) -> Option<v1::LookResponse> {
        self.look_within(node, Purpose::Modules, CALL_TIMEOUT).await
    }

    /// Like [`Self::looks`], but waits longer, because a node may be busy.
    pub async fn looks_patiently(
        &self,
        nodes: impl Iterator<Item = NodeId>,
    ) -> BTreeMap<NodeId, v1::LookResponse> {
        self.looks_within(nodes, Purpose::Modules, CALL_TIMEOUT).await
    }

    async fn looks_within(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        purpose: Purpose,
        timeout: Duration,
    ) -> BTreeMap<NodeId, v1::LookResponse> {
        let asked =
            nodes.map(|node| async move { Some((node, self.look_within(node, purpose, timeout).await?)) });
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn look_within(
        &self,
        node: NodeId,
        purpose: Purpose,
        timeout: Duration,
    ) -> Option<v1::LookResponse> {
        if let Some((own, from)) = self.own(node) {
            return own.look(from).await.ok();
        }
        let call = |mut client: Client| async move { client.look(v1::LookRequest {}).await };
        // A node of an earlier version does not redact its reports.
        self.call((node, purpose), timeout, call).await.ok().map(Redact::redacted)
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
        let ask = || self.call((node, Purpose::Examine), EXAMINE_TIMEOUT, call);
        let answer = match ask().await {
            // Retry once: the connection may break during a call of several seconds, and the next address may work.
            Err(CallError::Unreachable { was_connected: true, .. }) => ask().await,
            answer => answer,
        };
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
        let answer = self.call((node, Purpose::Logs), CALL_TIMEOUT, call).await;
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
