//! Commands about keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::nodes::busy;
use super::{Done, NO_EVENT, ensure, happened};
use crate::event::Kind;
use crate::id::{EntryId, NodeId};
use crate::keyring::{DataKeys, KeyChange, Newcomer, NodeKey, SecretUse, Ticket};
use crate::model::{Membership, ModuleName, Node, Role};
use crate::state::ClusterState;
use crate::{Problem, fact};

impl ClusterState {
    /// Refuses what is unsafe while nodes accept the shared secret.
    ///
    /// # Errors
    /// `secret_in_use`.
    pub fn ensure_secured(&self) -> Result<(), Problem> {
        ensure(!self.keyring.secret.authenticates(), secret_in_use)
    }

    /// Checks that `ticket` entitles `node` to join with `key`.
    ///
    /// # Errors
    /// `secret_in_use` if the cluster does not use keys yet, otherwise `not_invited`.
    pub fn check_ticket(&self, node: &Node, key: &NodeKey, ticket: Ticket) -> Result<(), Problem> {
        ensure(self.keyring.secret != SecretUse::Required, secret_in_use)?;
        let owner = self.keyring.owner(&key.tls).and_then(|id| self.nodes.get(&id));
        let is_same = |former: &Node| {
            (&former.name, former.role) == (&node.name, node.role)
                && former.membership != Membership::Leaving
                && self.keyring.nodes[&former.id] == *key
        };
        let entitled = match ticket {
            Ticket::Invitation => owner.is_none(),
            Ticket::Secret => owner.is_none() && self.keyring.secret != SecretUse::Ended,
            Ticket::OwnKey => owner.is_some_and(is_same),
        };
        ensure(entitled, || not_invited(node))
    }

    pub(super) fn node_join_without_key(&mut self, node: &Node, entry: EntryId) -> Done {
        ensure(self.keyring.secret == SecretUse::Required, || not_invited(node))?;
        self.node_join(node, entry)
    }

    pub(super) fn node_admit(&mut self, newcomer: &Newcomer, entry: EntryId) -> Done {
        let Newcomer { node, key, ticket, data } = newcomer;
        self.check_ticket(node, key, *ticket)?;
        let needs_data = node.role == Role::Server && *ticket != Ticket::OwnKey;
        let wrapped = data.wrapped.get(key).filter(|_| needs_data && data.count == self.keyring.data.count);
        ensure(wrapped.is_some() || !needs_data, keys_changed)?;
        let (mut events, id) = self.node_join(node, entry)?;
        // The key of a previous membership ends here: its disk may be anywhere.
        self.keyring.nodes.retain(|id, _| self.nodes.get(id).is_some_and(|other| other.name != node.name));
        self.keyring.nodes.insert(NodeId(entry.index), *key);
        self.keyring.data.wrapped.extend(wrapped.map(|wrapped| (*key, wrapped.clone())));
        if *ticket == Ticket::Invitation {
            self.end_joining_by_secret();
        }
        events.extend(self.access.follow_join(&node.name, *ticket));
        Ok((events, id))
    }

    /// A removed node may have the secret, and a cluster that uses invitations does not need it.
    pub(super) fn end_joining_by_secret(&mut self) {
        if self.keyring.secret == SecretUse::JoinOnly {
            self.keyring.secret = SecretUse::Ended;
        }
    }

    pub(super) fn change_keys(&mut self, change: &KeyChange, entry: EntryId) -> Done {
        match change {
            KeyChange::List(keys) => self.list_keys(keys),
            KeyChange::Use(data) => self.use_keys(data),
            KeyChange::Seal(module, number, content) => self.seal_revision(module, *number, content),
            KeyChange::EndSecret => self.end_secret(entry),
            KeyChange::Rotate(data) => {
                self.ensure_secured()?;
                self.add_data_key(data)?;
                happened(Kind::DataKeyReplaced)
            }
            KeyChange::ShutOut(node) => self.shut_out(*node),
        }
    }

