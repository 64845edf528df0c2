//! The members' public keys, and the data keys that encrypt module files. The core only keeps them; `farm-auth` has the
//! cryptography.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::id::{ClusterId, Generation, NodeId};
use crate::model::{ModuleName, Node, Role};
use crate::state::ClusterState;

/// The Ed25519 public key that a node shows in TLS.
pub type TlsKey = [u8; 32];

/// The public keys of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeKey {
    /// Identifies the node.
    pub tls: TlsKey,
    /// X25519, for lease keys and to receive the data keys.
    pub exchange: [u8; 32],
}

/// What the shared secret file is still good for.
///
/// ```text
/// an upgraded cluster: Required ── Use ──▶ Accepted ── EndSecret ───────────────────────────▶ Ended
/// a new cluster:                           JoinOnly ── EndSecret, an invitation, a removal ──▶ Ended
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum SecretUse {
    /// Nodes call each other with it, without encryption.
    #[default]
    Required,
    /// Nodes call with their keys, and still accept the secret from a node that lags.
    Accepted,
    /// It replaces an invitation, for scripts that copy it to new nodes.
    JoinOnly,
    /// Nothing.
    Ended,
}

impl SecretUse {
    /// Whether calls and lease datagrams are accepted with the secret alone.
    #[must_use]
    pub const fn authenticates(self) -> bool {
        match self {
            Self::Required | Self::Accepted => true,
            Self::JoinOnly | Self::Ended => false,
        }
    }
}

/// The data keys, encrypted for each of some servers. A key is never dropped, so older revisions stay readable.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct DataKeys {
    /// How many keys there are. The last one is used for new data.
    pub count: u32,
    /// All of them, for the owner of each node key.
    pub wrapped: BTreeMap<NodeKey, Arc<[u8]>>,
}

/// The keys in the replicated state. The default is that of a cluster that only has its shared secret.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Keyring {
    /// What the shared secret is still good for.
    pub secret: SecretUse,
    /// The members' keys. A member without one has been shut out.
    pub nodes: BTreeMap<NodeId, NodeKey>,
    /// The data keys.
    pub data: DataKeys,
    /// Log entries up to this index may contain unencrypted module files; 0 if there are none.
    pub clear_until: u64,
}

impl Keyring {
    /// The member that has `key`.
    #[must_use]
    pub fn owner(&self, key: &TlsKey) -> Option<NodeId> {
        self.nodes.iter().find(|(_, listed)| listed.tls == *key).map(|(id, _)| *id)
    }

    /// Whether a removed server knows the newest data key.
    #[must_use]
    pub fn needs_new_data_key(&self) -> bool {
        self.data.wrapped.keys().any(|key| self.owner(&key.tls).is_none())
    }
}

/// What entitles a node to join.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Ticket {
    /// The token of `farmctl node invite`.
    Invitation,
    /// The shared secret file.
    Secret,
    /// The key of its previous membership.
    OwnKey,
}

/// A node that joins with its key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Newcomer {
    /// Its record.
    pub node: Node,
    /// Its key.
    pub key: NodeKey,
    /// What it has proved to the member that proposes it.
    pub ticket: Ticket,
    /// The data keys for it, if it is a server with a new key.
    pub data: DataKeys,
}

/// A change of the [`Keyring`]. The first four are the steps of `farmctl cluster secure`, in this order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum KeyChange {
    /// Members accept these keys from now on.
    List(BTreeMap<NodeId, NodeKey>),
    /// Members call with their keys, and encrypt with this first data key.
    Use(DataKeys),
    /// Replaces the content of the revision with this number by its encrypted form.
    Seal(ModuleName, u64, Arc<[u8]>),
    /// The shared secret no longer counts.
    EndSecret,
    /// Adds a data key that removed servers do not know.
    Rotate(DataKeys),
    /// Drops the key of a leaving node without waiting for its clients.
    ShutOut(NodeId),
}

/// The keys that a node accepts. It is derived from the state, but stored and exchanged separately, because a node needs it
/// before it can receive the log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Roster {
    /// The cluster.
    pub cluster: ClusterId,
    /// The generation of the state.
    pub generation: Generation,
    /// The index of a log entry after which the state had this roster.
    pub index: u64,
    /// What the shared secret is still good for.
    pub secret: SecretUse,
    /// The members that have keys.
    pub members: BTreeMap<NodeId, (NodeKey, Role)>,
}

impl Roster {
    /// The member that has `key`, and its role.
    #[must_use]
    pub fn owner(&self, key: &TlsKey) -> Option<(NodeId, Role)> {
        self.members.iter().find(|(_, (listed, _))| listed.tls == *key).map(|(id, (_, role))| (*id, *role))
    }

    /// Whether this roster is later than `known`. One without keys never is: it comes from the start of the log.
    #[must_use]
    pub fn supersedes(&self, known: &Self) -> bool {
        let later =
            self.cluster == known.cluster && (self.generation, self.index) > (known.generation, known.index);
        !self.members.is_empty() && (later || known.members.is_empty())
    }

    /// What the owner of `key`, who has this roster, must adopt when a member answers with `theirs`. That is `theirs`, unless
    /// both have continued alone and an operator has removed this node there. The removal then wins against a higher generation,
    /// because the other side refuses this node and would never yield.
    #[must_use]
    pub fn reconciled(mut self, theirs: Self, key: &TlsKey) -> Self {
        let (ours, other) = (self.generation, theirs.generation);
        let both_alone = self.cluster == theirs.cluster && other < ours && other.number == ours.number;
        let removed = theirs.secret == SecretUse::Ended && other.lonely == 0 && theirs.owner(key).is_none();
        if !(both_alone && removed && self.owner(key).is_some_and(|(id, _)| id == ours.survivor)) {
            return theirs;
        }
        self.members.remove(&ours.survivor);
        Self { index: u64::MAX, ..self }
    }

    /// Whether both differ at most in their index.
    #[must_use]
    pub fn agrees_with(&self, other: &Self) -> bool {
        (self.generation, self.secret, &self.members) == (other.generation, other.secret, &other.members)
    }
}

impl ClusterState {
    /// The roster of this state, whose last entry has `index`.
    #[must_use]
    pub fn roster(&self, index: u64) -> Roster {
        let members =
            self.keyring.nodes.iter().filter_map(|(id, key)| Some((*id, (*key, self.nodes.get(id)?.role))));
        Roster {
            cluster: self.cluster,
            generation: self.generation,
            index,
            secret: self.keyring.secret,
            members: members.collect(),
        }
    }

    /// The keys of the members that may know the data keys.
    pub fn server_keys(&self) -> impl Iterator<Item = NodeKey> {
        let servers = self.nodes.values().filter(|node| node.role == Role::Server);
        servers.filter_map(|node| self.keyring.nodes.get(&node.id).copied())
    }
}
