//! The sentence of each event.

use super::{Kind, mode_name, profile_name, protocol_name};
use crate::model::{Mode, ModuleName, Protocol, VirtualIp};
use crate::tiebreak::TieBreak;
use crate::time::UnixTime;
use crate::{Fact, fact};

impl Kind {
    /// The sentence.
    #[must_use]
    pub fn text(&self) -> Fact {
        match self {
            Self::ClusterRenamed { name } => {
                fact!("cluster_renamed", "the cluster is now called {name}", name)
            }
            Self::ClusterFounded { name } => fact!("cluster_founded", "cluster {name} was created", name),
            Self::SecretEnded => fact!("secret_ended", "the shared secret is no longer accepted"),
            Self::DataKeyReplaced => {
                fact!("data_key_replaced", "the data key was replaced, because a former server knew it")
            }
            Self::Access(event) => event.text(),
            Self::Mirror(event) => event.text(),
            Self::TieBreakSet { to } => tie_break(to.as_ref()),
            Self::TieBreakTested { failure, unfit } => rehearsed(failure, unfit),
            Self::ProfileSet { profile } => {
                fact!("profile_set", "the timing profile is {profile}", profile = profile_name(*profile))
            }
            Self::LevelFinalized { level } => {
                fact!("level_finalized", "the cluster uses feature level {level}", level)
            }
            Self::NodeJoined { .. }
            | Self::NodeShutOut { .. }
            | Self::NodeUpdated { .. }
            | Self::NodeAway { .. }
            | Self::NodeBack { .. }
            | Self::NodeLeaving { .. }
            | Self::NodeRemoved { .. }
            | Self::NodeOverruled { .. }
            | Self::TakenOver { .. }
            | Self::MaintenanceOn { .. }
            | Self::MaintenanceOff { .. }
            | Self::RestartBegun { .. }
            | Self::RestartEnded { .. } => self.node_text(),
            Self::ModuleCreated { .. }
            | Self::ModuleApplied { .. }
            | Self::ModuleOpened { .. }
            | Self::ModuleClosing { .. }
            | Self::ModuleClosed { .. }
            | Self::ModuleRemoved { .. }
            | Self::ServiceAdded { .. }
            | Self::ServiceRemoved { .. }
            | Self::WeightSet { .. }
            | Self::DrainSet { .. } => self.module_text(),
            Self::Assigned { .. }
            | Self::Prepared { .. }
            | Self::Moved { .. }
            | Self::Activated { .. }
            | Self::Settled { .. }
            | Self::Cancelled { .. }
            | Self::ElectorsJoint { .. }
            | Self::ElectorsSealed
            | Self::ElectorsChanged { .. }
            | Self::ElectorsKept { .. } => self.change_text(),
        }
    }

    fn node_text(&self) -> Fact {
        match self {
            Self::NodeJoined { node, name } => {
                fact!("node_joined", "{name} joined as node {node}", name, node)
            }
            Self::NodeShutOut { name } => {
                fact!("node_shut_out", "the key of {name} is no longer accepted", name)
            }
            Self::NodeUpdated { name } => fact!("node_updated", "{name} has new addresses or links", name),
            Self::NodeAway { name } => {
                fact!("node_stopping", "{name} is being stopped, and remains a member", name)
            }
            Self::NodeBack { name } => fact!("node_back", "{name} is back", name),
            Self::NodeLeaving { name } => {
                fact!("node_leaves", "{name} is leaving: other nodes take over its clients", name)
            }
            Self::NodeRemoved { name, node } => {
                fact!("node_removed", "{name} (node {node}) is no longer a member", name, node)
            }
            Self::NodeOverruled { name } => overruled(name),
            Self::TakenOver { name, overruled, generation } => went_on(name, overruled, *generation),
            Self::MaintenanceOn { name, until, reason } => with_end_and_reason(
                fact!("maintenance_on", "{name} goes into maintenance", name),
                *until,
                reason,
            ),
            Self::MaintenanceOff { name, due: true } => {
                fact!("maintenance_due", "the maintenance of {name} ended as planned", name)
            }
            Self::MaintenanceOff { name, due: false } => {
                fact!("maintenance_off", "the maintenance of {name} was ended", name)
            }
            Self::RestartBegun { name } => {
                fact!("restart_begun", "the daemon of {name} restarts; its filter keeps running", name)
            }
            Self::RestartEnded { name } => {
                fact!("restart_ended", "the restart of the daemon of {name} has ended", name)
            }
            other => other.code().into(),
        }
    }