    fn list_keys(&mut self, keys: &BTreeMap<NodeId, NodeKey>) -> Done {
        ensure(
            self.keyring.secret == SecretUse::Required && keys.keys().eq(self.nodes.keys()),
            keys_changed,
        )?;
        let mut seen = BTreeSet::new();
        if let Some((id, _)) = keys.iter().find(|(_, key)| !seen.insert(key.tls)) {
            let name = self.name_of(*id);
            let fact = fact!(
                "key_not_unique",
                "{name} has the same key as another node: delete node.key in its data directory, and restart it",
                name
            );
            return Err(Problem::new("key_taken", fact, format!("farmctl node restart {name}")));
        }
        self.keyring.nodes.clone_from(keys);
        NO_EVENT
    }

    fn use_keys(&mut self, data: &DataKeys) -> Done {
        let complete = self.keyring.nodes.keys().eq(self.nodes.keys());
        ensure(self.keyring.secret == SecretUse::Required && complete, keys_changed)?;
        self.add_data_key(data)?;
        self.keyring.secret = SecretUse::Accepted;
        NO_EVENT
    }

    fn add_data_key(&mut self, data: &DataKeys) -> Result<(), Problem> {
        let servers: BTreeSet<NodeKey> = self.server_keys().collect();
        ensure(data.count == self.keyring.data.count + 1 && data.wrapped.keys().eq(&servers), keys_changed)?;
        self.keyring.data.clone_from(data);
        Ok(())
    }

    /// Does nothing if the revision was dropped in the meantime.
    fn seal_revision(&mut self, module: &ModuleName, number: u64, content: &Arc<[u8]>) -> Done {
        ensure(self.keyring.secret == SecretUse::Accepted, keys_changed)?;
        let definition = self.modules.get_mut(module).and_then(|module| module.definition.as_mut());
        if let Some(revision) = definition.and_then(|d| d.revisions.iter_mut().find(|r| r.number == number)) {
            revision.content = content.clone();
        }
        NO_EVENT
    }

    fn end_secret(&mut self, entry: EntryId) -> Done {
        match self.keyring.secret {
            SecretUse::Required => return Err(secret_in_use()),
            SecretUse::Accepted => self.keyring.clear_until = entry.index,
            SecretUse::JoinOnly => {}
            SecretUse::Ended => return NO_EVENT,
        }
        self.keyring.secret = SecretUse::Ended;
        happened(Kind::SecretEnded)
    }

    fn shut_out(&mut self, id: NodeId) -> Done {
        self.ensure_secured()?;
        if !self.keyring.nodes.contains_key(&id) {
            return NO_EVENT;
        }
        let name = self.name_of(id);
        let leaves = self.member(id)?.membership == Membership::Leaving;
        ensure(leaves, || busy(&name, fact!("not_leaving", "{name} was not told to leave", name)))?;
        let has_key = |elector| elector != id && self.keyring.nodes.contains_key(&elector);
        ensure(self.electors.majority(has_key), || {
            busy(&name, fact!("no_quorum_without", "the other nodes have no quorum without {name}", name))
        })?;
        self.keyring.nodes.remove(&id);
        happened(Kind::NodeShutOut { name })
    }
}

fn secret_in_use() -> Problem {
    let fact = fact!(
        "keys_not_in_use",
        "the nodes of this cluster still use a shared secret instead of their own keys"
    );
    Problem::new("secret_in_use", fact, "farmctl cluster secure")
}

fn not_invited(node: &Node) -> Problem {
    let fact = fact!(
        "not_invited",
        "{name} needs an invitation: create one on a server of the cluster",
        name = node.name
    );
    Problem::new("not_invited", fact, "farmctl node invite")
}

pub(super) fn keys_changed() -> Problem {
    let fact = fact!("keys_changed", "the members or their keys changed in the meantime: repeat the command");
    Problem::new("keys_changed", fact, "farmctl node list")
}
