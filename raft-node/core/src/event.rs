//! Events and their texts, shared by the CLI, the log, the web page and mail.

use crate::access::AccessEvent;
use crate::code::EventCode;
use crate::id::{EntryId, Epoch, FeatureLevel, NodeId};
use crate::mirror::MirrorEvent;
use crate::model::{Mode, ModuleName, Ports, Profile, Protocol, VirtualIp, Weight};
use crate::tiebreak::TieBreak;
use crate::time::{Span, UnixTime};
use crate::{Fact, fact};

/// Something that happened by an entry of the log. Every member sees the same events in the same order; the id of
/// an event is its entry's index and its position in that entry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Event {
    /// What.
    pub kind: Kind,
    /// The entry whose event made this one happen, if it was not a person.
    pub cause: Option<EntryId>,
}

/// Defines [`Kind`] from rows of the form `VARIANT => CODE, RESOURCE, SENTENCE;`, which can use the fields of the variant.
macro_rules! kinds {
    ($(
        $kind:ident $(($inner:ident: $wrapped:ty))? $({ $($field:ident: $type:ty),* })? => $code:expr, $resource:expr, $text:expr;
    )*) => {
        /// What can happen.
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[allow(missing_docs, reason = "each variant is spelt out by `text`")]
        pub enum Kind { $($kind $(($wrapped))? $({ $($field: $type),* })?),* }

        #[allow(unused_variables, reason = "each column uses only some fields")]
        impl Kind {
            /// Stable code for scripts.
            #[must_use]
            pub const fn code(&self) -> EventCode {
                match self { $(Self::$kind $(($inner))? $({ $($field),* })? => $code),* }
            }

            /// What it is about: `cluster`, `electors`, a node or a module by name.
            #[must_use]
            pub fn resource(&self) -> String {
                match self { $(Self::$kind $(($inner))? $({ $($field),* })? => $resource.into()),* }
            }

            /// The sentence.
            #[must_use]
            pub fn text(&self) -> Fact {
                match self { $(Self::$kind $(($inner))? $({ $($field),* })? => $text),* }
            }
        }
    };
}

