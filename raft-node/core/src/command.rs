//! The commands of the replicated log. `farm-wire` converts to and from `farm/v1/command.proto`.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::access::AccessChange;
use crate::id::{ClusterId, EntryId, Epoch, FeatureLevel, Generation, NodeId};
use crate::keyring::{KeyChange, Keyring, Newcomer};
use crate::lease::Timing;
use crate::mirror::{Entry, Proposal};
use crate::model::{
    BucketSet, HashKey, Maintenance, Mode, ModuleKind, ModuleName, Node, Outline, Profile, Readiness, Role,
    Service, Weight,
};
use crate::rolling::RollingEntry;
use crate::standby::StandbyEntry;
use crate::tiebreak::{SelfTest, TieBreak};
use crate::time::{Span, UnixTime};

/// One command of the log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Command {
    /// The lowest feature level that supports this command.
    pub level: FeatureLevel,
    /// For entries that make an epoch: the entry is a no-op unless this is the current epoch.
    pub base: Option<Epoch>,
    /// What to do.
    pub body: Body,
}

/// Buckets of one module that go to one node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Transfer {
    /// The module.
    pub module: ModuleName,
    /// New owner.
    pub to: NodeId,
    /// Which buckets.
    pub buckets: BucketSet,
}

/// Buckets of one module.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ModuleBuckets {
    /// The module.
    pub module: ModuleName,
    /// Which buckets.
    pub buckets: BucketSet,
}

/// Why a pending node no longer accepts (docs/protocol.md, L4).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Evidence {
    /// The node itself renewed with an applied epoch of at least `epoch`.
    Released {
        /// The node that lost buckets.
        node: NodeId,
        /// Target epoch of the Move that took them.
        epoch: Epoch,
    },
    /// A majority of electors reported, for exactly `entry`, that the node's last grant has run out.
    Expired {
        /// The node that lost buckets.
        node: NodeId,
        /// The Move (or Seal) that took them.
        entry: EntryId,
    },
}

