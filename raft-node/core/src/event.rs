//! Events and their texts, shared by the CLI, the log, the web page and mail.

use crate::access::AccessEvent;
use crate::id::{EntryId, Epoch, FeatureLevel, NodeId};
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
            Self::Moved { modules, .. } => modules.clone(),
            _ => Vec::new(),
        }
    }

    /// The sentence.
    #[must_use]
    pub fn text(&self) -> String {
        match self {
            Self::ClusterRenamed { name } => format!("the cluster is now called {name}"),
            Self::ClusterFounded { name } => format!("cluster {name} was created"),
            Self::NodeJoined { node, name } => format!("{name} joined as node {node}"),
            Self::NodeShutOut { name } => format!("the key of {name} is no longer accepted"),
            Self::SecretEnded => "the shared secret is no longer accepted".into(),
            Self::DataKeyReplaced => "the data key was replaced, because a former server knew it".into(),
            Self::Access(event) => event.text(),
            Self::NodeUpdated { name } => format!("{name} has new addresses or links"),
            Self::NodeAway { name } => format!("{name} is being stopped, and remains a member"),
            Self::NodeBack { name } => format!("{name} is back"),
            Self::NodeLeaving { name } => format!("{name} is leaving: other nodes take over its clients"),
            Self::NodeRemoved { name, node } => format!("{name} (node {node}) is no longer a member"),
            Self::NodeOverruled { name } => overruled(name),
            Self::TakenOver { name, overruled, generation } => went_on(name, overruled, *generation),
            Self::ModuleCreated { module } => format!("module {module} was created"),
            Self::ModuleApplied { module, revision } => {
                format!("revision {revision} of module {module} was applied")
            }
            Self::ModuleOpened { module, name } => format!("{module} is up on {name} and accepts clients"),
            Self::ModuleClosing { module, name } => {
                format!("{module} is about to stop on {name}: new clients go to other nodes")
            }
            Self::ModuleClosed { module, name } => format!("{module} accepts no clients on {name}"),
            Self::ModuleRemoved { module } => format!("module {module} and its services were removed"),
            Self::ServiceAdded { module, vip, protocol, port, mode } => {
                comes(module, vip, (*protocol, *port), *mode)
            }
            Self::ServiceRemoved { module, vip, protocol, port } => gone(module, vip, *protocol, *port),
            Self::WeightSet { module, name, weight } => {
                format!("weight of {name} for {module} is {}", weight.0)
            }
            Self::DrainSet { module, limit } => format!("the drain timeout of {module} is {limit}"),
            Self::MaintenanceOn { name, until, reason } => {
                format!("{name} goes into maintenance{}", maintenance_text(*until, reason))
            }
            Self::MaintenanceOff { name, due } => {
                format!("the maintenance of {name} {}", if *due { "ended as planned" } else { "was ended" })
            }
            Self::RestartBegun { name } => format!("the daemon of {name} restarts; its filter keeps running"),
            Self::RestartEnded { name } => format!("the restart of the daemon of {name} has ended"),
            Self::TieBreakSet { to } => tie_break(to.as_ref()),
            Self::TieBreakTested { failure, unfit } => rehearsed(failure, unfit),
            Self::ProfileSet { profile } => format!("the timing profile is {}", profile_name(*profile)),
            Self::LevelFinalized { level } => format!("the cluster uses feature level {level}"),
            Self::Assigned { module, buckets } => {
                format!("{buckets} buckets of {module} were assigned to their first owners")
            }
            Self::Prepared { module, buckets, epoch } => {
                format!("{buckets} buckets of {module} are about to move (epoch {epoch})")
            }
            Self::Moved { losers, buckets, epoch, .. } => {
                format!("{} lost {buckets} buckets (epoch {epoch})", losers.join(", "))
            }
            Self::Activated { buckets, epoch } => {
                format!("new owners accept the clients of {buckets} buckets (epoch {epoch})")
            }
            Self::Settled { buckets, epoch } => transfer(*buckets, "is complete", *epoch),
            Self::Cancelled { buckets, epoch } => transfer(*buckets, "was cancelled", *epoch),
            Self::ElectorsJoint { from, to } => {
                format!("electors change from {} to {}", from.join(", "), to.join(", "))
            }
            Self::ElectorsSealed => "the change of electors is sealed".into(),
            Self::ElectorsChanged { electors } => format!("electors are {}", electors.join(", ")),
            Self::ElectorsKept { electors } => {
                format!("electors remain {}: no majority of the new ones responds", electors.join(", "))
            }
        }
    }
}

/// Of a service.
fn comes(module: &ModuleName, vip: &VirtualIp, at: (Protocol, u16), mode: Mode) -> String {
    let (protocol, mode) = (protocol_name(at.0), mode_name(mode));
    format!("{module} serves {vip} {protocol} port {} ({mode} mode)", at.1)
}

/// Of a service.
fn gone(module: &ModuleName, vip: &VirtualIp, protocol: Protocol, port: u16) -> String {
    format!("{module} no longer serves {vip} {} port {port}", protocol_name(protocol))
}

/// How a change of owners ended.
fn transfer(buckets: usize, end: &str, epoch: Epoch) -> String {
    format!("the move of {buckets} buckets {end} (epoch {epoch})")
}

/// Of a node that asks to join again under its name.
fn overruled(name: &str) -> String {
    format!("the cluster continues without the former {name}: its log was lost or is a copy")
}

/// Of a survivor.
fn went_on(name: &str, overruled: &[String], generation: u64) -> String {
    format!("{name} continues without {}: generation {generation} has begun", overruled.join(" and "))
}

fn tie_break(to: Option<&TieBreak>) -> String {
    let Some(to) = to else {
        return "the tie-break was removed: if two voters lose contact, neither continues alone".into();
    };
    let routers: Vec<String> = to.routers.keys().map(ToString::to_string).collect();
    let routers = routers.join(", ");
    let claimed = to.address.map(|address| format!(" at {address}")).unwrap_or_default();
    let which = if to.address.is_some() { "the one" } else { "each one" };
    format!(
        "the tie-break is set: if two voters lose contact, {which} that gets an answer from {routers}{claimed} continues"
    )
}

fn rehearsed(failure: &str, unfit: &[String]) -> String {
    if !failure.is_empty() {
        return format!("the tie-break failed its self-test and is disabled: {failure}");
    }
    let without = if unfit.is_empty() { String::new() } else { format!("; not used: {}", unfit.join("; ")) };
    format!(
        "the tie-break passed its self-test: the routers answer only the server that claimed the address last{without}"
    )
}

/// Until when and why, as it follows "in maintenance".
#[must_use]
pub fn maintenance_text(until: Option<UnixTime>, reason: &str) -> String {
    let until = until.map(|u| format!(" until {u}")).unwrap_or_default();
    let reason = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    until + &reason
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
