//! Keys of members, and the commands that change them.

use std::collections::BTreeMap;

use farm_core::id::{ClusterId, NodeId};
use farm_core::keyring::{DataKeys, KeyChange, Keyring, Newcomer, NodeKey, Roster, SecretUse, Ticket};
use farm_core::model::Role;
use farm_proto::v1;
use farm_proto::v1::key_change::Change;

use super::{Wire, WireError, required, text};

wire_enum!(SecretUse = SecretUse, "SecretUse", { Required, Accepted, JoinOnly, Ended });
wire_enum!(Ticket = Ticket, "Ticket", { Invitation, Secret, OwnKey });

impl Wire for NodeKey {
    type Proto = v1::NodeKey;

    fn to_wire(&self) -> v1::NodeKey {
        v1::NodeKey { tls: self.tls.to_vec().into(), exchange: self.exchange.to_vec().into() }
    }

    fn from_wire(p: v1::NodeKey) -> Result<Self, WireError> {
        Ok(Self {
            tls: text::array("NodeKey.tls", &p.tls)?,
            exchange: text::array("NodeKey.exchange", &p.exchange)?,
        })
    }
}

impl Wire for BTreeMap<NodeId, NodeKey> {
    type Proto = v1::MemberKeys;

    fn to_wire(&self) -> v1::MemberKeys {
        let keys = self.iter().map(|(id, key)| v1::MemberKey { node: id.0, key: Some(key.to_wire()) });
        v1::MemberKeys { keys: keys.collect() }
    }

    fn from_wire(p: v1::MemberKeys) -> Result<Self, WireError> {
        let parse =
            |p: v1::MemberKey| Ok((text::node("MemberKey.node", p.node)?, required("MemberKey.key", p.key)?));
        p.keys.into_iter().map(parse).collect()
    }
}

impl Wire for DataKeys {
    type Proto = v1::DataKeys;

    fn to_wire(&self) -> v1::DataKeys {
        let wrapped = self.wrapped.iter().map(|(owner, keys)| v1::WrappedKeys {
            owner: Some(owner.to_wire()),
            keys: keys.to_vec().into(),
        });
        v1::DataKeys { count: self.count, wrapped: wrapped.collect() }
    }

    fn from_wire(p: v1::DataKeys) -> Result<Self, WireError> {
        let parse = |p: v1::WrappedKeys| Ok((required("WrappedKeys.owner", p.owner)?, p.keys[..].into()));
        Ok(Self {
            count: p.count,
            wrapped: p.wrapped.into_iter().map(parse).collect::<Result<_, WireError>>()?,
        })
    }
}

/// An empty keyring is absent, so that a cluster without keys writes the same bytes as earlier versions.
impl Wire for Keyring {
    type Proto = Option<v1::Keyring>;

    fn to_wire(&self) -> Option<v1::Keyring> {
        (*self != Self::default()).then(|| v1::Keyring {
            secret: self.secret.to_wire(),
            nodes: Some(self.nodes.to_wire()),
            data: Some(self.data.to_wire()),
            clear_until: self.clear_until,
        })
    }

    fn from_wire(p: Option<v1::Keyring>) -> Result<Self, WireError> {
        let Some(p) = p else { return Ok(Self::default()) };
        Ok(Self {
            secret: SecretUse::from_wire(p.secret)?,
            nodes: required("Keyring.nodes", p.nodes)?,
            data: required("Keyring.data", p.data)?,
            clear_until: p.clear_until,
        })
    }
}

impl Wire for Newcomer {
    type Proto = v1::NodeAdmit;

    fn to_wire(&self) -> v1::NodeAdmit {
        v1::NodeAdmit {
            node: Some(self.node.to_wire()),
            key: Some(self.key.to_wire()),
            ticket: self.ticket.to_wire(),
            data: Some(self.data.to_wire()),
        }
    }

    fn from_wire(p: v1::NodeAdmit) -> Result<Self, WireError> {
        Ok(Self {
            node: required("NodeAdmit.node", p.node)?,
            key: required("NodeAdmit.key", p.key)?,
            ticket: Ticket::from_wire(p.ticket)?,
            data: required("NodeAdmit.data", p.data)?,
        })
    }
}

impl Wire for KeyChange {
    type Proto = v1::KeyChange;

    fn to_wire(&self) -> v1::KeyChange {
        let change = match self {
            Self::List(keys) => Change::List(keys.to_wire()),
            Self::Use(data) => Change::Use(data.to_wire()),
            Self::Seal(module, number, content) => Change::Seal(v1::SealedRevision {
                module: module.0.clone(),
                number: *number,
                content: content.to_vec().into(),
            }),
            Self::EndSecret => Change::EndSecret(true),
            Self::Rotate(data) => Change::Rotate(data.to_wire()),
            Self::ShutOut(node) => Change::ShutOut(node.0),
        };
        v1::KeyChange { change: Some(change) }
    }

    fn from_wire(p: v1::KeyChange) -> Result<Self, WireError> {
        Ok(match p.change.ok_or(WireError::Missing { field: "KeyChange.change" })? {
            Change::List(keys) => Self::List(Wire::from_wire(keys)?),
            Change::Use(data) => Self::Use(DataKeys::from_wire(data)?),
            Change::Seal(p) => {
                Self::Seal(text::module("SealedRevision.module", p.module)?, p.number, p.content[..].into())
            }
            Change::EndSecret(_) => Self::EndSecret,
            Change::Rotate(data) => Self::Rotate(DataKeys::from_wire(data)?),
            Change::ShutOut(node) => Self::ShutOut(text::node("KeyChange.shut_out", node)?),
        })
    }
}

impl Wire for Roster {
    type Proto = v1::Roster;

    fn to_wire(&self) -> v1::Roster {
        let members = self.members.iter().map(|(id, (key, role))| v1::RosterEntry {
            node: id.0,
            key: Some(key.to_wire()),
            role: role.to_wire(),
        });
        v1::Roster {
            cluster: self.cluster.0.to_vec().into(),
            generation: Some(self.generation.to_wire()),
            index: self.index,
            secret: self.secret.to_wire(),
            members: members.collect(),
        }
    }

    fn from_wire(p: v1::Roster) -> Result<Self, WireError> {
        let parse = |p: v1::RosterEntry| {
            let member = (required("RosterEntry.key", p.key)?, Role::from_wire(p.role)?);
            Ok((text::node("RosterEntry.node", p.node)?, member))
        };
        Ok(Self {
            cluster: ClusterId(text::array("Roster.cluster", &p.cluster)?),
            generation: required("Roster.generation", p.generation)?,
            index: p.index,
            secret: SecretUse::from_wire(p.secret)?,
            members: p.members.into_iter().map(parse).collect::<Result<_, WireError>>()?,
        })
    }
}
