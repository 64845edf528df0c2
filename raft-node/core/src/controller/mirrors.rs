//! Decides when the secondary of a mirror should take over. A wrong decision costs a restart of the application, never data.

use std::collections::BTreeMap;

use super::view::View;
use crate::command::Command;
use crate::mirror::{Entry, Mirror, Proposal, Reason, Record, Side};
use crate::model::{Membership, Module, ModuleName, Node};
use crate::reach::Reachability;
use crate::time::{BootTime, Span};

/// How long systemd needs to replace a daemon that has crashed: `RestartSec`, and as long again for the start.
const DAEMON_RESTART: Span = Span::millis(500);
/// How long the preferred primary must be ready before the application returns to it.
const FAILBACK_DELAY: Span = Span::seconds(10);
/// Returns to a preferred primary that keeps failing. Then the application stays where it is until an operator swaps it.
const FAILBACKS_MAX: u8 = 3;
/// How long the preferred primary must serve until its failbacks are forgotten.
const STABLE: Span = Span::seconds(3600);
/// How long a primary may take to release the volume, before it counts as lost. A large database needs minutes to stop.
const RELEASE_TIMEOUT: Span = Span::seconds(600);

/// An entry that is due once it has been needed for `delay` without a break.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Need {
    proposal: Proposal,
    delay: Span,
}

/// What each mirror needs, and since when.
pub(super) type Needs = BTreeMap<ModuleName, (Need, BootTime)>;

/// When the next of `needs` becomes due.
pub(super) fn next_due(needs: &Needs, now: BootTime) -> Option<BootTime> {
    needs.values().map(|(need, since)| *since + need.delay).filter(|at| *at > now).min()
}

impl View<'_> {
    /// How long a failure must last. A failover restarts the application, so it waits out a crash of the daemon and the
    /// election that may follow.
    fn grace(&self) -> Span {
        DAEMON_RESTART + self.timing.election_max
    }

    pub(super) fn mirror_needs(&self) -> Needs {
        let needs = self.state.modules.iter().filter_map(|(name, module)| {
            let need = self.need(module).filter(|_| self.hears_majority())?;
            let before = self.controller.mirrors.get(name).filter(|(before, _)| *before == need);
            Some((name.clone(), before.copied().unwrap_or((need, self.now))))
        });
        needs.collect()
    }

    pub(super) fn change_mirror(&self) -> Option<Command> {
        let mut needs = self.controller.mirrors.iter();
        let (name, (need, _)) = needs.find(|(_, (need, since))| self.now.since(*since) >= need.delay)?;
        Some(need.proposal.command(name))
    }

    fn need(&self, module: &Module) -> Option<Need> {
        let mirror = module.mirror.as_ref()?;
        let record = mirror.ledger.trusted()?;
        let need = |side, entry, delay| Some(Need { proposal: mirror.ledger.proposal(side, entry), delay });
        let handover = |reason, delay| need(record.primary.peer(), Entry::Handover(reason), delay);
        let successor = mirror.ledger.successor().and_then(|side| self.server(mirror, side));
        let successor = successor.filter(|node| self.state.takes_part(node) && self.serves(node.id));
        let reason = successor.and_then(|successor| self.reason(module, mirror, &record, successor));
        match (record.handover, reason) {
            (Some(Reason::Lost), Some((Reason::Lost, _))) => None,
            (None, Some((reason, delay))) | (Some(_), Some((reason @ Reason::Lost, delay))) => {
                handover(Some(reason), delay)
            }
            (Some(reason), _) if reason == Reason::Lost || successor.is_none() => {
                handover(None, self.grace())
            }
            (Some(_), _) => handover(Some(Reason::Lost), RELEASE_TIMEOUT),
            (None, None) if record.failbacks > 0 && mirror.pair.prefer == Some(record.primary) => {
                need(record.primary, Entry::Stable, STABLE)
            }
            (None, None) => None,
        }
    }

    /// Why `successor` should take over, and for how long that must have been so.
    fn reason(
        &self,
        module: &Module,
        mirror: &Mirror,
        record: &Record,
        successor: &Node,
    ) -> Option<(Reason, Span)> {
        let member =
            self.server(mirror, record.primary).filter(|node| node.membership != Membership::Overruled);
        let Some(primary) = member else { return Some((Reason::Lost, Span::ZERO)) };
        let presence = &self.controller.presence;
        if !self.serves(primary.id) {
            return Some((Reason::Lost, self.grace()));
        }
        if !self.state.takes_part(primary) {
            return Some((Reason::Drained, Span::ZERO));
        }
        if let Some(reason) = mirror.ledger.incapacity() {
            // If both servers are started, the primary may be a moment later.
            return Some((reason, self.grace()));
        }
        // The primary still runs the application, so a successor that has just returned or keeps failing must wait.
        if !self.is_let_in(successor.id) {
            return None;
        }
        let unreached = module.has_clients() && presence.reachability(primary.id) == Reachability::Unreached;
        if unreached && presence.is_better(successor.id, primary.id, self.now, self.timing) {
            return Some((Reason::Unreached, self.grace()));
        }
        let returns = mirror.pair.prefer == Some(record.primary.peer()) && record.reason != Reason::Swap;
        let has_failed = mirror.ledger.remarks(record.primary.peer()).failed;
        (returns && !has_failed && record.failbacks < FAILBACKS_MAX)
            .then_some((Reason::Preferred, FAILBACK_DELAY))
    }

    fn server(&self, mirror: &Mirror, side: Side) -> Option<&Node> {
        self.state.nodes.get(&self.state.node_named(&mirror.pair.servers[side])?)
    }
}
