//! Events and their texts, shared by the CLI, the log, the web page and mail.

mod text;

pub(crate) use text::with_end_and_reason;

use crate::access::AccessEvent;
use crate::id::{EntryId, Epoch, FeatureLevel, NodeId};
use crate::mirror::MirrorEvent;
use crate::model::{Mode, ModuleName, Profile, Protocol, VirtualIp, Weight};
use crate::tiebreak::TieBreak;
use crate::time::{Span, UnixTime};

/// Something that happened by an entry of the log. Every member sees the same events in the same order; the id of
/// an event is its entry's index and its position in that entry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Event {
    /// What.
    pub kind: Kind,
    /// The entry whose event made this one happen, if it was not a person.
    pub cause: Option<EntryId>,
}

/// What can happen.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(missing_docs, reason = "each variant is spelt out by `text`")]
pub enum Kind {
    ClusterFounded { name: String },
    ClusterRenamed { name: String },
    NodeJoined { node: NodeId, name: String },
    NodeShutOut { name: String },
    SecretEnded,
    DataKeyReplaced,
    Access(AccessEvent),
    NodeUpdated { name: String },
    NodeAway { name: String },
    NodeBack { name: String },
    NodeLeaving { name: String },
    NodeRemoved { node: NodeId, name: String },
    NodeOverruled { name: String },
    TakenOver { name: String, overruled: Vec<String>, generation: u64 },
    ModuleCreated { module: ModuleName },
    ModuleApplied { module: ModuleName, revision: u64 },
    ModuleOpened { module: ModuleName, name: String },
    ModuleClosing { module: ModuleName, name: String },
    ModuleClosed { module: ModuleName, name: String },
    ModuleRemoved { module: ModuleName },
    Mirror(MirrorEvent),
    ServiceAdded { module: ModuleName, vip: VirtualIp, protocol: Protocol, port: u16, mode: Mode },
    ServiceRemoved { module: ModuleName, vip: VirtualIp, protocol: Protocol, port: u16 },
    WeightSet { module: ModuleName, name: String, weight: Weight },
    DrainSet { module: ModuleName, limit: Span },
    MaintenanceOn { name: String, until: Option<UnixTime>, reason: String },
    MaintenanceOff { name: String, due: bool },
    RestartBegun { name: String },
    RestartEnded { name: String },
    TieBreakSet { to: Option<TieBreak> },
    TieBreakTested { failure: String, unfit: Vec<String> },
    ProfileSet { profile: Profile },
    LevelFinalized { level: FeatureLevel },
    Assigned { module: ModuleName, buckets: usize },
    Prepared { module: ModuleName, buckets: usize, epoch: Epoch },
    Moved { losers: Vec<String>, modules: Vec<String>, buckets: usize, epoch: Epoch },
    Activated { buckets: usize, epoch: Epoch },
    Settled { buckets: usize, epoch: Epoch },
    Cancelled { buckets: usize, epoch: Epoch },
    ElectorsJoint { from: Vec<String>, to: Vec<String> },
    ElectorsSealed,
    ElectorsChanged { electors: Vec<String> },
    ElectorsKept { electors: Vec<String> },
}

