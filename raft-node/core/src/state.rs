//! The replicated state: what every member agrees on. [`ClusterState::apply`] is its only way to change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::access::Access;
use crate::electors::Electors;
use crate::id::{ClusterId, EntryId, Epoch, FeatureLevel, Generation, NodeId};
use crate::keyring::Keyring;
use crate::lease::AppliedFences;
use crate::model::{
    BUCKETS, HashKey, Maintenance, Membership, Module, ModuleName, Node, Pending, Profile, Readiness, Role,
    ServiceKey, VirtualIp,
};
use crate::restart::{Restart, Restarts};
use crate::rolling::RollingRestart;
use crate::standby::Lock;
use crate::tiebreak::TieBreak;
use crate::time::Span;

/// The whole replicated state. `nodes` is empty until the cluster is founded.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ClusterState {
    /// Identity of the cluster.
    pub cluster: ClusterId,
    /// Its name.
    pub name: String,
    /// Its generation.
    pub generation: Generation,
    /// Number of the current assignment; the founding makes epoch 1.
    pub epoch: Epoch,
    /// The feature level, which all members support.
    pub level: FeatureLevel,
    /// Timing.
    pub profile: Profile,
    /// Key of the bucket hash.
    pub hash_key: HashKey,
    /// The nodes that grant leases.
    pub electors: Electors,
    /// Members.
    pub nodes: BTreeMap<NodeId, Node>,
    /// The members' keys.
    pub keyring: Keyring,
    /// Users and API tokens.
    pub access: Access,
    /// The notifications of the whole farm, encrypted with the data key; empty if none are set.
    pub notifications: Arc<[u8]>,
    /// Servers in maintenance.
    pub maintenance: BTreeMap<NodeId, Maintenance>,
    /// Planned restarts of daemons, with what longer leases they allow.
    pub restarts: Restarts,
    /// Modules.
    pub modules: BTreeMap<ModuleName, Module>,
    /// The latest rolling restart of each module.
    pub rolling_restarts: BTreeMap<ModuleName, RollingRestart>,
    /// Highest target epoch of a Move or Seal against each node. Those of former members stay: a machine that comes
    /// back with an old state must not be granted a lease for it.
    pub fences: BTreeMap<NodeId, Epoch>,
    /// The longest lease that was ever allowed. It never shrinks, because that would need proof that every elector has seen the
    /// longer lease end (L8), and would only shorten the wait after an elector's restart.
    pub lease_bound: Span,
    /// Removed services that some node may still serve.
    pub retired: BTreeMap<ServiceKey, Retired>,
    /// Decides which of two voters continues when they lose contact.
    pub tie_break: Option<TieBreak>,
    /// Buckets of a module; [`BUCKETS`] but in small models.
    pub buckets: usize,
}

/// The replicated state after an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// The state.
    pub state: ClusterState,
    /// The entry; the default before the first one.
    pub last_applied: EntryId,
}

/// A removed service. It cannot be added again until every node is known to have stopped serving it, because with other owners
/// or another criterion two nodes might accept the same flow.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Retired {
    /// Nodes that no Move has fenced since. The next Move names them among its losers.
    pub unfenced: BTreeSet<NodeId>,
    /// Fenced nodes for which evidence is missing, sorted. The next Activate may carry the evidence.
    pub pending: Vec<Pending>,
}

impl Default for ClusterState {
    fn default() -> Self {
        Self::unfounded(BUCKETS)
    }
}

impl ClusterState {
    /// The state before the first entry, for modules of `buckets` buckets.
    #[must_use]
    pub fn unfounded(buckets: usize) -> Self {
        Self {
            cluster: ClusterId::default(),
            name: String::new(),
            generation: Generation::default(),
            epoch: Epoch(0),
            level: FeatureLevel(0),
            profile: Profile::Standard,
            hash_key: HashKey::default(),
            electors: Electors::default(),
            nodes: BTreeMap::new(),
            keyring: Keyring::default(),
            access: Access::default(),
            notifications: Arc::default(),
            maintenance: BTreeMap::new(),
            restarts: Restarts::new(),
            modules: BTreeMap::new(),
            rolling_restarts: BTreeMap::new(),
            fences: BTreeMap::new(),
            lease_bound: Span::ZERO,
            retired: BTreeMap::new(),
            tie_break: None,
            buckets,
        }
    }

    /// Whether the cluster was founded.
    #[must_use]
    pub fn is_founded(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// The module that serves `vip`.
    #[must_use]
    pub fn module_of(&self, vip: VirtualIp) -> Option<(&ModuleName, &Module)> {
        self.modules.iter().find(|(_, m)| m.vips.contains_key(&vip))
    }

    /// A node's name, or its number if it is no member.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.nodes.get(&node).map_or_else(|| format!("node {node}"), |n| n.name.clone())
    }