/// The commands. Those marked *epoch* carry a base epoch and make a new epoch when they apply.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Body {
    /// The first command of a cluster.
    Found {
        /// Identity of the cluster.
        cluster: ClusterId,
        /// Its name.
        name: String,
        /// Secret key of the bucket hash.
        hash_key: HashKey,
        /// Timing.
        profile: Profile,
        /// The founding node.
        node: Node,
        /// Part of the first generation.
        nonce: u64,
        /// The founder's key and the first data key; empty below feature level 3.
        keyring: Box<Keyring>,
    },
    /// A node becomes a member (*epoch*: the filters learn its MACs).
    NodeJoin(Node),
    /// Like [`Body::NodeJoin`], in a cluster that uses keys (*epoch*).
    NodeAdmit(Box<Newcomer>),
    /// Changes the keys.
    Keys(KeyChange),
    /// Changes who has access.
    Access(AccessChange),
    /// A node's addresses or links changed (*epoch*).
    NodeUpdate(Node),
    /// A node goes away for a while (planned restart): it gets no buckets until it is back.
    NodeAway(NodeId),
    /// A node that was away takes part again.
    NodeBack(NodeId),
    /// A node starts to leave: it gets no more buckets (its weights count as 0).
    NodeLeave(NodeId),
    /// Removes a node that no longer holds anything (*epoch*).
    NodeRemove(NodeId),
    /// An unreachable non-voter has lost its store, so its earlier votes no longer count.
    NodeOverrule(NodeId),
    /// The survivor of `generation` takes over. It has voted on behalf of all other voters (*epoch*).
    TakeOver {
        /// Names the survivor.
        generation: Generation,
        /// The other voters, sorted.
        overruled: Vec<NodeId>,
    },
    /// Creates a module. Refused if it exists with another kind (*epoch*).
    ModulePut {
        /// Its name.
        name: ModuleName,
        /// Its kind.
        kind: ModuleKind,
    },
    /// Creates or replaces the definition of a module (*epoch*).
    ModuleApply {
        /// The module.
        module: ModuleName,
        /// Its traffic.
        outline: Outline,
        /// Its files, packed.
        content: Arc<[u8]>,
    },
    /// The application of a module on a node serves clients, or does not any more.
    ModuleReadiness {
        /// The module.
        module: ModuleName,
        /// The node.
        node: NodeId,
        /// The new readiness.
        readiness: Readiness,
    },
    /// An entry for the ledger of a mirror.
    Mirror {
        /// The module.
        module: ModuleName,
        /// The entry.
        proposal: Proposal,
    },
    /// An entry for a standby module.
    Standby {
        /// The module.
        module: ModuleName,
        /// The entry.
        entry: StandbyEntry,
    },
    /// An entry for the rolling restart of a module.
    Rolling {
        /// The module.
        module: ModuleName,
        /// The entry.
        entry: Box<RollingEntry>,
    },
    /// Removes a module and its services (*epoch*).
    ModuleRemove(ModuleName),
    /// Adds a service; creates the module (kind farm) if it is new (*epoch*).
    ServiceAdd {
        /// The module.
        module: ModuleName,
        /// The service.
        service: Service,
        /// Delivery mode of its virtual IP; must agree with the mode the virtual IP already has.
        mode: Mode,
    },
    /// Removes a service; the virtual IP goes with its last service (*epoch*).
    ServiceRemove {
        /// The module.
        module: ModuleName,
        /// The service.
        service: Service,
    },
    /// Weight of a node for a module.
    WeightSet {
        /// The module.
        module: ModuleName,
        /// The node.
        node: NodeId,
        /// 0 drains.
        weight: Weight,
    },
    /// Several weights of a module, all or none.
    WeightsSet {
        /// The module.
        module: ModuleName,
        /// The weights that change.
        weights: BTreeMap<NodeId, Weight>,
    },
    /// Sets the drain timeout: how long connections may stay on their previous node after a planned change.
    DrainSet {
        /// The module.
        module: ModuleName,
        /// At most [`crate::limits::DRAIN`]; zero cuts them off at once.
        limit: Span,
    },
    /// Sets the hold time: how long a failed server may take to return with its connections.
    HoldSet {
        /// The module.
        module: ModuleName,
        /// At most [`crate::limits::DRAIN`].
        hold: Span,
    },
    /// Drains a server and keeps it drained, also across restarts.
    MaintenanceOn {
        /// The server.
        node: NodeId,
        /// Start, end and reason. They replace those of an earlier command.
        maintenance: Maintenance,
    },
    /// A server takes part again.
    MaintenanceOff {
        /// The server.
        node: NodeId,
        /// The scheduled end that was reached; `None` if an operator ends the maintenance. The command does nothing if another
        /// end was set in the meantime.
        due: Option<UnixTime>,
    },
    /// A node's daemon is about to restart. Its filter keeps running under a longer lease ([`crate::restart`]).
    RestartBegin {
        /// The node.
        node: NodeId,
        /// At most [`crate::restart::RESTART_LEASE_MAX`].
        lease: Span,
        /// Whether all nodes get the longer lease. Required if the other electors do not form a quorum, and advisable if the
        /// running ones do not.
        everybody: bool,
    },
    /// The daemon is back, or will not come back: ordinary leases from now on (*epoch*).
    RestartEnd {
        /// The node.
        node: NodeId,
        /// The entry that began it.
        begun: EntryId,
    },
    /// All longer leases have ended.
    RestartForget {
        /// The node that restarted.
        node: NodeId,
        /// The entry that began it.
        begun: EntryId,
    },
    /// Sets the notifications of the whole farm, which are encrypted. Empty bytes remove them.
    NotificationsSet(Arc<[u8]>),
    /// Renames the cluster.
    ClusterRename(String),
    /// Sets the tie-break; `None` removes it.
    TieBreakSet(Option<TieBreak>),
    /// Records the result of a self-test. Does nothing if another tie-break was set in the meantime.
    TieBreakTested {
        /// The tie-break that was tested, without the result of an earlier self-test.
        tried: TieBreak,
        /// The result.
        rehearsal: Box<SelfTest>,
    },
    /// Timing profile.
    ProfileSet(Profile),
    /// Members use commands up to this level from now on.
    FinalizeLevel(FeatureLevel),
    /// Step 1 of a planned change (*epoch*).
    Prepare(Vec<Transfer>),
    /// Step 2, or the first step after a failure (*epoch*). From the moment it is in an elector's log it fences
    /// the losers at its own epoch.
    Move {
        /// Every node that loses buckets, or a retired service, by it; ascending. It must be what `transfers` says
        /// for the base epoch: an elector that has not applied that epoch cannot work it out.
        losers: Vec<NodeId>,
        /// What goes where.
        transfers: Vec<Transfer>,
    },
    /// Step 3 (*epoch*).
    Activate {
        /// Buckets with evidence for all of their pending nodes.
        buckets: Vec<ModuleBuckets>,
        /// The evidence.
        evidence: Vec<Evidence>,
    },
    /// Step 4 (*epoch*).
    Settle(Vec<ModuleBuckets>),
    /// Takes a Prepare back (*epoch*).
    Cancel(Vec<ModuleBuckets>),
    /// Elector change, step 1: leases and evidence need a majority of both sets (*epoch*).
    ElectorsJoint(Vec<NodeId>),
    /// Step 2: in the log it fences every node at Joint (*epoch*).
    ElectorsSeal {
        /// Epoch of Joint.
        joint: Epoch,
        /// Every member; ascending.
        nodes: Vec<NodeId>,
    },
    /// Step 3 (*epoch*).
    ElectorsFinal(Vec<Evidence>),
    /// Takes a change of electors back that cannot be finished (*epoch*). Safe at any step before Final: until then
    /// every lease and all evidence rest on a majority of the old set, as they do after it.
    ElectorsCancel,
}

