//! The member's side of a join: creates invitations, checks what a newcomer shows, and proposes it.

use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use farm_auth::Secret;
use farm_auth::invitation::{Invitations, JoinKey, JoinToken, Side};
use farm_auth::tls::Session;
use farm_consensus::{Cluster, Handle, Proposer};
use farm_core::code::EventCode;
use farm_core::command::{Body, Command};
use farm_core::controller::Patience;
use farm_core::id::{FeatureLevel, NodeId};
use farm_core::keyring::{Newcomer, NodeKey, Ticket};
use farm_core::model::{Membership, Node, Role};
use farm_core::state::ClusterState;
use farm_core::time::{BootTime, Span};
use farm_core::{Fact, Problem, fact};
use farm_proto::v1;
use farm_telemetry::journal::Journal;
use farm_wire::{Wire, WireError, problem_to_wire, required};

use super::newcomer;

/// A renewal that arrives this long after a question was sent after that question, however slow the network is.
const IN_FLIGHT_MAX: Span = Span::seconds(2);
/// Interval for looking at the renewals of a member. No event reports them.
const LISTEN_EVERY: Duration = Duration::from_millis(100);

/// Admits nodes to the cluster.
pub struct Admission {
    /// The agreed state.
    pub cluster: Cluster,
    /// Proposes commands.
    pub proposer: Proposer,
    /// Records events.
    pub journal: Journal,
    /// The replicated log.
    pub raft: Handle,
    /// The shared secret, if this node has it.
    pub secret: Option<Secret>,
    /// When this node began to listen for renewals.
    pub since: BootTime,
    /// The invitations that this node has created.
    pub invitations: Mutex<Invitations>,
}

impl Admission {
    /// Invites one node with `role`.
    ///
    /// # Errors
    /// `witness` or `secret_in_use`.
    pub fn invite(&self, role: Role) -> Result<JoinToken, Problem> {
        self.cluster.ensure_server()?;
        self.cluster.snapshot().state.ensure_secured()?;
        self.invitations().create(&self.raft.gate().credentials().key().public().tls, role, farm_lease::now())
    }

    /// Answers a node without a key, whose shared secret the gate has checked.
    pub async fn join(&self, request: v1::JoinRequest) -> v1::JoinResponse {
        let joined = async {
            let node: Node = required("JoinRequest.node", request.node.clone()).map_err(malformed)?;
            self.add(&request, &node, Body::NodeJoin(node.clone())).await
        };
        joined.await.map_or_else(refusal, |id| self.welcome(id))
    }

    /// Answers a node with any key.
    pub async fn admit(&self, session: &Session, request: v1::AdmitRequest) -> v1::AdmitResponse {
        let admitted = self.try_admit(session, request).await;
        admitted.unwrap_or_else(|problem| v1::AdmitResponse {
            joined: Some(refusal(problem)),
            ..v1::AdmitResponse::default()
        })
    }

    /// Tells the machine at `ip` whether the member whose data directory it has is running elsewhere.
    pub async fn find_original(
        &self,
        session: &Session,
        ip: IpAddr,
        request: &v1::FindOriginalRequest,
    ) -> v1::FindOriginalResponse {
        let state = &self.cluster.snapshot().state;
        let secret = self.raft.gate().credentials().secret().map(|secret| secret.join_key());
        let secret = secret.filter(|key| key.verify(Side::Newcomer, session, &request.proof));
        let id = state.keyring.owner(&session.peer).or_else(|| secret.and(state.node_named(&request.name)));
        let member =
            id.and_then(|id| state.nodes.get(&id)).filter(|node| node.membership != Membership::Overruled);
        let Some(Node { id, name, .. }) = member else { return v1::FindOriginalResponse::default() };
        let running = self.is_running(*id).await;
        if running {
            let text = fact!(
                "copy_seen",
                "the machine at {ip} was refused, because it has a copy of the data directory of {name}, which is running",
                ip,
                name
            );
            self.journal.note_about(EventCode::CopyRefused, name, text, "");
        }
        let proof = secret.map(|key| key.prove(Side::Member, session)).unwrap_or_default();
        v1::FindOriginalResponse { running, proof: proof.into() }
    }