kinds! {
    ClusterFounded { name: String } => EventCode::ClusterFounded, "cluster",
        fact!("cluster_founded", "cluster {name} was created", name);
    ClusterRenamed { name: String } => EventCode::ClusterRenamed, "cluster",
        fact!("cluster_renamed", "the cluster is now called {name}", name);
    NodeJoined { node: NodeId, name: String } => EventCode::NodeJoined, name,
        fact!("node_joined", "{name} joined as node {node}", name, node);
    NodeShutOut { name: String } => EventCode::NodeShutOut, name,
        fact!("node_shut_out", "the key of {name} is no longer accepted", name);
    SecretEnded => EventCode::SecretEnded, "cluster",
        fact!("secret_ended", "the shared secret is no longer accepted");
    DataKeyReplaced => EventCode::DataKeyReplaced, "cluster",
        fact!("data_key_replaced", "the data key was replaced, because a former server knew it");
    Access(event: AccessEvent) => event.code(), "cluster", event.text();
    NodeUpdated { name: String } => EventCode::NodeUpdated, name,
        fact!("node_updated", "{name} has new addresses or links", name);
    NodeAway { name: String } => EventCode::NodeAway, name,
        fact!("node_stopping", "{name} is being stopped, and remains a member", name);
    NodeBack { name: String } => EventCode::NodeBack, name,
        fact!("node_back", "{name} is back", name);
    NodeLeaving { name: String } => EventCode::NodeLeaving, name,
        fact!("node_leaves", "{name} is leaving: other nodes take over its clients", name);
    NodeRemoved { node: NodeId, name: String } => EventCode::NodeRemoved, name,
        fact!("node_removed", "{name} (node {node}) is no longer a member", name, node);
    NodeOverruled { name: String } => EventCode::NodeOverruled, name,
        fact!("former_node_overruled", "the cluster continues without the former {name}: its log was lost or is a copy", name);
    TakenOver { name: String, overruled: Vec<String>, generation: u64 } => EventCode::TakenOver, "cluster",
        fact!("taken_over", "{name} continues without {overruled}: generation {generation} has begun",
            name, overruled = Fact::all_of(overruled), generation);
    ModuleCreated { module: ModuleName } => EventCode::ModuleCreated, &module.0,
        fact!("module_created", "module {module} was created", module);
    ModuleApplied { module: ModuleName, revision: u64 } => EventCode::ModuleApplied, &module.0,
        fact!("module_applied", "revision {revision} of module {module} was applied", revision, module);
    ModuleOpened { module: ModuleName, name: String } => EventCode::ModuleOpened, &module.0,
        fact!("module_opened", "{module} is up on {name} and accepts clients", module, name);
    ModuleClosing { module: ModuleName, name: String } => EventCode::ModuleClosing, &module.0,
        fact!("module_closing", "{module} is about to stop on {name}, which takes no new clients", module, name);
    ModuleClosed { module: ModuleName, name: String } => EventCode::ModuleClosed, &module.0,
        fact!("module_closed", "{module} accepts no clients on {name}", module, name);
    ModuleRemoved { module: ModuleName } => EventCode::ModuleRemoved, &module.0,
        fact!("module_removed", "module {module} and its services were removed", module);
    RollingBegun { module: ModuleName, servers: Vec<String> } => EventCode::RollingRestart, &module.0,
        fact!("rolling_begun", "{module} is restarted on one server after the other: {servers}", module, servers = servers.join(", "));
    RollingEnded { module: ModuleName } => EventCode::RollingRestart, &module.0,
        fact!("rolling_ended", "the rolling restart of {module} has ended", module);
    RollingCancelled { module: ModuleName } => EventCode::RollingRestart, &module.0,
        fact!("rolling_cancelled", "the rolling restart of {module} was cancelled", module);
    RollingFailed { module: ModuleName, cause: Fact } => EventCode::RollingRestartFailed, &module.0,
        fact!("rolling_failed", "the rolling restart of {module} has stopped: {cause}", module, cause);
    Mirror(event: MirrorEvent) => event.code(), &event.module.0, event.text();
    StandbyRequested { module: ModuleName, name: String } => EventCode::StandbyChosen, &module.0,
        fact!("standby_requested", "an operator asked for {name} as the active server of {module}", name, module);
    StandbyChosen { module: ModuleName, name: String } => EventCode::StandbyChosen, &module.0,
        fact!("standby_chosen", "{name} was chosen to run {module}", name, module);
    StandbyActive { module: ModuleName, name: String } => EventCode::StandbyActive, &module.0,
        fact!("standby_active", "{name} is the active server of {module}", name, module);
    StandbyEvicted { module: ModuleName, name: String } => EventCode::StandbyEvicted, &module.0,
        fact!("standby_evicted", "{name} was lost and has had the time to stop {module}: another server may start it", name, module);
    ServiceAdded { module: ModuleName, vip: VirtualIp, protocol: Protocol, port: Ports, mode: Mode }
        => EventCode::ServiceAdded, &module.0,
        fact!("service_added", "{module} serves {vip} {protocol} port {port} ({mode} mode)",
            module, vip, protocol = protocol_name(*protocol), port, mode = mode_name(*mode));
    ServiceRemoved { module: ModuleName, vip: VirtualIp, protocol: Protocol, port: Ports }
        => EventCode::ServiceRemoved, &module.0,
        fact!("service_removed", "{module} no longer serves {vip} {protocol} port {port}",
            module, vip, protocol = protocol_name(*protocol), port);
    WeightSet { module: ModuleName, name: String, weight: Weight } => EventCode::WeightSet, &module.0,
        fact!("weight_set", "weight of {name} for {module} is {weight}", name, module, weight = weight.0);
    DrainSet { module: ModuleName, limit: Span } => EventCode::DrainSet, &module.0,
        fact!("drain_set", "the drain timeout of {module} is {limit}", module, limit);
    HoldSet { module: ModuleName, hold: Span } => EventCode::HoldSet, &module.0,
        fact!("hold_set", "the hold time of {module} is {hold}", module, hold);
    MaintenanceOn { name: String, until: Option<UnixTime>, reason: String } => EventCode::MaintenanceOn, name,
        with_end_and_reason(fact!("maintenance_on", "{name} goes into maintenance", name), *until, reason);
    MaintenanceOff { name: String, due: bool } => EventCode::MaintenanceOff, name,
        match due {
            true => fact!("maintenance_due", "the maintenance of {name} ended as planned", name),
            false => fact!("maintenance_off", "the maintenance of {name} was ended", name),
        };
    RestartBegun { name: String } => EventCode::RestartBegun, name,
        fact!("restart_begun", "the daemon of {name} restarts; its filter keeps running", name);
    RestartEnded { name: String } => EventCode::RestartEnded, name,
        fact!("restart_ended", "the restart of the daemon of {name} has ended", name);
    TieBreakSet { to: Option<TieBreak> } => EventCode::TieBreakSet, "cluster",
        tie_break(to.as_ref());
    TieBreakTested { failure: Fact, unfit: Vec<Fact> } => EventCode::TieBreakRehearsed, "cluster",
        rehearsed(failure, unfit);
    NotificationsSet { is_removed: bool } => EventCode::NotifySet, "cluster",
        match is_removed {
            true => fact!("notify_removed", "the notifications of the farm were turned off"),
            false => fact!("notify_set", "the notifications of the farm were changed"),
        };
    ProfileSet { profile: Profile } => EventCode::ProfileSet, "cluster",
        fact!("profile_set", "the timing profile is {profile}", profile = profile_name(*profile));
    LevelFinalized { level: FeatureLevel } => EventCode::LevelFinalized, "cluster",
        fact!("level_finalized", "the cluster uses feature level {level}", level);
    Assigned { module: ModuleName, buckets: usize } => EventCode::BucketsAssigned, &module.0,
        fact!("buckets_assigned", "{buckets} buckets of {module} were assigned to their first owners", buckets, module);
    Prepared { module: ModuleName, buckets: usize, epoch: Epoch } => EventCode::BucketsPrepared, &module.0,
        fact!("buckets_prepared", "{buckets} buckets of {module} are about to move (epoch {epoch})", buckets, module, epoch);
    Moved { losers: Vec<String>, modules: Vec<String>, buckets: usize, epoch: Epoch }
        => EventCode::BucketsMoved, losers.join(","),
        fact!("buckets_moved", "{losers} lost {buckets} buckets (epoch {epoch})", losers = losers.join(", "), buckets, epoch);
    Activated { buckets: usize, epoch: Epoch } => EventCode::BucketsActivated, "buckets",
        fact!("buckets_activated", "new owners accept the clients of {buckets} buckets (epoch {epoch})", buckets, epoch);
    Settled { buckets: usize, epoch: Epoch } => EventCode::BucketsSettled, "buckets",
        fact!("buckets_settled", "the move of {buckets} buckets is complete (epoch {epoch})", buckets, epoch);
    Cancelled { buckets: usize, epoch: Epoch } => EventCode::BucketsKept, "buckets",
        fact!("buckets_kept", "the move of {buckets} buckets was cancelled (epoch {epoch})", buckets, epoch);
    ElectorsJoint { from: Vec<String>, to: Vec<String> } => EventCode::ElectorsJoint, "electors",
        fact!("electors_joint", "electors change from {from} to {to}", from = from.join(", "), to = to.join(", "));
    ElectorsSealed => EventCode::ElectorsSealed, "electors",
        fact!("electors_sealed", "the change of electors is sealed");
    ElectorsChanged { electors: Vec<String> } => EventCode::ElectorsChanged, "electors",
        fact!("electors_changed", "electors are {electors}", electors = electors.join(", "));
    ElectorsKept { electors: Vec<String> } => EventCode::ElectorsKept, "electors",
        fact!("electors_kept", "electors remain {electors}: no majority of the new ones responds",
            electors = electors.join(", "));
}