/// A property of a command; see [`Body::traits`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Trait {
    /// An operator requests a change. All other commands keep the cluster running, or remove a node.
    Asked,
    /// It makes an epoch when it applies.
    Epoch,
    /// It is a step of a change: such an entry makes no sense without a base epoch.
    Step,
    /// It is idempotent, so a caller that does not know the result may retry.
    Repeatable,
    /// It may be refused while the disk is nearly full, because availability does not depend on it.
    CanWait,
    /// It changes the electors.
    Electors,
    /// It changes what leases electors may grant.
    Leases,
}

impl Body {
    /// The table of commands: the first feature level that knows each (docs/formats.md lists them), and what holds for it.
    fn traits(&self) -> (u32, &'static [Trait]) {
        use Trait::{Asked, CanWait, Electors, Epoch, Leases, Repeatable, Step};
        match self {
            Self::Found { profile: Profile::Instant, .. } => (5, &[Epoch, Leases]),
            Self::Found { .. } => (1, &[Epoch, Leases]),
            Self::NodeJoin(_) => (1, &[Epoch, CanWait]),
            Self::NodeAdmit(_) => (3, &[Epoch, CanWait]),
            Self::Keys(KeyChange::List(_) | KeyChange::Seal(..) | KeyChange::EndSecret) => {
                (3, &[Asked, Repeatable, CanWait])
            }
            Self::Keys(KeyChange::Use(_)) => (3, &[Asked, CanWait]),
            Self::Keys(KeyChange::Rotate(_)) => (3, &[]),
            Self::Keys(KeyChange::ShutOut(_)) => (3, &[Repeatable]),
            Self::Access(change) => access_traits(change),
            Self::NodeUpdate(_) | Self::NodeRemove(_) => (1, &[Epoch]),
            Self::NodeAway(_) | Self::NodeBack(_) | Self::NodeLeave(_) | Self::NodeOverrule(_) => (1, &[]),
            Self::TakeOver { .. } => (1, &[Epoch, Electors]),
            Self::Standby { entry, .. } => (5, standby_traits(*entry)),
            Self::Rolling { entry, .. } if matches!(**entry, RollingEntry::Begin { .. }) => {
                (5, &[Asked, CanWait])
            }
            Self::Rolling { .. } => (5, &[]),
            Self::ModulePut { kind: ModuleKind::Standby, .. } => (5, &[Asked, Epoch, CanWait]),
            Self::ModuleApply { outline, .. }
                if outline.has_reserves() || outline.other_weight.is_some() || outline.hold.is_some() =>
            {
                (5, &[Asked, Epoch, Repeatable, CanWait])
            }
            Self::ModulePut { kind: ModuleKind::Mirror, .. }
            | Self::ModuleApply { outline: Outline { kind: ModuleKind::Mirror, .. }, .. } => {
                (4, &[Asked, Epoch, Repeatable, CanWait])
            }
            Self::Mirror { proposal: Proposal { entry: Entry::First(_) | Entry::Force(_), .. }, .. } => {
                (4, &[Asked])
            }
            Self::Mirror { .. } => (4, &[Repeatable]),
            Self::ModulePut { .. } => (1, &[Asked, Epoch, CanWait]),
            Self::ModuleApply { .. } => (1, &[Asked, Epoch, Repeatable, CanWait]),
            Self::ModuleReadiness { .. } => (1, &[Repeatable]),
            Self::ModuleRemove(_) => (1, &[Asked, Epoch, CanWait]),
            Self::ServiceAdd { .. } => (1, &[Asked, Epoch, CanWait]),
            Self::ServiceRemove { .. } => (1, &[Asked, Epoch, CanWait]),
            Self::WeightSet { .. } => (1, &[Asked, Repeatable, CanWait]),
            Self::WeightsSet { .. } => (4, &[Asked, Repeatable, CanWait]),
            Self::DrainSet { .. } => (1, &[Asked, Repeatable, CanWait]),
            Self::MaintenanceOn { maintenance, .. } if maintenance.no_drain => (4, &[Asked, CanWait]),
            Self::MaintenanceOn { .. } => (1, &[Asked, CanWait]),
            Self::MaintenanceOff { due: None, .. } => (1, &[Asked]),
            Self::MaintenanceOff { due: Some(_), .. } => (1, &[]),
            Self::RestartBegin { .. } => (1, &[Leases, CanWait]),
            Self::RestartEnd { .. } => (1, &[Epoch, Leases]),
            Self::RestartForget { .. } => (1, &[Leases]),
            Self::NotificationsSet(_) | Self::HoldSet { .. } => (5, &[Asked, Repeatable, CanWait]),
            Self::ClusterRename(_) => (2, &[Asked, CanWait]),
            Self::TieBreakSet(_) => (1, &[Asked, CanWait]),
            Self::TieBreakTested { .. } => (1, &[]),
            Self::ProfileSet(Profile::Instant) => (5, &[Asked, Leases, CanWait]),
            Self::ProfileSet(_) => (1, &[Asked, Leases, CanWait]),
            Self::FinalizeLevel(_) => (1, &[Asked, CanWait]),
            Self::Prepare(_) => (1, &[Epoch, Step]),
            Self::Move { .. } => (1, &[Epoch, Step]),
            Self::Activate { .. } => (1, &[Epoch, Step]),
            Self::Settle(_) => (1, &[Epoch, Step]),
            Self::Cancel(_) => (1, &[Epoch, Step]),
            Self::ElectorsJoint(_) => (1, &[Epoch, Step, Electors]),
            Self::ElectorsSeal { .. } => (1, &[Epoch, Step, Electors]),
            Self::ElectorsFinal(_) => (1, &[Epoch, Step, Electors]),
            Self::ElectorsCancel => (1, &[Epoch, Step, Electors]),
        }
    }

