//! Taking over without the nodes that cannot agree any more (docs/protocol.md), and their return under new ids.

use std::collections::BTreeSet;

use super::nodes::{busy, is_former};
use super::{Done, ensure, happened};
use crate::electors::Electors;
use crate::event::Kind;
use crate::id::{EntryId, FeatureLevel, Generation, NodeId};
use crate::model::{Membership, Node};
use crate::state::ClusterState;
use crate::{Problem, fact};

impl ClusterState {
    /// From now on only the survivor votes and grants leases. Its own elector knows the earlier grants to other nodes.
    pub(super) fn take_over(&mut self, generation: Generation, overruled: &[NodeId], entry: EntryId) -> Done {
        let survivor = self.member(generation.survivor)?;
        let name = survivor.name.clone();
        ensure(generation > self.generation, || {
            let fact = fact!(
                "generation_not_higher",
                "generation {generation} is not above {current}, which is the current one",
                generation,
                current = self.generation
            );
            Problem::new("bad_generation", fact, "farmctl cluster status")
        })?;
        ensure(!overruled.contains(&survivor.id), || {
            let fact = fact!("takeover_from_itself", "{name} cannot take over from itself", name);
            Problem::new("bad_generation", fact, "farmctl cluster status")
        })?;
        self.generation = generation;
        self.electors = Electors::new(BTreeSet::from([generation.survivor]));
        let known = overruled.iter().copied().filter(|id| self.nodes.contains_key(id));
        let known: BTreeSet<NodeId> = known.collect();
        // Only the winner of a tie-break is sure to have every entry, and to be the only one that continues.
        let is_sure = !generation.is_by_hand() && generation.lonely == 0;
        let continues_removals = is_sure && self.level >= FeatureLevel::REMOVALS_IN_TAKEOVER;
        for id in &known {
            let leaves = self.nodes[id].membership == Membership::Leaving;
            if leaves && !self.keyring.secret.authenticates() {
                // An overruled node may rejoin with its key, which would undo its removal.
                self.keyring.nodes.remove(id);
            }
            if !(leaves && continues_removals) {
                self.nodes.entry(*id).and_modify(|n| n.membership = Membership::Overruled);
            }
        }
        let overruled = self.names(&known);
        let (mut events, _) = happened(Kind::TakenOver { name, overruled, generation: generation.number })?;
        if self.must_stay(generation.survivor) {
            self.nodes.entry(generation.survivor).and_modify(|n| n.membership = Membership::Member);
            events.extend(happened(Kind::NodeBack { name: self.name_of(generation.survivor) })?.0);
        }
        if !is_sure {
            events.extend(self.doubt_mirrors(entry.index));
        }
        Ok((events, None))
    }

    /// Whether a takeover cancels the removal of its survivor, because no server could take its clients.
    fn must_stay(&self, survivor: NodeId) -> bool {
        let is_shut_out = !self.keyring.secret.authenticates() && !self.keyring.nodes.contains_key(&survivor);
        self.level >= FeatureLevel::REMOVALS_IN_TAKEOVER
            && self.nodes[&survivor].membership == Membership::Leaving
            && !self.has_server_besides(survivor)
            && !is_shut_out
    }

    /// Refuses changes while a server that started alone is serving, because they would be lost if the peer had taken over
    /// earlier.
    ///
    /// # Errors
    /// `served_alone`.
    pub fn refuse_if_unsure(&self) -> Result<(), Problem> {
        ensure(!self.is_unsure(), || {
            let fact = fact!(
                "settings_locked_alone",
                "this server started without the other server: settings cannot be changed until the other one is back or has been removed"
            );
            Problem::new("served_alone", fact, "farmctl node list")
        })
    }

    pub(super) fn node_overrule(&mut self, id: NodeId) -> Done {
        let name = self.member(id)?.name.clone();
        ensure(!self.electors.all().contains(&id), || {
            busy(&name, fact!("still_elector", "{name} still grants leases", name))
        })?;
        if self.nodes[&id].membership == Membership::Overruled {
            return Ok((Vec::new(), None));
        }
        self.nodes.entry(id).and_modify(|n| n.membership = Membership::Overruled);
        happened(Kind::NodeOverruled { name })
    }

    /// The overruled node whose name a new node has: the same machine returns. It waits while other nodes take over its
    /// buckets, but not for buckets that no other node takes over: it may be the only one that can serve them.
    pub(super) fn former(&self, name: &str) -> Result<Option<NodeId>, Problem> {
        let Some(id) = self.nodes.values().filter(|n| is_former(n, name)).map(|n| n.id).max() else {
            return Ok(None);
        };
        let mut buckets = self.modules.values().flat_map(|m| &m.assignment);
        if buckets.any(|bucket| bucket.loser() == Some(id)) {
            self.ensure_no_elector(id)?;
        } else {
            self.ensure_free(id)?;
        }
        Ok(Some(id))
    }

    /// Gives `id` the settings of `former`. Its applications have to be started again.
    pub(super) fn succeed(&mut self, former: NodeId, id: NodeId) {
        if let Some(maintenance) = self.maintenance.remove(&former) {
            self.maintenance.insert(id, maintenance);
        }
        for module in self.modules.values_mut() {
            if let Some(weight) = module.weights.remove(&former) {
                module.weights.insert(id, weight);
            }
            if let Some(priority) = module.priorities.remove(&former) {
                module.priorities.insert(id, priority);
            }
            module.standby.iter_mut().for_each(|standby| standby.forget(former));
            if let Some(application) = module.application_mut() {
                application.remove(&former);
            }
        }
    }

    /// Forgets nodes that have returned under new ids, as soon as nothing refers to their old ids.
    pub(super) fn forget_former(&mut self) {
        let is_over = |n: &&Node| self.has_returned(n) && self.ensure_free(n.id).is_ok();
        let over: Vec<NodeId> = self.nodes.values().filter(is_over).map(|n| n.id).collect();
        over.into_iter().for_each(|id| self.forget(id));
    }
}