impl Kind {
    /// Nodes and modules that it concerns besides [`Self::resource`], by name.
    #[must_use]
    pub fn also(&self) -> Vec<String> {
        match self {
            Self::ModuleOpened { name, .. }
            | Self::ModuleClosing { name, .. }
            | Self::ModuleClosed { name, .. }
            | Self::StandbyRequested { name, .. }
            | Self::StandbyChosen { name, .. }
            | Self::StandbyActive { name, .. }
            | Self::StandbyEvicted { name, .. }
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
        Mode::Routed => "routed",
    }
}

/// Name of a profile in commands and texts.
#[must_use]
pub const fn profile_name(profile: Profile) -> &'static str {
    match profile {
        Profile::Fast => "fast",
        Profile::Standard => "standard",
        Profile::Virtual => "virtual",
        Profile::Instant => "instant",
    }
}

fn tie_break(to: Option<&TieBreak>) -> Fact {
    let Some(to) = to else {
        return fact!(
            "tie_break_removed",
            "the tie-break was removed: if two voters lose contact, neither continues alone"
        );
    };
    let routers: Vec<String> = to.routers.keys().map(ToString::to_string).collect();
    let routers = routers.join(", ");
    match to.address {
        Some(address) => fact!(
            "tie_break_set_exclusive",
            "the tie-break is set: if two voters lose contact, the one that gets an \
             answer from {routers} at {address} continues",
            routers,
            address
        ),
        None => fact!(
            "tie_break_set_plain",
            "the tie-break is set: if two voters lose contact, each one that gets an \
             answer from {routers} continues",
            routers
        ),
    }
}

fn rehearsed(failure: &Fact, unfit: &[Fact]) -> Fact {
    if !failure.is_empty() {
        return fact!(
            "self_test_failed",
            "the tie-break failed its self-test and is disabled: {failure}",
            failure
        );
    }
    let passed = fact!(
        "self_test_passed",
        "the tie-break passed its self-test: the routers answer only the server that claimed the address last"
    );
    if unfit.is_empty() {
        passed
    } else {
        fact!(
            "routers_not_used",
            "{passed}; not used: {routers}",
            passed,
            routers = Fact::sequence(unfit.to_vec())
        )
    }
}

/// Appends until when and why to a sentence about a maintenance.
pub(crate) fn with_end_and_reason(mut state: Fact, until: Option<UnixTime>, reason: &str) -> Fact {
    if let Some(until) = until {
        state = fact!("until", "{state} until {until}", state, until);
    }
    if reason.is_empty() { state } else { fact!("with_reason", "{state}: {reason}", state, reason) }
}
