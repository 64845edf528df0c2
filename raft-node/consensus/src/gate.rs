//! Checks every message between nodes, and every answer: sender, cluster, generation, and the run of both stores.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use farm_auth::Credentials;
use farm_core::id::{ClusterId, FeatureLevel, Generation, NodeId};
use farm_core::keyring::{Roster, SecretUse, TlsKey};
use farm_core::model::Role;
use farm_core::run::{Extent, Mark, Run};
use tokio::sync::watch;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::denied::Denied;
use crate::dial::Authentication;
use crate::listener::Origin;
use crate::runs::{OwnStore, Runs};

const CLUSTER: &str = "farm-cluster";
const GENERATION: &str = "farm-generation";
const NODE: &str = "farm-node";
/// The current run of the sender's store; see [`Runs`].
const RUN: &str = "farm-run";
/// The extent of the sender's store when that run began.
const BEGAN: &str = "farm-began";
/// The durable, committed extent of the sender's store.
const HOLDS: &str = "farm-holds";
/// The node that a message is for.
const TO: &str = "farm-to";
/// The newest run of that node that the sender has seen.
const TO_RUN: &str = "farm-to-run";
/// A run of that node that the sender has rejected.
const NOT_RUN: &str = "farm-not-run";
const LEVEL: &str = "farm-level";
const PROOF: &str = "farm-proof";

/// The sender of an admitted message. `member` is set unless the sender is about to join.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    /// The sender; `None` before it is a member.
    pub node: Option<NodeId>,
    /// Newest feature level it knows.
    pub level: FeatureLevel,
    /// Whether it named this cluster (and generation).
    pub member: bool,
    /// Whether it showed the key of a witness.
    pub witness: bool,
}

/// Adds this node's credentials to outgoing messages, and checks those of incoming ones. Clones share their state.
#[derive(Clone)]
pub struct Gate {
    inner: Arc<Inner>,
}

struct Inner {
    me: Option<NodeId>,
    cluster: Option<ClusterId>,
    level: FeatureLevel,
    credentials: Credentials,
    rosters: watch::Receiver<Roster>,
    /// See [`Gate::take_contact`].
    contact: AtomicBool,
    /// The address at which each node last answered a call.
    answered_at: Mutex<BTreeMap<NodeId, SocketAddr>>,
    generation: watch::Sender<Generation>,
    runs: Runs,
    trouble: watch::Sender<Option<Denied>>,
    /// The address of a caller that showed a higher generation.
    told_by: Mutex<Option<IpAddr>>,
    /// The members that have checked and accepted the current run of this node's store.
    verified_by: watch::Sender<BTreeSet<NodeId>>,
    /// Set while a tie-break is being decided. No Raft responses are sent then.
    muted: AtomicBool,
    /// Like `muted`, for a node that started alone.
    start_alone: AtomicBool,
    refused: AtomicU64,
    /// The last entry of the log that was committed before this node had it, or before it started.
    late: AtomicU64,
}

impl Gate {
    /// For a member.
    #[must_use]
    pub fn new(
        me: NodeId,
        cluster: ClusterId,
        level: FeatureLevel,
        credentials: Credentials,
        generation: Generation,
        runs: Runs,
    ) -> Self {
        Self::with(Some(me), Some(cluster), level, credentials, generation, runs)
    }

    /// For a node that asks to join with the shared secret: it names no cluster, and may call `Join` only.
    #[must_use]
    pub fn outsider(level: FeatureLevel, credentials: Credentials) -> Self {
        Self::with(None, None, level, credentials, Generation::default(), Runs::default())
    }

    fn with(
        me: Option<NodeId>,
        cluster: Option<ClusterId>,
        level: FeatureLevel,
        credentials: Credentials,
        generation: Generation,
        runs: Runs,
    ) -> Self {
        let (generation, _) = watch::channel(generation);
        let (trouble, _) = watch::channel(None);
        Self {
            inner: Arc::new(Inner {
                me,
                cluster,
                level,
                rosters: credentials.rosters(),
                credentials,
                contact: AtomicBool::new(false),
                answered_at: Mutex::default(),
                generation,
                runs,
                trouble,
                told_by: Mutex::default(),
                verified_by: watch::Sender::default(),
                muted: AtomicBool::new(false),
                start_alone: AtomicBool::new(false),
                refused: AtomicU64::new(0),
                late: AtomicU64::new(0),
            }),
        }
    }