    fn module_text(&self) -> Fact {
        match self {
            Self::ModuleCreated { module } => fact!("module_created", "module {module} was created", module),
            Self::ModuleApplied { module, revision } => {
                fact!(
                    "module_applied",
                    "revision {revision} of module {module} was applied",
                    revision,
                    module
                )
            }
            Self::ModuleOpened { module, name } => {
                fact!("module_opened", "{module} is up on {name} and accepts clients", module, name)
            }
            Self::ModuleClosing { module, name } => {
                fact!(
                    "module_closing",
                    "{module} is about to stop on {name}: new clients go to other nodes",
                    module,
                    name
                )
            }
            Self::ModuleClosed { module, name } => {
                fact!("module_closed", "{module} accepts no clients on {name}", module, name)
            }
            Self::ModuleRemoved { module } => {
                fact!("module_removed", "module {module} and its services were removed", module)
            }
            Self::ServiceAdded { module, vip, protocol, port, mode } => {
                comes(module, vip, (*protocol, *port), *mode)
            }
            Self::ServiceRemoved { module, vip, protocol, port } => gone(module, vip, *protocol, *port),
            Self::WeightSet { module, name, weight } => {
                fact!(
                    "weight_set",
                    "weight of {name} for {module} is {weight}",
                    name,
                    module,
                    weight = weight.0
                )
            }
            Self::DrainSet { module, limit } => {
                fact!("drain_set", "the drain timeout of {module} is {limit}", module, limit)
            }
            other => other.code().into(),
        }
    }

    fn change_text(&self) -> Fact {
        match self {
            Self::Assigned { module, buckets } => {
                fact!(
                    "buckets_assigned",
                    "{buckets} buckets of {module} were assigned to their first owners",
                    buckets,
                    module
                )
            }
            Self::Prepared { module, buckets, epoch } => {
                fact!(
                    "buckets_prepared",
                    "{buckets} buckets of {module} are about to move (epoch {epoch})",
                    buckets,
                    module,
                    epoch
                )
            }
            Self::Moved { losers, buckets, epoch, .. } => {
                fact!(
                    "buckets_moved",
                    "{losers} lost {buckets} buckets (epoch {epoch})",
                    losers = losers.join(", "),
                    buckets,
                    epoch
                )
            }
            Self::Activated { buckets, epoch } => {
                fact!(
                    "buckets_activated",
                    "new owners accept the clients of {buckets} buckets (epoch {epoch})",
                    buckets,
                    epoch
                )
            }
            Self::Settled { buckets, epoch } => fact!(
                "buckets_settled",
                "the move of {buckets} buckets is complete (epoch {epoch})",
                buckets,
                epoch
            ),
            Self::Cancelled { buckets, epoch } => fact!(
                "buckets_kept",
                "the move of {buckets} buckets was cancelled (epoch {epoch})",
                buckets,
                epoch
            ),
            Self::ElectorsJoint { from, to } => {
                fact!(
                    "electors_joint",
                    "electors change from {from} to {to}",
                    from = from.join(", "),
                    to = to.join(", ")
                )
            }
            Self::ElectorsSealed => fact!("electors_sealed", "the change of electors is sealed"),
            Self::ElectorsChanged { electors } => {
                fact!("electors_changed", "electors are {electors}", electors = electors.join(", "))
            }
            Self::ElectorsKept { electors } => {
                fact!(
                    "electors_kept",
                    "electors remain {electors}: no majority of the new ones responds",
                    electors = electors.join(", ")
                )
            }
            other => other.code().into(),
        }
    }
}

/// Of a service.
fn comes(module: &ModuleName, vip: &VirtualIp, at: (Protocol, u16), mode: Mode) -> Fact {
    let (protocol, mode) = (protocol_name(at.0), mode_name(mode));
    fact!(
        "service_added",
        "{module} serves {vip} {protocol} port {port} ({mode} mode)",
        module,
        vip,
        protocol,
        port = at.1,
        mode
    )
}

/// Of a service.
fn gone(module: &ModuleName, vip: &VirtualIp, protocol: Protocol, port: u16) -> Fact {
    fact!(
        "service_removed",
        "{module} no longer serves {vip} {protocol} port {port}",
        module,
        vip,
        protocol = protocol_name(protocol),
        port
    )
}

/// Of a node that asks to join again under its name.
fn overruled(name: &str) -> Fact {
    fact!(
        "former_node_overruled",
        "the cluster continues without the former {name}: its log was lost or is a copy",
        name
    )
}

/// Of a survivor.
fn went_on(name: &str, overruled: &[String], generation: u64) -> Fact {
    fact!(
        "taken_over",
        "{name} continues without {overruled}: generation {generation} has begun",
        name,
        overruled = Fact::all_of(overruled),
        generation
    )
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

fn rehearsed(failure: &str, unfit: &[String]) -> Fact {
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
        fact!("routers_not_used", "{passed}; not used: {routers}", passed, routers = unfit.join("; "))
    }
}

/// Appends until when and why to a sentence about a maintenance.
pub(crate) fn with_end_and_reason(mut state: Fact, until: Option<UnixTime>, reason: &str) -> Fact {
    if let Some(until) = until {
        state = fact!("until", "{state} until {until}", state, until);
    }
    if reason.is_empty() { state } else { fact!("with_reason", "{state}: {reason}", state, reason) }
}