    /// Waits until `id` has renewed since this call, or has been silent for as long as it takes to remove a voter. An earlier
    /// renewal proves nothing, because it may come from the caller before its restart.
    async fn is_running(&self, id: NodeId) -> bool {
        let proof_at = farm_lease::now() + IN_FLIGHT_MAX;
        while id != self.cluster.me() {
            let gone_at = match self.cluster.heard(id) {
                Some(heard) if heard.at >= proof_at => break,
                Some(heard) => heard.at + Patience::default().evict,
                None => self.since + IN_FLIGHT_MAX,
            };
            if farm_lease::now() >= gone_at {
                return false;
            }
            tokio::time::sleep(LISTEN_EVERY).await;
        }
        true
    }

    async fn try_admit(
        &self,
        session: &Session,
        request: v1::AdmitRequest,
    ) -> Result<v1::AdmitResponse, Problem> {
        let state = &self.cluster.snapshot().state;
        let mut newcomer = parse(session, &request).map_err(malformed)?;
        let owner = state.keyring.owner(&session.peer).and_then(|id| state.nodes.get(&id));
        // A new key is listed already if the answer to an earlier request was lost.
        let admitted =
            owner.filter(|node| newcomer.ticket != Ticket::OwnKey && node.membership == Membership::Member);
        if let Some(former) =
            owner.filter(|former| former.shares_address(&newcomer.node) || former.shares_mac(&newcomer.node))
        {
            // It may have been renamed in farmd.toml. A clone has its own addresses, and needs an invitation.
            newcomer.node.name.clone_from(&former.name);
        }
        if admitted.is_none() {
            state.check_ticket(&newcomer.node, &newcomer.key, newcomer.ticket)?;
        }
        let join_key = self.check_proof(session, &request.proof, &newcomer, admitted.is_some())?;
        let id = match admitted {
            Some(node) => node.id,
            None => self.add_with_key(&request.join.unwrap_or_default(), newcomer).await?,
        };
        let roster = self.raft.gate().credentials().roster();
        if roster.owner(&session.peer).is_none_or(|(listed, _)| listed != id) {
            return Err(not_joined(&fact!("member_lags", "this member lags behind the leader")));
        }
        let proof = join_key.map(|key| key.prove(Side::Member, session)).unwrap_or_default();
        Ok(v1::AdmitResponse {
            joined: Some(self.welcome(id)),
            roster: Some(roster.to_wire()),
            proof: proof.into(),
        })
    }

    /// Checks that the caller knows its ticket, and returns the key with which this node proves the same.
    fn check_proof(
        &self,
        session: &Session,
        proof: &[u8],
        newcomer: &Newcomer,
        is_member: bool,
    ) -> Result<Option<JoinKey>, Problem> {
        match newcomer.ticket {
            // The handshake has proved it.
            Ticket::OwnKey => Ok(None),
            Ticket::Invitation => self
                .invitations()
                .take(session, proof, newcomer.node.role, is_member, farm_lease::now())
                .map(Some),
            Ticket::Secret => {
                let key = self
                    .secret
                    .as_ref()
                    .map(Secret::join_key)
                    .filter(|key| key.verify(Side::Newcomer, session, proof));
                let wrong = || {
                    Problem::new(
                        "wrong_proof",
                        fact!("secrets_differ", "the shared secrets differ"),
                        "farmctl node invite",
                    )
                };
                key.map(Some).ok_or_else(wrong)
            }
        }
    }

    async fn add_with_key(
        &self,
        request: &v1::JoinRequest,
        mut newcomer: Newcomer,
    ) -> Result<NodeId, Problem> {
        let (node, key) = (newcomer.node.clone(), newcomer.key);
        if newcomer.ticket != Ticket::OwnKey {
            self.cluster.ensure_server()?;
            newcomer.data = self.cluster.vault().wrap_for((node.role == Role::Server).then_some(key));
        }
        // Before the proposal, because the caller can cancel this call while the entry is being committed.
        self.invitations().set_used(&key.tls, true);
        let added = self.add(request, &node, Body::NodeAdmit(Box::new(newcomer))).await;
        if added.as_ref().is_err_and(|problem| problem.code != "not_joined")
            && self.cluster.snapshot().state.keyring.owner(&key.tls).is_none()
        {
            // It was refused for certain, so the operator can correct the cause and paste the same line again.
            self.invitations().set_used(&key.tls, false);
        }
        added
    }