    /// The cluster; `None` for a node that asks to join.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.inner.cluster
    }

    /// The keys of this node.
    #[must_use]
    pub fn credentials(&self) -> &Credentials {
        &self.inner.credentials
    }

    /// How a call to `to` is authenticated; `None` if that node has no key.
    pub(crate) fn authentication(&self, to: Option<NodeId>) -> Option<Authentication> {
        let roster = self.inner.rosters.borrow();
        if roster.secret == SecretUse::Required {
            return Some(Authentication::Secret);
        }
        roster.members.get(&to?).map(|(key, _)| Authentication::Key(key.tls))
    }

    /// Takes the roster of another member. If its generation is higher, this node must rejoin, unless it was removed.
    pub(crate) fn adopt(&self, roster: Roster) {
        let own = self.credentials();
        own.adopt(own.roster().reconciled(roster, &own.key().public().tls));
        let (theirs, ours) = (self.inner.rosters.borrow().generation, self.generation());
        if theirs > ours && !self.credentials().is_shut_out() {
            self.inner.trouble.send_replace(Some(Denied::HigherGeneration { theirs, ours }));
        }
    }

    /// Records that `node` has answered a call at `address`.
    pub(crate) fn note_answer(&self, node: NodeId, address: SocketAddr) {
        self.inner.answered_at.lock().unwrap_or_else(PoisonError::into_inner).insert(node, address);
    }

    /// The address at which `node` last answered a call.
    pub(crate) fn answered_at(&self, node: NodeId) -> Option<SocketAddr> {
        self.inner.answered_at.lock().unwrap_or_else(PoisonError::into_inner).get(&node).copied()
    }

    /// Records that an append was received or answered.
    pub(crate) fn note_contact(&self) {
        self.inner.contact.store(true, Ordering::Relaxed);
    }

    /// Whether there was an append since the last call.
    pub(crate) fn take_contact(&self) -> bool {
        self.inner.contact.swap(false, Ordering::Relaxed)
    }

    /// The generation that this node sends with its messages.
    #[must_use]
    pub fn generation(&self) -> Generation {
        *self.inner.generation.borrow()
    }

    /// Adopts `generation` if it is higher. It must already be durable.
    pub(crate) fn raise(&self, generation: Generation) {
        self.inner.generation.send_if_modified(|now| {
            let higher = generation > *now;
            if higher {
                *now = generation;
            }
            higher
        });
    }

    /// Marks the entries up to `index` as late: other nodes have already applied them.
    pub(crate) fn catch_up_to(&self, index: u64) {
        self.inner.late.fetch_max(index, Ordering::Relaxed);
    }

    /// Whether the entry with this index is applied later than by others, or again.
    pub(crate) fn is_late(&self, index: u64) -> bool {
        index <= self.inner.late.load(Ordering::Relaxed)
    }

    /// Suppresses (`true`) or resumes Raft responses. Every entry that a peer may count as replicated here was then in
    /// the log before this call.
    pub fn mute(&self, muted: bool) {
        self.inner.muted.store(muted, Ordering::SeqCst);
    }

    /// Like [`Gate::mute`], for a node that started alone and is about to serve. The flag is separate so that an idle
    /// tie-break does not clear it.
    pub fn mute_for_start_alone(&self, muted: bool) {
        self.inner.start_alone.store(muted, Ordering::SeqCst);
    }

    /// Whether the answers of Raft are held back, because a tie-break is being decided.
    #[must_use]
    pub fn is_muted(&self) -> bool {
        self.inner.muted.load(Ordering::SeqCst) || self.inner.start_alone.load(Ordering::SeqCst)
    }

    /// Rejects the current run of `node`, because its log lost entries while it was running. Later messages inform it.
    pub(crate) fn reject_run(&self, node: NodeId) {
        tracing::error!(%node, "the log of this node lost entries that it had acknowledged: it must rejoin");
        self.inner.runs.reject_run(node);
    }

    /// The runs of the members' stores.
    #[must_use]
    pub fn runs(&self) -> &Runs {
        &self.inner.runs
    }

    /// Subscribes to the reason why this node cannot take part: a peer has a higher generation, or the store is a copy.
    /// The node must then stop accepting clients.
    #[must_use]
    pub fn trouble(&self) -> watch::Receiver<Option<Denied>> {
        self.inner.trouble.subscribe()
    }

    /// The address from which a member of a higher generation has called. It may be one that this node did not know.
    #[must_use]
    pub fn told_by(&self) -> Option<IpAddr> {
        *self.inner.told_by.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The members that have checked and accepted the current run of this node's store. Each has named the run in a
    /// request, or answered a request from it.
    #[must_use]
    pub fn verified_by(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.inner.verified_by.subscribe()
    }

    /// Writes the identity of this node into the metadata of a message or answer.
    pub(crate) fn stamp(&self, metadata: &mut MetadataMap) {
        let inner = &self.inner;
        let mut put = |key: &'static str, text: String| {
            metadata.insert(key, text.parse().expect("hex, digits and the proof are printable ASCII"));
        };
        if let Some(cluster) = inner.cluster {
            put(CLUSTER, hex(&cluster));
            put(GENERATION, generation_text(self.generation()));
        }
        if let Some(me) = inner.me {
            put(NODE, me.to_string());
        }
        if let Some(Mark { run, began, holds }) = inner.runs.own().map(OwnStore::mark) {
            put(RUN, run.to_string());
            put(BEGAN, began.to_string());
            put(HOLDS, holds.to_string());
        }
        put(LEVEL, inner.level.to_string());
        if let Some(secret) = inner.credentials.secret() {
            put(PROOF, secret.peer_proof());
        }
    }

    /// Validates the metadata of a request or response. A higher generation is also shown by [`Gate::trouble`].
    fn check(
        &self,
        metadata: &MetadataMap,
        by: Authentication,
        from: Option<SocketAddr>,
    ) -> Result<Caller, Denied> {
        let verdict = self.validate(metadata, by);
        if let Err(denied @ Denied::HigherGeneration { .. }) = &verdict {
            if let Some(from) = from {
                *self.inner.told_by.lock().unwrap_or_else(PoisonError::into_inner) = Some(from.ip());
            }
            self.inner.trouble.send_replace(Some(denied.clone()));
        }
        verdict
    }

    /// Validates the metadata of the response to a request for `to`.
    ///
    /// # Errors
    /// As [`Gate::check`], or [`Denied::WrongNode`].
    pub(crate) fn check_answer(
        &self,
        to: Option<NodeId>,
        by: Authentication,
        metadata: &MetadataMap,
    ) -> Result<(), Denied> {
        let caller = self.check(metadata, by, None)?;
        same_node(to, caller.node)?;
        // The request named this node's run, so a response means that the peer accepts it.
        self.mark_verified(&caller);
        Ok(())
    }

    /// Builds the response to a refused caller. It includes this node's generation if the caller is authenticated.
    fn refuse(&self, denied: &Denied) -> Status {
        let mut status = denied.status();
        match denied {
            Denied::WrongProof | Denied::WrongKey => {}
            Denied::WrongCluster { .. }
            | Denied::WrongNode { .. }
            | Denied::Copied { .. }
            | Denied::LowerGeneration { .. }
            | Denied::HigherGeneration { .. }
            | Denied::Unreadable { .. } => self.stamp(status.metadata_mut()),
        }
        status
    }

    /// Logs only the 1st, 2nd, 4th, 8th ... refusal, because a refused peer retries every 50 ms.
    fn log_refused(&self, denied: &Denied, from: SocketAddr) {
        let count = self.inner.refused.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_power_of_two() {
            tracing::warn!(code = denied.code(), %from, count, "the peer was refused: {denied}");
        }
    }

    fn validate(&self, metadata: &MetadataMap, by: Authentication) -> Result<Caller, Denied> {
        // An unreadable id must not be reported before authentication, because that answer is stamped.
        let node = number(metadata, NODE).ok().flatten().map(NodeId);
        let listed = match by {
            Authentication::Secret => self.check_proof(metadata).map(|()| None)?,
            Authentication::Key(key) => Some(self.check_key(&key, node)?),
        };
        let level = number(metadata, LEVEL)?.and_then(|n| u32::try_from(n).ok());
        let member = self.check_cluster(metadata)?;
        if let Some(node) = node.filter(|_| member) {
            if listed.is_some_and(|(id, _)| node < id) {
                // The owner of this key has rejoined since, so the sender has an old copy of its store.
                return Err(Denied::Copied { node });
            }
            self.check_sender_run(node, metadata)?;
        }
        let level = FeatureLevel(level.ok_or(Denied::Unreadable { field: LEVEL })?);
        Ok(Caller { node, level, member, witness: listed.is_some_and(|(_, role)| role == Role::Witness) })
    }

    fn check_proof(&self, metadata: &MetadataMap) -> Result<(), Denied> {
        let (theirs, secret) = text(metadata, PROOF)
            .ok()
            .flatten()
            .zip(self.credentials().secret())
            .ok_or(Denied::WrongProof)?;
        // Hashes are compared in constant time.
        let same = blake3::hash(theirs.as_bytes()) == blake3::hash(secret.peer_proof().as_bytes());
        if same { Ok(()) } else { Err(Denied::WrongProof) }
    }

    /// The owner of `key`. It may claim an id that is not in the roster, because a node keeps its key when it rejoins.
    fn check_key(&self, key: &TlsKey, claimed: Option<NodeId>) -> Result<(NodeId, Role), Denied> {
        let roster = self.inner.rosters.borrow();
        let (owner, claimed) = roster.owner(key).zip(claimed).ok_or(Denied::WrongKey)?;
        if claimed == owner.0 || !roster.members.contains_key(&claimed) {
            Ok(owner)
        } else {
            Err(Denied::WrongKey)
        }
    }

    /// Checks the run of the sender's store. Older builds send none, and are accepted.
    fn check_sender_run(&self, node: NodeId, metadata: &MetadataMap) -> Result<(), Denied> {
        let Some(run) = text(metadata, RUN)? else { return Ok(()) };
        let run = run.parse().map_err(|()| Denied::Unreadable { field: RUN })?;
        let extent = |field: &'static str| {
            let extent = text(metadata, field)?.map(str::parse::<Extent>).transpose();
            extent.map_err(|()| Denied::Unreadable { field })
        };
        let (me, runs) = (self.inner.me, &self.inner.runs);
        let admitted = match (extent(BEGAN)?, extent(HOLDS)?) {
            (Some(began), Some(holds)) => runs.hear(me, node, &Mark { run, began, holds }),
            (began, _) => runs.admits(me, node, run, began),
        };
        if admitted { Ok(()) } else { Err(Denied::Copied { node }) }
    }

    /// Fails if the sender has seen another copy of this node's store, or more data than it now holds. This node's
    /// votes and acknowledgements cannot be trusted then.
    fn check_own_run(&self, caller: &Caller, metadata: &MetadataMap) -> Result<(), Denied> {
        let run = |field: &'static str| {
            let run = text(metadata, field)?.map(str::parse::<Run>).transpose();
            run.map_err(|()| Denied::Unreadable { field })
        };
        let (newest, refused) = (run(TO_RUN)?, run(NOT_RUN)?);
        let (Some(node), Some(own)) = (self.inner.me, self.inner.runs.own().map(|own| own.mark().run)) else {
            return Ok(());
        };
        let replaced = newest.is_some_and(|run| run != own && run.number >= own.number);
        if replaced || refused == Some(own) {
            self.inner.trouble.send_replace(Some(Denied::Copied { node }));
            return Err(Denied::Copied { node });
        }
        if newest == Some(own) {
            self.mark_verified(caller);
        }
        Ok(())
    }

    /// Records that a member has checked and accepted this node's run.
    fn mark_verified(&self, by: &Caller) {
        if let Some(node) = by.node.filter(|_| by.member) {
            self.inner.verified_by.send_if_modified(|verified_by| verified_by.insert(node));
        }
    }

    /// Handles a refusal of this node with `code`, if the peer belongs to this cluster.
    pub(crate) fn refused(&self, code: &str, by: Authentication, metadata: &MetadataMap) {
        // `check` itself records the only error that matters here, a higher generation.
        let known = self.check(metadata, by, None).is_ok_and(|peer| peer.member);
        let Some(node) = self.inner.me.filter(|_| known) else { return };
        let copied = Denied::Copied { node };
        if code == copied.code() {
            self.inner.trouble.send_replace(Some(copied));
        }
    }

    fn check_cluster(&self, metadata: &MetadataMap) -> Result<bool, Denied> {
        let (Some(ours), Some(theirs)) = (self.inner.cluster.as_ref().map(hex), text(metadata, CLUSTER)?)
        else {
            // One of the two is about to join.
            return Ok(false);
        };
        if ours != theirs {
            return Err(Denied::WrongCluster { theirs: theirs.to_owned(), ours });
        }
        let theirs = text(metadata, GENERATION)?.and_then(parse_generation);
        same_generation(self.generation(), theirs.ok_or(Denied::Unreadable { field: GENERATION })?)?;
        Ok(true)
    }
}

