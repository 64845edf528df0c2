//! The newcomer's side of a join: chooses what to show, and checks who answers.

use std::fmt::Display;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use farm_auth::invitation::{JoinKey, JoinToken, Side};
use farm_auth::tls::Session;
use farm_auth::{Credentials, KeyFiles, PrivateKey, Secret};
use farm_consensus::{CallError, Client, Denied, DialError, Gate, Link, dial_admission};
use farm_core::apply::LEVEL;
use farm_core::keyring::{Roster, SecretUse, Ticket};
use farm_core::{Fact, Problem, fact};
use farm_proto::v1;
use farm_proto::v1::admission_client::AdmissionClient;
use farm_wire::{Wire, problem_from_wire, required};
use tonic::transport::Channel;

/// Timeout for joining. The member that is asked may have to find the leader first.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(15);
const INVITE: &str = "farmctl node invite";

/// Why a node asks to join.
#[derive(Clone, Copy)]
pub enum JoinCause {
    /// An operator gave it this token.
    Invited(JoinToken),
    /// An operator gave it only the address of a member.
    Command,
    /// It rejoins automatically.
    Rejoin,
}

/// One attempt to join.
pub struct Join<'a> {
    /// The member that is asked.
    pub peer: SocketAddr,
    /// What this node says about itself.
    pub request: v1::JoinRequest,
    /// Has the key and the roster of the new membership after a success.
    pub files: KeyFiles,
    /// The path of the shared secret.
    pub secret_file: &'a Path,
}