impl Kind {
    /// Stable code for scripts.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::ClusterFounded { .. } => "cluster_founded",
            Self::ClusterRenamed { .. } => "cluster_renamed",
            Self::NodeJoined { .. } => "node_joined",
            Self::NodeShutOut { .. } => "node_shut_out",
            Self::SecretEnded => "secret_ended",
            Self::DataKeyReplaced => "data_key_replaced",
            Self::Access(event) => event.code(),
            Self::Mirror(event) => event.code(),
            Self::NodeUpdated { .. } => "node_updated",
            Self::NodeAway { .. } => "node_away",
            Self::NodeBack { .. } => "node_back",
            Self::NodeLeaving { .. } => "node_leaving",
            Self::NodeRemoved { .. } => "node_removed",
            Self::NodeOverruled { .. } => "node_overruled",
            Self::TakenOver { .. } => "taken_over",
            Self::ModuleCreated { .. } => "module_created",
            Self::ModuleApplied { .. } => "module_applied",
            Self::ModuleOpened { .. } => "module_opened",
            Self::ModuleClosing { .. } => "module_closing",
            Self::ModuleClosed { .. } => "module_closed",
            Self::ModuleRemoved { .. } => "module_removed",
            Self::ServiceAdded { .. } => "service_added",
            Self::ServiceRemoved { .. } => "service_removed",
            Self::WeightSet { .. } => "weight_set",
            Self::DrainSet { .. } => "drain_set",
            Self::MaintenanceOn { .. } => "maintenance_on",
            Self::MaintenanceOff { .. } => "maintenance_off",
            Self::RestartBegun { .. } => "restart_begun",
            Self::RestartEnded { .. } => "restart_ended",
            Self::TieBreakSet { .. } => "tie_break_set",
            Self::TieBreakTested { .. } => "tie_break_rehearsed",
            Self::ProfileSet { .. } => "profile_set",
            Self::LevelFinalized { .. } => "level_finalized",
            Self::Assigned { .. } => "buckets_assigned",
            Self::Prepared { .. } => "buckets_prepared",
            Self::Moved { .. } => "buckets_moved",
            Self::Activated { .. } => "buckets_activated",
            Self::Settled { .. } => "buckets_settled",
            Self::Cancelled { .. } => "buckets_kept",
            Self::ElectorsJoint { .. } => "electors_joint",
            Self::ElectorsSealed => "electors_sealed",
            Self::ElectorsChanged { .. } => "electors_changed",
            Self::ElectorsKept { .. } => "electors_kept",
        }
    }

    /// What it is about: `cluster`, `electors`, a node or a module by name.
    #[must_use]
    pub fn resource(&self) -> String {
        match self {
            Self::ClusterFounded { .. }
            | Self::ClusterRenamed { .. }
            | Self::SecretEnded
            | Self::DataKeyReplaced
            | Self::Access(_)
            | Self::ProfileSet { .. }
            | Self::TieBreakSet { .. }
            | Self::TieBreakTested { .. }
            | Self::TakenOver { .. }
            | Self::LevelFinalized { .. } => "cluster".into(),
            Self::NodeJoined { name, .. }
            | Self::NodeUpdated { name }
            | Self::NodeShutOut { name }
            | Self::NodeAway { name }
            | Self::NodeBack { name }
            | Self::NodeLeaving { name }
            | Self::NodeOverruled { name }
            | Self::RestartBegun { name }
            | Self::RestartEnded { name }
            | Self::MaintenanceOn { name, .. }
            | Self::MaintenanceOff { name, .. }
            | Self::NodeRemoved { name, .. } => name.clone(),
            Self::ModuleCreated { module }
            | Self::ModuleApplied { module, .. }
            | Self::ModuleOpened { module, .. }
            | Self::ModuleClosing { module, .. }
            | Self::ModuleClosed { module, .. }
            | Self::ModuleRemoved { module }
            | Self::Mirror(MirrorEvent { module, .. })
            | Self::ServiceAdded { module, .. }
            | Self::ServiceRemoved { module, .. }
            | Self::WeightSet { module, .. }
            | Self::DrainSet { module, .. }
            | Self::Assigned { module, .. }
            | Self::Prepared { module, .. } => module.0.clone(),
            Self::Moved { losers, .. } => losers.join(","),
            Self::Activated { .. } | Self::Settled { .. } | Self::Cancelled { .. } => "buckets".into(),
            Self::ElectorsJoint { .. }
            | Self::ElectorsSealed
            | Self::ElectorsChanged { .. }
            | Self::ElectorsKept { .. } => "electors".into(),
        }
    }

    /// Nodes and modules that it concerns besides [`Self::resource`], by name.
    #[must_use]
    pub fn also(&self) -> Vec<String> {
        match self {
            Self::ModuleOpened { name, .. }
            | Self::ModuleClosing { name, .. }
            | Self::ModuleClosed { name, .. }
            | Self::WeightSet { name, .. } => vec![name.clone()],
            Self::Mirror(event) => vec![event.primary.clone(), event.secondary.clone()],
            Self::Moved { modules, .. } => modules.clone(),
            _ => Vec::new(),
        }
    }
}

/// Name of a protocol in commands and texts.
#[must_use]
pub const fn protocol_name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
    }
}

/// Name of a delivery mode in commands and texts.
#[must_use]
pub const fn mode_name(mode: Mode) -> &'static str {
    match mode {
        Mode::Directed => "directed",
        Mode::Flood => "flood",
    }
}

/// Name of a profile in commands and texts.
#[must_use]
pub const fn profile_name(profile: Profile) -> &'static str {
    match profile {
        Profile::Fast => "fast",
        Profile::Standard => "standard",
        Profile::Virtual => "virtual",
    }
}