fn same_generation(ours: Generation, theirs: Generation) -> Result<(), Denied> {
    match theirs.cmp(&ours) {
        std::cmp::Ordering::Less => Err(Denied::LowerGeneration { theirs, ours }),
        std::cmp::Ordering::Greater => Err(Denied::HigherGeneration { theirs, ours }),
        std::cmp::Ordering::Equal => Ok(()),
    }
}

impl Interceptor for Gate {
    /// On a server: admits or refuses. [`Caller`] is added to the extensions of what is admitted.
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let origin = Origin::of(&request)?;
        let by = origin.session.map_or(Authentication::Secret, |session| Authentication::Key(session.peer));
        let admitted = self.check(request.metadata(), by, Some(origin.address)).and_then(|caller| {
            let meant = number(request.metadata(), TO)?.map(NodeId);
            same_node(meant, self.inner.me)?;
            self.check_own_run(&caller, request.metadata()).map(|()| caller)
        });
        let caller = admitted.map_err(|denied| {
            self.log_refused(&denied, origin.address);
            self.refuse(&denied)
        })?;
        request.extensions_mut().insert(caller);
        Ok(request)
    }
}

/// A message without an addressee is for any node.
fn same_node(meant: Option<NodeId>, ours: Option<NodeId>) -> Result<(), Denied> {
    match (meant, ours) {
        (Some(meant), Some(ours)) if meant != ours => Err(Denied::WrongNode { meant, ours }),
        _ => Ok(()),
    }
}

