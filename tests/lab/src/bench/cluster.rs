//! The clusters whose failovers are measured: three servers, and two with a witness or a tie-break.

use anyhow::{Context, Result};

use super::figure::Budget;
use super::{NODES, application};
use crate::lab::{Lab, Mode, Spec};
use crate::names::{LabName, Place};
use crate::{Status, WEB_MODULE};

/// The kind of cluster, by what decides after a server fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cluster {
    /// The majority of three servers.
    Three,
    /// Two servers and a witness.
    Witness,
    /// Two servers; the router decides, exclusively.
    Router,
}

impl Cluster {
    /// Of two servers.
    pub(super) const PAIRS: [Self; 2] = [Self::Witness, Self::Router];

    /// As part of a figure's name.
    pub(super) fn name(self) -> Option<&'static str> {
        match self {
            Self::Three => None,
            Self::Witness => Some("two-and-witness"),
            Self::Router => Some("two-and-router"),
        }
    }

    /// Servers that do not lead.
    pub(super) fn followers(self) -> usize {
        match self {
            Self::Three => 2,
            Self::Witness | Self::Router => 1,
        }
    }

    /// For the buckets of a server that dies, whether it leads or not; `None`: that depends on the fault.
    pub(super) fn budget(self) -> Option<Budget> {
        match self {
            Self::Three => None,
            Self::Witness => Some(Budget::p99(200.0)),
            Self::Router => Some(Budget::p99(300.0)),
        }
    }

    /// It serves, and would survive a server's loss. The farm keeps the web servers alive if they are `cared_for`.
    pub(super) fn up(self, name: &LabName, mode: Mode, cared_for: bool) -> Result<Lab> {
        let nodes = if self == Self::Router { 2 } else { NODES };
        let spec = Spec::new(name.clone(), nodes).mode(mode);
        let spec = if self == Self::Witness { spec.witness() } else { spec };
        let lab = if cared_for { application(spec) } else { Lab::up(spec) }?;
        if self == Self::Router {
            lab.set_tie_break()?;
        }
        Ok(lab)
    }

    /// Does every one of `servers` serve its share, and would the cluster survive the next loss?
    pub(super) fn is_whole(self, status: &Status, servers: &[Place]) -> bool {
        let idle = status.conditions.iter().any(|condition| condition.code == "tie_break_idle");
        let shared = match self {
            Self::Three | Self::Witness => status.settled(WEB_MODULE, servers),
            // Dead connections of a server that was overruled stay with it for a while.
            Self::Router => status.shared(WEB_MODULE, servers) && status.electors.len() == servers.len(),
        };
        shared && !idle && status.nodes.iter().all(|node| node.heard)
    }

    /// The leader, if it is a server. A witness hands the leadership over.
    pub(super) fn leader(status: &Status, servers: &[Place]) -> Option<Place> {
        status.leader().filter(|leader| servers.contains(leader))
    }
}

/// Waits until a server leads, in the eyes of the first of `servers`.
pub(super) fn await_leader(lab: &Lab, servers: &[Place], limit: std::time::Duration) -> Result<Place> {
    let first = *servers.first().context("a lab has servers")?;
    let led = |status: &Status| Cluster::leader(status, servers).is_some();
    let status = lab.await_status(first, "a server leads", limit, led)?;
    Cluster::leader(&status, servers).context("awaited above")
}
