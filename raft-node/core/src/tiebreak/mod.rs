//! The tie-break: what decides which of two voters continues when they lose contact.

pub mod decide;
pub mod start_alone;
pub mod suggest;

use core::cmp::Ordering;
use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use crate::id::NodeId;
use crate::mirror::Mirror;
use crate::model::{Membership, Node, Profile, Role};
use crate::state::ClusterState;
use crate::tiebreak::decide::Kind;
use crate::time::{Span, UnixTime};
use crate::{Fact, fact};

/// A MAC address.
pub type Mac = [u8; 6];

/// Shortest time for which a server that started alone must hold the lock before it serves: a server that already serves
/// takes it back once a second.
pub const START_ALONE_MIN: Span = Span::seconds(5);

/// The maximum number of routers.
pub const ROUTERS_MAX: usize = 5;

/// The split-brain checker of a cluster (docs/protocol.md).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TieBreak {
    /// How it decides.
    pub kind: Kind,
    /// The routers, with their pinned MAC addresses.
    pub routers: BTreeMap<IpAddr, Mac>,
    /// The address that is claimed, which no host has; `None` for [`Kind::Plain`].
    pub address: Option<IpAddr>,
    /// How long a server that starts alone must hold the lock before it serves with the state that it has. With `None`
    /// it waits for its peer.
    pub start_alone: Option<Span>,
    /// The result of the last self-test, in which every server claims in turn.
    pub rehearsed: Option<SelfTest>,
}

/// The result of a self-test.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SelfTest {
    /// When it ran.
    pub at: UnixTime,
    /// The servers that took part, and knew what was tested.
    pub nodes: BTreeSet<NodeId>,
    /// The timing that they all knew.
    pub profile: Profile,
    /// Why it failed; empty if it passed.
    pub failure: Fact,
    /// Routers that did not answer or do not work as locks, with the reason. They are not used.
    pub unfit: BTreeMap<IpAddr, Fact>,
    /// Another self-test was requested. This result stays valid until that one ends.
    pub again: bool,
}

impl TieBreak {
    /// These settings without the result of a self-test.
    #[must_use]
    pub fn untested(&self) -> Self {
        Self { rehearsed: None, ..self.clone() }
    }

    /// These settings, due for a self-test. If they equal `before`, its result stays valid until then.
    #[must_use]
    pub(crate) fn set_after(&self, before: Option<Self>) -> Self {
        let same = before.filter(|before| before.untested() == self.untested());
        let rehearsed = same.and_then(|before| before.rehearsed).map(|r| SelfTest { again: true, ..r });
        Self { rehearsed, ..self.clone() }
    }

    /// The routers in use: all except those that failed the last self-test.
    pub fn fit(&self) -> impl Iterator<Item = (IpAddr, Mac)> + '_ {
        let unfit = |router| self.rehearsed.as_ref().is_some_and(|last| last.unfit.contains_key(router));
        self.routers.iter().filter(move |(router, _)| !unfit(router)).map(|(router, mac)| (*router, *mac))
    }

    /// Whether it decides for a server that gets answers from the routers for which `answers` is true.
    #[must_use]
    pub fn decides_where(&self, answers: impl Fn(IpAddr) -> bool) -> bool {
        let count = self.fit().filter(|(router, _)| answers(*router)).count();
        self.kind.suffices(count, self.routers.len())
    }

    /// Why the tie-break cannot decide between `nodes`; `None` if it can. Two nodes with different locks or timings
    /// could both win, so each uses only settings that a self-test has shown its peer to know.
    #[must_use]
    pub fn idle(&self, nodes: &BTreeSet<NodeId>, profile: Profile) -> Option<Fact> {
        match (self.kind, &self.rehearsed) {
            (Kind::Plain, _) => None,
            (Kind::Exclusive, None) => Some(fact!("self_test_pending", "its self-test has not run yet")),
            (Kind::Exclusive, Some(r)) if !r.failure.is_empty() => Some(r.failure.clone()),
            (Kind::Exclusive, Some(r)) if !nodes.is_subset(&r.nodes) => {
                Some(fact!("self_test_other_servers", "its self-test ran on other servers"))
            }
            (Kind::Exclusive, Some(r)) if r.profile != profile => {
                Some(fact!("self_test_other_profile", "its self-test ran with another timing profile"))
            }
            (Kind::Exclusive, Some(_)) => None,
        }
    }
}

impl ClusterState {
    /// How long a server that started alone must hold the lock before it serves. With `None` it waits for its peer.
    #[must_use]
    pub fn start_alone(&self) -> Option<Span> {
        self.tie_break.as_ref()?.start_alone
    }

    /// The servers between which a tie-break would decide: two voters, or one voter and the server that would become the
    /// other one.
    #[must_use]
    pub fn tied(&self) -> Option<BTreeSet<NodeId>> {
        let electors = &self.electors.current;
        let serves = |n: &&Node| n.role == Role::Server && n.membership == Membership::Member;
        let servers = || self.nodes.values().filter(serves).map(|n| n.id).collect();
        let nodes: BTreeSet<NodeId> = if electors.len() == 1 { servers() } else { electors.clone() };
        (nodes.len() == 2).then_some(nodes)
    }

    /// Whether `me` or `peer` should win a tie-break: the one with the only fresh volume of more mirrors, or else the primary of
    /// more mirrors, or else the active server of more standby modules, which saves a failover.
    #[must_use]
    pub fn rank(&self, me: NodeId, peer: NodeId) -> Ordering {
        let stake = |node| {
            let name = self.name_of(node);
            let is_needed =
                |m: &Mirror| m.pair.side_of(&name).is_some_and(|side| m.ledger.is_only_fresh(side));
            let needed = self.mirrors().filter(|(_, mirror)| is_needed(mirror)).count();
            let active = self.modules.values().filter(|module| module.active() == Some(node)).count();
            (needed, self.mirrors().filter(|(_, mirror)| mirror.primary() == Some(&name)).count(), active)
        };
        stake(me).cmp(&stake(peer))
    }

    /// The peer of `me`, if they are the only two electors and no change of electors is in progress.
    #[must_use]
    pub fn peer_of(&self, me: NodeId) -> Option<NodeId> {
        let current = &self.electors.current;
        let pair = self.electors.change.is_none() && current.len() == 2 && current.contains(&me);
        current.iter().copied().find(|id| pair && *id != me)
    }
}