    fn level(&self) -> FeatureLevel {
        let has_range = match self {
            Self::ServiceAdd { service, .. } | Self::ServiceRemove { service, .. } => service.port.is_range(),
            Self::ModuleApply { outline, .. } => outline.services.iter().any(|(s, _)| s.port.is_range()),
            _ => false,
        };
        let has_other_subnet = match self {
            Self::ServiceAdd { service, .. } => service.settings.link_address.is_some(),
            Self::ModuleApply { outline, .. } => {
                outline.services.iter().any(|(s, _)| s.settings.link_address.is_some())
            }
            _ => false,
        };
        let is_routed = match self {
            Self::ServiceAdd { mode, .. } => *mode == Mode::Routed,
            Self::ModuleApply { outline, .. } => {
                outline.services.iter().any(|(_, mode)| *mode == Mode::Routed)
            }
            _ => false,
        };
        let level = FeatureLevel(self.traits().0);
        let level = if is_routed { level.max(FeatureLevel::ROUTED) } else { level };
        let level = if has_other_subnet { level.max(FeatureLevel::ADDRESSES) } else { level };
        if has_range { level.max(FeatureLevel::PORT_RANGES) } else { level }
    }
}

const fn access_traits(change: &AccessChange) -> (u32, &'static [Trait]) {
    use Trait::{Asked, CanWait, Repeatable};
    match change {
        AccessChange::SetClosed(false) => (3, &[Asked, Repeatable, CanWait]),
        AccessChange::OpenAtSecretJoin => (5, &[Asked]),
        AccessChange::AddUser(..) | AccessChange::AddFirstAdmin(..) | AccessChange::AddToken(..) => {
            (3, &[Asked, CanWait])
        }
        AccessChange::SetAuthority { .. } | AccessChange::LogOut(..) => (3, &[CanWait]),
        // An administrator must always be able to take access away.
        AccessChange::SetClosed(true) => (3, &[Repeatable]),
        AccessChange::SetUser { .. } | AccessChange::RemoveUser(_) | AccessChange::RevokeToken(_) => (3, &[]),
    }
}