    /// Proposes `join`, which adds `node`.
    async fn add(&self, request: &v1::JoinRequest, node: &Node, join: Body) -> Result<NodeId, Problem> {
        let state = &self.cluster.snapshot().state;
        if let Some(refused) = newcomer::refuse(state, node, FeatureLevel(request.feature_level)) {
            return Err(refused);
        }
        // A former id that the cluster does not know, for example after a recovery, is treated as a new node.
        if state.fences.contains_key(&NodeId(request.former)) && state.node_named(&node.name).is_none() {
            let fact = fact!(
                "removed_while_away",
                "{name} was removed from the cluster while it was away",
                name = node.name
            );
            return Err(Problem::new("let_go", fact, "farmctl node join PEER"));
        }
        if let Some(lost) = self.find_lost_store(state, node) {
            // This is refused if the node is an elector. The join then fails too, because the name is still taken.
            self.proposer
                .propose(Command::any(Body::NodeOverrule(lost)))
                .await
                .map_err(|e| not_joined(&e))?;
        }
        let proposed =
            self.proposer.propose_and_learn(Command::any(join)).await.map_err(|e| not_joined(&e))?;
        proposed.refused.map_or(Ok(proposed.node.unwrap_or_default()), Err)
    }

    /// The member with the name of `node`, if it neither votes nor grants leases and has been silent for as long as it takes to
    /// remove a voter. It has lost its store then. A node that grants no leases receives no renewals, and cannot tell.
    fn find_lost_store(&self, state: &ClusterState, node: &Node) -> Option<NodeId> {
        let electors = state.electors.all();
        let id = state.nodes.values().find(|n| n.name == node.name && n.membership.stays())?.id;
        let silent = farm_lease::now().since(self.cluster.heard(id).map_or(self.since, |heard| heard.at));
        let known_absent = electors.contains(&self.cluster.me()) && silent >= Patience::default().evict;
        (known_absent && !self.cluster.role().voters.contains(&id) && !electors.contains(&id)).then_some(id)
    }

    fn welcome(&self, id: NodeId) -> v1::JoinResponse {
        let (state, gate) = (&self.cluster.snapshot().state, self.raft.gate());
        v1::JoinResponse {
            node: id.0,
            // Read from the gate, because a member that has just started may not have applied its log yet.
            cluster: gate.cluster().unwrap_or_default().0.to_vec().into(),
            cluster_name: state.name.clone(),
            refused: None,
            profile: state.profile.to_wire(),
            generation: Some(gate.generation().to_wire()),
        }
    }

    fn invitations(&self) -> MutexGuard<'_, Invitations> {
        // Every change is one step, so a panic cannot leave the list inconsistent.
        self.invitations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The TLS key is taken from the handshake, whatever the request says.
fn parse(session: &Session, request: &v1::AdmitRequest) -> Result<Newcomer, WireError> {
    Ok(Newcomer {
        node: required("JoinRequest.node", request.join.clone().and_then(|join| join.node))?,
        key: NodeKey { tls: session.peer, ..required("AdmitRequest.key", request.key.clone())? },
        ticket: Ticket::from_wire(request.ticket)?,
        data: Default::default(),
    })
}

fn refusal(problem: Problem) -> v1::JoinResponse {
    v1::JoinResponse { refused: Some(problem_to_wire(problem)), ..v1::JoinResponse::default() }
}

fn malformed(error: WireError) -> Problem {
    Problem::new("bad_request", Fact::foreign(error), "farmctl version")
}

/// The outcome of the join is unknown.
fn not_joined(why: &dyn std::fmt::Display) -> Problem {
    Problem::new(
        "not_joined",
        fact!("not_joined", "the cluster could not add this node: {why}", why),
        "farmctl cluster status",
    )
}