impl Join<'_> {
    /// Asks the member to add this node.
    ///
    /// # Errors
    /// `peer_unreachable`, `wrong_peer`, or the member's refusal.
    pub async fn run(&self, cause: JoinCause) -> Result<v1::JoinResponse, Problem> {
        let known =
            || Ok::<_, Problem>(self.files.roster()?.filter(|roster| roster.secret != SecretUse::Required));
        match cause {
            JoinCause::Invited(token) => self.with_token(&token).await,
            JoinCause::Rejoin => match known()? {
                Some(roster) => self.with_own_key(&roster).await,
                None => self.with_secret().await,
            },
            JoinCause::Command => {
                let Some(roster) = known()? else { return self.with_secret().await };
                // The operator may be moving this node to another cluster.
                let is_stranger = |p: &Problem| ["wrong_peer", "not_invited"].contains(&&*p.code);
                match self.with_own_key(&roster).await {
                    Err(problem) if is_stranger(&problem) && self.has_secret() => self.with_secret().await,
                    done => done,
                }
            }
        }
    }

    async fn with_token(&self, token: &JoinToken) -> Result<v1::JoinResponse, Problem> {
        let key = self.files.next_key()?;
        let connection = dial_admission(&key, self.peer).await.map_err(|e| self.not_dialled(&e))?;
        if !token.is_from(&connection.1.peer) {
            return Err(
                self.wrong_peer(&fact!("peer_not_inviter", "is not the server that created the token"))
            );
        }
        self.ask(connection, &key, Ticket::Invitation, Some(token.join_key())).await
    }

    async fn with_own_key(&self, roster: &Roster) -> Result<v1::JoinResponse, Problem> {
        let key = self.files.key()?;
        let connection = dial_admission(&key, self.peer).await.map_err(|e| self.not_dialled(&e))?;
        if roster.owner(&connection.1.peer).is_none() {
            return Err(self.wrong_peer(&fact!(
                "peer_key_unknown",
                "has a key that this node does not know: this node needs an invitation"
            )));
        }
        self.ask(connection, &key, Ticket::OwnKey, None).await
    }

    async fn with_secret(&self) -> Result<v1::JoinResponse, Problem> {
        let (secret, key) = (self.load_secret()?, self.files.next_key()?);
        let joined = match dial_admission(&key, self.peer).await {
            Ok(connection) => self.ask(connection, &key, Ticket::Secret, Some(secret.join_key())).await,
            Err(DialError::NoTls(_)) => return self.without_tls(secret, key).await,
            Err(DialError::Unreachable(error)) => return Err(self.unreachable(&error)),
        };
        match joined {
            Err(problem) if problem.code == "secret_in_use" => self.without_tls(secret, key).await,
            Err(problem) if problem.code == Denied::WrongProof.code() => Err(self.wrong_secret()),
            done => done,
        }
    }

    async fn ask(
        &self,
        (mut client, session): (AdmissionClient<Channel>, Session),
        key: &PrivateKey,
        ticket: Ticket,
        join_key: Option<JoinKey>,
    ) -> Result<v1::JoinResponse, Problem> {
        let request = v1::AdmitRequest {
            join: Some(self.request.clone()),
            key: Some(key.public().to_wire()),
            ticket: ticket.to_wire(),
            proof: join_key.map(|key| key.prove(Side::Newcomer, &session)).unwrap_or_default().into(),
        };
        let answer = tokio::time::timeout(JOIN_TIMEOUT, client.admit(request))
            .await
            .map_err(|e| self.unreachable(&e))?;
        let answer = answer.map_err(|status| self.unreachable(&status.message()))?.into_inner();
        let joined = accepted(answer.joined.unwrap_or_default())?;
        if join_key.is_some_and(|key| !key.verify(Side::Member, &session, &answer.proof)) {
            return Err(
                self.wrong_peer(&fact!("peer_unproven", "cannot prove that it belongs to the cluster"))
            );
        }
        self.files
            .save(&required("AdmitResponse.roster", answer.roster).map_err(|e| bad_answer(self.peer, &e))?)?;
        if ticket != Ticket::OwnKey {
            self.files.use_next_key()?;
        }
        Ok(joined)
    }

    /// Joins a cluster that still uses its shared secret.
    async fn without_tls(&self, secret: Secret, key: PrivateKey) -> Result<v1::JoinResponse, Problem> {
        let (peer, request) = (self.peer, self.request.clone());
        let gate = Gate::outsider(LEVEL, Credentials::new(key, Some(secret), Roster::default()));
        let mut link = Link::new(gate, None, [peer].into_iter().collect());
        let answer =
            link.call(JOIN_TIMEOUT, |mut client: Client| async move { client.join(request).await }).await;
        let joined = accepted(answer.map_err(|error| match error {
            CallError::Status { status, .. } => {
                let fact = fact!(
                    "join_failed",
                    "{peer} could not add this node: {error}",
                    peer,
                    error = status.message()
                );
                Problem::new("not_joined", fact, format!("farmctl node join {peer}"))
            }
            CallError::Refused { code, .. } if code == Denied::WrongProof.code() => self.wrong_secret(),
            CallError::Refused { code, reason, .. } => {
                let fact = fact!(
                    "join_refused",
                    "{peer} refuses this node ({code}): {why}",
                    peer,
                    code,
                    why = reason
                );
                Problem::new("peer_refused", fact, format!("farmctl help {code}"))
            }
            other => self.unreachable(&other),
        })?)?;
        self.files.save(&Roster::default())?;
        self.files.use_next_key().map(|()| joined)
    }

    /// systemd gives a witness a blank file if there is none.
    fn has_secret(&self) -> bool {
        self.secret_file.exists() && !std::fs::read(self.secret_file).is_ok_and(|b| b.trim_ascii().is_empty())
    }

    fn load_secret(&self) -> Result<Secret, Problem> {
        if !self.has_secret() {
            let fact = fact!(
                "join_without_proof",
                "this node has neither a token nor the shared secret {path}: create an invitation on {peer}",
                path = self.secret_file.display(),
                peer = self.peer.ip()
            );
            return Err(Problem::new("secret_missing", fact, INVITE));
        }
        Secret::load(self.secret_file).map_err(|problem| match &*problem.code {
            "secret_missing" | "secret_short" => Problem { cure: self.copy_secret(), ..problem },
            _ => problem,
        })
    }

    /// The command that copies the secret from the member. scp needs brackets around IPv6 addresses.
    fn copy_secret(&self) -> String {
        let (ip, path) = (self.peer.ip(), self.secret_file.display());
        if ip.is_ipv4() { format!("scp {ip}:{path} {path}") } else { format!("scp [{ip}]:{path} {path}") }
    }

    fn wrong_secret(&self) -> Problem {
        let shown = self.secret_file.display();
        let fact = fact!(
            "join_wrong_secret",
            "{peer} refuses this node: {shown} differs from the cluster's secret",
            peer = self.peer,
            shown
        );
        Problem::new("peer_refused", fact, self.copy_secret())
    }

    fn wrong_peer(&self, fault: &Fact) -> Problem {
        Problem::new("wrong_peer", fact!("with_fault", "{name} {fault}", name = self.peer, fault), INVITE)
    }

    fn not_dialled(&self, error: &DialError) -> Problem {
        match error {
            DialError::Unreachable(error) => self.unreachable(error),
            DialError::NoTls(_) => self.wrong_peer(&fact!(
                "peer_without_keys",
                "is not the peer port of a cluster that uses keys: {error}",
                error
            )),
        }
    }

    fn unreachable(&self, why: &dyn Display) -> Problem {
        Problem::new(
            "peer_unreachable",
            fact!("join_unreachable", "no member responds at {peer}: {why}", peer = self.peer, why),
            "farmd doctor",
        )
    }
}

fn accepted(mut answer: v1::JoinResponse) -> Result<v1::JoinResponse, Problem> {
    answer.refused.take().map_or(Ok(answer), |refused| Err(problem_from_wire(refused)))
}

/// `peer` has accepted this node, but its answer is invalid.
pub fn bad_answer(peer: SocketAddr, what: &dyn Display) -> Problem {
    let fact = fact!("bad_answer", "{peer} sent an answer that this version cannot read: {what}", peer, what);
    Problem::new("bad_answer", fact, "farmctl version")
}
