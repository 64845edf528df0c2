//! The entries of mirrors, and the changes of a cluster that would endanger their data.

use super::modules::unknown_module;
use super::{Done, ensure};
use crate::event::{Event, Kind};
use crate::id::EntryId;
use crate::mirror::{Ledger, Mirror, MirrorEvent, MirrorGeneration, Proposal, Side, Void};
use crate::model::{Membership, ModuleKind, ModuleName, Node, Outline, Readiness};
use crate::state::ClusterState;
use crate::tiebreak::{TieBreak, decide};
use crate::{Problem, fact};

impl ClusterState {
    pub(super) fn mirror_change(&mut self, module: &ModuleName, proposal: Proposal, entry: EntryId) -> Done {
        let mut mirror = self.mirror(module)?.clone();
        mirror.ledger.apply(proposal, self.mirror_generation(entry.index)).map_err(|Void| {
            let fact = fact!(
                "record_void",
                "the state of {module} has changed in the meantime: nothing was done",
                module
            );
            Problem::new("mirror_void", fact, format!("farmctl module show {module}"))
        })?;
        Ok((self.set_mirror(module, mirror)?, None))
    }

    /// Creates the mirror of a definition, or changes its servers.
    pub(super) fn define_mirror(
        &mut self,
        module: &ModuleName,
        outline: &Outline,
        entry: EntryId,
    ) -> Result<Vec<Event>, Problem> {
        if outline.kind != ModuleKind::Mirror {
            return Ok(Vec::new());
        }
        let named = outline.pair.as_ref().filter(|_| outline.application).ok_or_else(|| undefined(module))?;
        // The members may have changed since the command was made.
        let pair =
            self.pair(module, &named.servers, named.prefer.map(|side| named.servers[side].as_str()))?;
        ensure(outline.weights.is_empty(), || no_weights(module))?;
        check_tie_break(module, self.tie_break.as_ref())?;
        pair.servers.iter().try_for_each(|server| self.check_reaches(server, outline))?;
        let generation = self.mirror_generation(entry.index);
        let mut ledger = Ledger { generation, ..Ledger::default() };
        if let Ok(before) = self.mirror(module) {
            ledger = before.ledger;
            for side in
                Side::BOTH.into_iter().filter(|side| pair.servers[*side] != before.pair.servers[*side])
            {
                check_replaceable(module, before, side)?;
                ledger.replace(side, generation);
            }
        }
        self.set_mirror(module, Mirror { pair, ledger })
    }

    /// The log may have lost entries before the one at `index`.
    pub(super) fn doubt_mirrors(&mut self, index: u64) -> Vec<Event> {
        let next = self.mirror_generation(index);
        let doubted = self.modules.iter_mut().filter_map(|(name, module)| {
            let mirror = module.mirror.as_mut()?;
            let before = mirror.ledger.record;
            mirror.ledger.cast_doubt(next);
            MirrorEvent::of(name, mirror, before)
        });
        doubted.map(event).collect()
    }

    /// Only the primary gets clients. A late entry of its predecessor must not open that one again.
    pub(super) fn ensure_primary(&self, module: &ModuleName, node: &str) -> Result<(), Problem> {
        let is_primary = |mirror: &Mirror| mirror.primary() == Some(node);
        ensure(self.mirror(module).ok().is_none_or(is_primary), || {
            let fact = fact!("record_not_primary", "{node} is not the primary of {module}", node, module);
            Problem::new("mirror_void", fact, format!("farmctl module show {module}"))
        })
    }

    /// Refuses to remove a server that may have the last fresh volume of a mirror.
    pub(super) fn ensure_replicated(&self, leaving: &Node) -> Result<(), Problem> {
        let node = &leaving.name;
        self.mirrors().try_for_each(|(module, mirror)| {
            let Some(side) = mirror.pair.side_of(node) else { return Ok(()) };
            ensure(self.can_spare(mirror, side, leaving), || {
                let peer = &mirror.pair.servers[side.peer()];
                let fact = fact!(
                    "pair_last_copy",
                    "{node} may have the only up-to-date copy of {module}: make {peer} the primary first",
                    node,
                    module,
                    peer
                );
                Problem::new("mirror_last_copy", fact, format!("farmctl module prim {module} {peer}"))
            })
        })
    }

