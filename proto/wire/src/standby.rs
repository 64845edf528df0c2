//! Standby modules and priorities.

use std::collections::BTreeMap;

use farm_core::command::Body;
use farm_core::id::NodeId;
use farm_core::model::{ModuleName, Priority};
use farm_core::standby::{Lock, Standby, StandbyEntry, StandbySettings};
use farm_core::time::Span;
use farm_proto::v1;
use v1::standby_proposal::Entry as Proto;

use super::{Wire, WireError, required, text};

fn span(ms: u64) -> Span {
    Span::millis(ms.min(Span::MAX_MILLIS))
}

pub(super) fn priorities_to_wire(priorities: &BTreeMap<NodeId, Priority>) -> Vec<v1::NodePriority> {
    priorities.iter().map(|(node, p)| v1::NodePriority { node: node.0, priority: p.0.into() }).collect()
}

pub(super) fn parse_priorities(list: Vec<v1::NodePriority>) -> Result<BTreeMap<NodeId, Priority>, WireError> {
    let parse = |p: v1::NodePriority| {
        Ok((
            text::node("NodePriority.node", p.node)?,
            Priority(text::u16("NodePriority.priority", p.priority)?),
        ))
    };
    list.into_iter().map(parse).collect()
}

impl Wire for StandbySettings {
    type Proto = v1::StandbySettings;

    fn to_wire(&self) -> v1::StandbySettings {
        let Self { failback, stop_after, scripts } = *self;
        v1::StandbySettings { failback, stop_after_ms: stop_after.map(Span::as_millis), scripts }
    }

    fn from_wire(p: v1::StandbySettings) -> Result<Self, WireError> {
        Ok(Self { failback: p.failback, stop_after: p.stop_after_ms.map(span), scripts: p.scripts })
    }
}

impl Wire for Lock {
    type Proto = v1::StandbyLock;

    fn to_wire(&self) -> v1::StandbyLock {
        v1::StandbyLock {
            node: self.node.0,
            token: self.token,
            stop_after_ms: self.stop_after.as_millis(),
            fence: self.fence.as_ref().map(Wire::to_wire),
        }
    }

    fn from_wire(p: v1::StandbyLock) -> Result<Self, WireError> {
        Ok(Self {
            node: text::node("StandbyLock.node", p.node)?,
            token: p.token,
            stop_after: span(p.stop_after_ms),
            fence: p.fence.map(Wire::from_wire).transpose()?,
        })
    }
}

impl Wire for Standby {
    type Proto = v1::StandbyLedger;

    fn to_wire(&self) -> v1::StandbyLedger {
        v1::StandbyLedger {
            settings: Some(self.settings.to_wire()),
            requested: self.requested.unwrap_or_default().0,
            ready: self.ready.iter().map(|node| node.0).collect(),
            chosen: self.chosen.unwrap_or_default().0,
            lock: self.lock.as_ref().map(Wire::to_wire),
        }
    }

    fn from_wire(p: v1::StandbyLedger) -> Result<Self, WireError> {
        let ready = p.ready.into_iter().map(|node| text::node("StandbyLedger.ready", node));
        Ok(Self {
            settings: required("StandbyLedger.settings", p.settings)?,
            requested: text::maybe_node(p.requested),
            ready: ready.collect::<Result<_, _>>()?,
            chosen: text::maybe_node(p.chosen),
            lock: p.lock.map(Wire::from_wire).transpose()?,
        })
    }
}

pub(super) fn entry_to_wire(module: &ModuleName, entry: StandbyEntry) -> v1::StandbyProposal {
    let entry = match entry {
        StandbyEntry::Request(node) => Proto::Request(node.0),
        StandbyEntry::Withdraw => Proto::Withdraw(v1::StandbyStep {}),
        StandbyEntry::Ready(node, true) => Proto::Ready(node.0),
        StandbyEntry::Ready(node, false) => Proto::Unready(node.0),
        StandbyEntry::Choose(node) => Proto::Choose(node.0),
        StandbyEntry::Claim(node, token) => Proto::Claim(v1::StandbyClaim { node: node.0, token }),
        StandbyEntry::Release(token) => Proto::Release(token),
        StandbyEntry::Fence(node) => Proto::Fence(node.0),
        StandbyEntry::Reinstate => Proto::Reinstate(v1::StandbyStep {}),
        StandbyEntry::Evict(evidence) => Proto::Evict(evidence.to_wire()),
    };
    v1::StandbyProposal { module: module.0.clone(), entry: Some(entry) }
}

pub(super) fn parse_entry(p: v1::StandbyProposal) -> Result<Body, WireError> {
    let node = |id| text::node("StandbyProposal.entry", id);
    let entry = match p.entry.ok_or(WireError::Missing { field: "StandbyProposal.entry" })? {
        Proto::Request(id) => StandbyEntry::Request(node(id)?),
        Proto::Withdraw(v1::StandbyStep {}) => StandbyEntry::Withdraw,
        Proto::Ready(id) => StandbyEntry::Ready(node(id)?, true),
        Proto::Unready(id) => StandbyEntry::Ready(node(id)?, false),
        Proto::Choose(id) => StandbyEntry::Choose(node(id)?),
        Proto::Claim(claim) => StandbyEntry::Claim(node(claim.node)?, claim.token),
        Proto::Release(token) => StandbyEntry::Release(token),
        Proto::Fence(id) => StandbyEntry::Fence(node(id)?),
        Proto::Reinstate(v1::StandbyStep {}) => StandbyEntry::Reinstate,
        Proto::Evict(evidence) => StandbyEntry::Evict(Wire::from_wire(evidence)?),
    };
    Ok(Body::Standby { module: text::module("StandbyProposal.module", p.module)?, entry })
}