const fn standby_traits(entry: StandbyEntry) -> &'static [Trait] {
    match entry {
        StandbyEntry::Request(_) => &[Trait::Asked, Trait::Epoch, Trait::Repeatable],
        StandbyEntry::Ready(..) | StandbyEntry::Claim(..) => &[Trait::Repeatable],
        StandbyEntry::Release(_) => &[Trait::Epoch, Trait::Repeatable],
        StandbyEntry::Withdraw | StandbyEntry::Choose(_) => &[Trait::Step],
        StandbyEntry::Fence(_) | StandbyEntry::Reinstate | StandbyEntry::Evict(_) => {
            &[Trait::Epoch, Trait::Step]
        }
    }
}

impl Command {
    /// A command that makes an epoch, if the epoch is still `base` when it applies.
    #[must_use]
    pub fn at(base: Epoch, body: Body) -> Self {
        Self { level: body.level(), base: Some(base), body }
    }

    /// A command that applies whatever the epoch is.
    #[must_use]
    pub fn any(body: Body) -> Self {
        Self { level: body.level(), base: None, body }
    }

    /// Whether `property` holds for it.
    #[must_use]
    pub fn has(&self, property: Trait) -> bool {
        self.body.traits().1.contains(&property)
    }

    /// Whether the witness `id` may propose it: it reports about itself, and changes nothing else.
    #[must_use]
    pub fn is_allowed_for_witness(&self, id: NodeId) -> bool {
        match &self.body {
            Body::NodeUpdate(node) => (node.id, node.role) == (id, Role::Witness),
            Body::NodeAway(node)
            | Body::NodeBack(node)
            | Body::NodeLeave(node)
            | Body::RestartBegin { node, .. }
            | Body::RestartEnd { node, .. } => *node == id,
            // A new command is for servers until it is listed here.
            _ => false,
        }
    }

    /// The nodes that this command fences, each with the epoch below which an elector must not grant it a lease. A fence
    /// applies as soon as the command is in the elector's durable log, committed or not (docs/protocol.md, L2, L7).
    #[must_use]
    pub fn fences(&self) -> Vec<(NodeId, Epoch)> {
        match (&self.body, self.base) {
            (Body::Move { losers, .. }, Some(base)) => losers.iter().map(|n| (*n, base.next())).collect(),
            (Body::ElectorsSeal { joint, nodes }, Some(_)) => nodes.iter().map(|n| (*n, *joint)).collect(),
            (Body::Standby { entry: StandbyEntry::Fence(node), .. }, Some(base)) => {
                vec![(*node, base.next())]
            }
            _ => Vec::new(),
        }
    }

    /// The timing profile that it sets.
    #[must_use]
    pub fn profile(&self) -> Option<Profile> {
        match self.body {
            Body::Found { profile, .. } | Body::ProfileSet(profile) => Some(profile),
            _ => None,
        }
    }

    /// The lease that electors may grant once this command applied. An elector that restarts takes the longest of
    /// the state's bound and of this over the whole of its log.
    #[must_use]
    pub fn lease(&self) -> Option<Span> {
        self.profile().map(|profile| Timing::of(profile).lease)
    }
}