    fn can_spare(&self, mirror: &Mirror, side: Side, node: &Node) -> bool {
        let ledger = mirror.ledger;
        if ledger.trusted().is_none() {
            // A server that started alone accepts no `Force` until its peer is removed.
            return ledger.is_unused() || node.membership == Membership::Overruled;
        }
        let peer = self.node_named(&mirror.pair.servers[side.peer()]);
        let peer_stays = peer.is_some_and(|id| self.nodes[&id].membership != Membership::Leaving);
        !ledger.is_fresh(side) || (peer_stays && ledger.is_fresh(side.peer()))
    }

    /// Stores `mirror`, and takes the clients from a server that is not its primary any more.
    fn set_mirror(&mut self, name: &ModuleName, mirror: Mirror) -> Result<Vec<Event>, Problem> {
        let module = self.modules.get_mut(name).ok_or_else(|| unknown_module(name))?;
        let before = module.mirror.as_ref().and_then(|before| before.ledger.record);
        let mut events = Vec::from_iter(MirrorEvent::of(name, &mirror, before).map(event));
        let others = self.nodes.values().filter(|node| mirror.primary() != Some(&node.name));
        let deposed: Vec<_> =
            others.map(|node| node.id).filter(|id| module.readiness(*id) != Readiness::Closed).collect();
        module.mirror = Some(mirror);
        for id in deposed {
            events.extend(self.module_readiness(name, id, Readiness::Closed)?.0);
        }
        Ok(events)
    }

    /// A server that is awaited after a restore has no interfaces yet.
    fn check_reaches(&self, server: &str, outline: &Outline) -> Result<(), Problem> {
        let node = self.node_named(server).map(|id| &self.nodes[&id]).filter(|node| node.membership.stays());
        outline.services.iter().try_for_each(|(service, mode)| {
            ensure(node.is_none_or(|node| node.receives(service, *mode)), || {
                let fact = fact!(
                    "pair_uncovered",
                    "{server} has no interface in the subnet of {vip}, so it could not take over",
                    server,
                    vip = service.vip
                );
                Problem::new("module_uncovered", fact, "farmctl node list")
            })
        })
    }

    fn mirror_generation(&self, index: u64) -> MirrorGeneration {
        MirrorGeneration { cluster: self.generation, index }
    }
}

fn event(event: MirrorEvent) -> Event {
    Event { kind: Kind::Mirror(event), cause: None }
}

fn check_replaceable(module: &ModuleName, mirror: &Mirror, side: Side) -> Result<(), Problem> {
    let ledger = mirror.ledger;
    let peer_leads =
        ledger.record.is_some_and(|record| record.primary != side) && ledger.is_fresh(side.peer());
    ensure(peer_leads || ledger.is_unused(), || {
        let (node, peer) = (&mirror.pair.servers[side], &mirror.pair.servers[side.peer()]);
        let fact = fact!(
            "pair_primary_stays",
            "only the secondary of {module} can be replaced: to replace {node}, make {peer} the primary first",
            module,
            node,
            peer
        );
        Problem::new("mirror_last_copy", fact, format!("farmctl module prim {module} {peer}"))
    })
}

pub(super) fn check_tie_break(module: &ModuleName, tie_break: Option<&TieBreak>) -> Result<(), Problem> {
    ensure(tie_break.is_none_or(|tie_break| tie_break.kind != decide::Kind::Plain), || {
        let fact = fact!(
            "pair_plain_tie_break",
            "with a plain tie-break both servers of the mirror {module} could accept writes (split brain): use an exclusive tie-break or a witness",
            module
        );
        Problem::new("mirror_tie_break", fact, "farmctl cluster tie-break --help")
    })
}

pub(super) fn no_weights(module: &ModuleName) -> Problem {
    let fact = fact!(
        "pair_no_weights",
        "{module} is a mirror and has no weights: its primary serves all clients",
        module
    );
    Problem::new("module_kind", fact, format!("farmctl module swap {module}"))
}

pub(super) fn undefined(module: &ModuleName) -> Problem {
    let fact = fact!(
        "pair_undefined",
        "the mirror {module} needs a definition with scripts and two servers",
        module
    );
    Problem::new("module_kind", fact, format!("farmctl module apply {module}"))
}