    /// The member called `name`, ignoring case. A node that has rejoined may be listed under two ids for a while; this returns
    /// the newer one.
    #[must_use]
    pub fn node_named(&self, name: &str) -> Option<NodeId> {
        self.nodes.values().filter(|n| n.name.eq_ignore_ascii_case(name)).map(|n| n.id).max()
    }

    /// Whether `node` was overruled, and its machine is a member again under a new id.
    #[must_use]
    pub fn has_returned(&self, node: &Node) -> bool {
        node.membership == Membership::Overruled && self.node_named(&node.name) != Some(node.id)
    }

    /// The overruled nodes that have not rejoined yet.
    pub fn awaited(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|n| n.membership == Membership::Overruled && !self.has_returned(n))
    }

    /// Whether `node` is an active member and not in maintenance.
    #[must_use]
    pub fn takes_part(&self, node: &Node) -> bool {
        node.membership == Membership::Member && !self.maintenance.contains_key(&node.id)
    }

    /// Whether a server started alone, and a node that might know of a later takeover has not returned yet.
    #[must_use]
    pub fn is_unsure(&self) -> bool {
        self.generation.lonely > 0 && self.awaited().next().is_some()
    }

    /// Whether clients of `module` may be sent to `node`, regardless of the node's health.
    #[must_use]
    pub fn may_serve(&self, node: &Node, module: &Module) -> bool {
        self.is_eligible(node, module) && module.readiness(node.id) == Readiness::Open
    }

    /// Like [`Self::may_serve`], but also true of a standby server that would first have to run `start_prim`.
    #[must_use]
    pub fn may_take_over(&self, node: &Node, module: &Module) -> bool {
        self.is_eligible(node, module) && module.is_available(node.id)
    }

    /// Whether clients of `module` may be sent to `node` once its application runs there.
    #[must_use]
    pub fn is_eligible(&self, node: &Node, module: &Module) -> bool {
        node.role == Role::Server
            && self.takes_part(node)
            && module.weight(node.id).0 > 0
            && module.is_reached_by(node)
    }

    /// The planned restart of `node` that is under way.
    #[must_use]
    pub fn restarting(&self, node: NodeId) -> Option<&Restart> {
        self.restarts.get(&node).filter(|r| r.over.is_none())
    }

    /// Every Move, Seal or Fence that waits for evidence, with the node it is against and the epoch that would release it.
    #[must_use]
    pub fn pending(&self) -> BTreeSet<Pending> {
        let buckets = self.modules.values().flat_map(|m| &m.assignment).flat_map(|b| &b.pending);
        let retired = self.retired.values().flat_map(|r| &r.pending);
        let holders = self.locks().filter_map(|lock| lock.fence);
        buckets.chain(retired).copied().chain(self.sealed()).chain(holders).collect()
    }

    /// The locks of standby modules that are held.
    pub fn locks(&self) -> impl Iterator<Item = Lock> {
        self.modules.values().filter_map(|module| module.standby.as_ref()?.lock)
    }

    /// The nodes that own a bucket of any module.
    #[must_use]
    pub fn owners(&self) -> BTreeSet<NodeId> {
        self.modules.values().flat_map(|m| &m.assignment).filter_map(|b| b.current).collect()
    }

    /// What an elector must know of this state; `index` is that of its last entry.
    #[must_use]
    pub fn applied_fences(&self, index: u64) -> AppliedFences {
        let open = self.pending().into_iter().map(|p| (p.entry, p.node)).collect();
        AppliedFences { index, fences: self.fences.clone(), open }
    }

    /// Nodes that a Move should fence because of removed services.
    #[must_use]
    pub fn unfenced(&self) -> BTreeSet<NodeId> {
        self.retired.values().flat_map(|r| &r.unfenced).copied().collect()
    }

    fn sealed(&self) -> impl Iterator<Item = Pending> + '_ {
        let seal = self.electors.change.as_ref().and_then(|c| c.seal.as_ref());
        seal.into_iter()
            .flat_map(|s| s.nodes.iter().map(|n| Pending { node: *n, epoch: s.epoch, entry: s.entry }))
    }

    pub(crate) fn fence(&mut self, entry_fences: &[(NodeId, Epoch)]) {
        for (node, epoch) in entry_fences {
            let fence = self.fences.entry(*node).or_default();
            *fence = (*fence).max(*epoch);
        }
    }

    pub(crate) fn next_at(&self, entry: EntryId) -> crate::assignment::At {
        crate::assignment::At { epoch: self.epoch.next(), entry }
    }
}
