//! What a member proves about itself, and what it accepts from others.

use std::collections::BTreeMap;
use std::sync::Arc;

use farm_core::id::NodeId;
use farm_core::keyring::{NodeKey, Roster, SecretUse};
use farm_core::state::Snapshot;
use tokio::sync::watch;

use crate::{PrivateKey, Secret, Vault};

/// The keys of a member. They follow the agreed state; clones share them.
#[derive(Clone)]
pub struct Credentials {
    key: Arc<PrivateKey>,
    secret: Option<Arc<Secret>>,
    roster: watch::Sender<Roster>,
    vault: watch::Sender<Vault>,
}

/// The keys for lease datagrams between this node and one other.
#[derive(Clone, Copy)]
pub struct PairKey {
    /// For datagrams to that node.
    pub send: [u8; 32],
    /// For datagrams from that node.
    pub receive: [u8; 32],
}

/// The keys for all lease datagrams of a node.
#[derive(Clone, Default)]
pub struct LeaseKeys {
    /// The key from the shared secret, while it is accepted.
    pub shared: Option<[u8; 32]>,
    /// Whether this node sends its own requests with `shared`.
    pub sends_shared: bool,
    /// The keys for each member.
    pub pairs: BTreeMap<NodeId, PairKey>,
}

impl Credentials {
    /// Starts with `roster`. `secret` is needed only while the roster accepts it.
    #[must_use]
    pub fn new(key: PrivateKey, secret: Option<Secret>, roster: Roster) -> Self {
        Self {
            key: Arc::new(key),
            secret: secret.map(Arc::new),
            roster: watch::Sender::new(roster),
            vault: watch::Sender::default(),
        }
    }

    /// The key of this node.
    #[must_use]
    pub fn key(&self) -> &PrivateKey {
        &self.key
    }

    /// The shared secret, while calls are accepted with it.
    #[must_use]
    pub fn secret(&self) -> Option<&Secret> {
        self.secret.as_deref().filter(|_| self.roster.borrow().secret.authenticates())
    }

    /// The current roster.
    #[must_use]
    pub fn roster(&self) -> Roster {
        self.roster.borrow().clone()
    }

    /// Subscribes to the roster. A change of its index alone wakes no subscriber.
    #[must_use]
    pub fn rosters(&self) -> watch::Receiver<Roster> {
        self.roster.subscribe()
    }

    /// Whether the cluster uses keys, and this node's is not among them.
    #[must_use]
    pub fn is_shut_out(&self) -> bool {
        let roster = self.roster.borrow();
        roster.secret != SecretUse::Required && roster.owner(&self.key.public().tls).is_none()
    }

    /// The data keys that this node knows.
    #[must_use]
    pub fn vault(&self) -> Vault {
        self.vault.borrow().clone()
    }

    /// Takes the keys from an applied state. A state that is replayed from the log never brings a removed key back.
    pub fn follow(&self, snapshot: &Snapshot) {
        let data = &snapshot.state.keyring.data;
        if data.count > self.vault().count()
            && let Some(vault) = Vault::unwrap(data, &self.key)
        {
            self.vault.send_replace(vault);
        }
        self.adopt(snapshot.state.roster(snapshot.last_applied.index));
    }

    /// Uses `roster` from now on, if it is later than the current one.
    pub fn adopt(&self, roster: Roster) {
        self.roster.send_if_modified(|known| {
            roster.supersedes(known) && !std::mem::replace(known, roster).agrees_with(known)
        });
    }

    /// Derives the keys for lease datagrams. No member can derive those of two others.
    #[must_use]
    pub fn lease_keys(&self) -> LeaseKeys {
        let (roster, own) = (self.roster(), self.key.public());
        let pair = |other: &NodeKey| {
            let shared = self.key.agree(&other.exchange)?;
            let key = |from: &NodeKey, to: &NodeKey| {
                blake3::derive_key("farm 2026 lease pair v1", [shared, from.tls, to.tls].as_flattened())
            };
            Some(PairKey { send: key(&own, other), receive: key(other, &own) })
        };
        LeaseKeys {
            shared: self.secret().map(Secret::lease_key),
            sends_shared: roster.secret == SecretUse::Required,
            pairs: roster.members.iter().filter_map(|(id, (key, _))| Some((*id, pair(key)?))).collect(),
        }
    }
}