/// A client interceptor that adds this node's identity and the recipient.
#[derive(Clone)]
pub struct Stamp {
    pub(crate) gate: Gate,
    pub(crate) to: Option<NodeId>,
}

impl Interceptor for Stamp {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        self.gate.stamp(request.metadata_mut());
        if let Some(to) = self.to {
            request.metadata_mut().insert(TO, MetadataValue::from(to.0));
            let runs = &self.gate.inner.runs;
            for (key, run) in [(TO_RUN, runs.newest(to)), (NOT_RUN, runs.lacking(to))] {
                let text = run.map(|run| run.to_string().parse().expect("digits are printable ASCII"));
                text.and_then(|text| request.metadata_mut().insert(key, text));
            }
        }
        Ok(request)
    }
}

fn text<'a>(metadata: &'a MetadataMap, key: &'static str) -> Result<Option<&'a str>, Denied> {
    metadata.get(key).map(|v| v.to_str().map_err(|_| Denied::Unreadable { field: key })).transpose()
}

fn number(metadata: &MetadataMap, key: &'static str) -> Result<Option<u64>, Denied> {
    text(metadata, key)?.map(|t| t.parse().map_err(|_| Denied::Unreadable { field: key })).transpose()
}

fn hex(cluster: &ClusterId) -> String {
    cluster.0.iter().map(|b| format!("{b:02x}")).collect()
}

fn generation_text(g: Generation) -> String {
    format!("{}.{}.{}.{:x}", g.number, g.lonely, g.survivor.0, g.nonce)
}

fn parse_generation(text: &str) -> Option<Generation> {
    let mut parts = text.splitn(4, '.');
    let number = parts.next()?.parse().ok()?;
    let lonely = parts.next()?.parse().ok()?;
    let survivor = NodeId(parts.next()?.parse().ok()?);
    let nonce = u64::from_str_radix(parts.next()?, 16).ok()?;
    Some(Generation { number, lonely, survivor, nonce })
}
