//! What a command does to the replicated state. Pure and deterministic; validation here is the authority.

mod access;
mod changes;
mod cluster;
mod definition;
mod electors;
mod keys;
mod maintenance;
mod mirror;
mod modules;
mod nodes;
mod overlaps;
mod restart;
mod restore;
mod rolling;
mod standby;
mod survivor;
mod tiebreak;

pub(crate) use modules::unknown_module;
pub use restore::NewCluster;

use crate::command::{Body, Command, Trait};
use crate::event::{Event, Kind};
use crate::id::{EntryId, Epoch, FeatureLevel, NodeId};
use crate::state::ClusterState;
use crate::{Fact, Problem, fact};

/// The highest feature level that this build supports. After a command above it, the node cannot take part until it is
/// upgraded.
pub const LEVEL: FeatureLevel = FeatureLevel(5);

/// The log holds a command that this build does not support. The state is unchanged and now out of date: the node must stop
/// applying the log and stop accepting clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", self.to_fact())]
pub struct UnknownLevel {
    /// Level of the command.
    pub needs: FeatureLevel,
    /// [`LEVEL`].
    pub knows: FeatureLevel,
}

impl UnknownLevel {
    fn to_fact(self) -> Fact {
        let Self { needs, knows } = self;
        fact!(
            "log_level_unknown",
            "the log needs feature level {needs}, but this version supports {knows}; upgrade farmd on this node",
            needs,
            knows
        )
    }
}

/// The result of applying a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// The change, or why there is none.
    pub result: Result<Applied, Problem>,
    /// What happened; nothing when refused.
    pub events: Vec<Event>,
}

impl Outcome {
    /// Whether the command changed the state.
    #[must_use]
    pub fn is_applied(&self) -> bool {
        self.result.is_ok()
    }

    /// Why it did not.
    #[must_use]
    pub fn refusal(&self) -> Option<&Problem> {
        self.result.as_ref().err()
    }
}

/// A command that was applied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Applied {
    /// The epoch after it.
    pub epoch: Epoch,
    /// The node that it admitted (`Found`, `NodeJoin`).
    pub node: Option<NodeId>,
}

/// What a group of commands returns: its events, and the id of a node that it admitted.
type Done = Result<(Vec<Event>, Option<NodeId>), Problem>;

const NO_EVENT: Done = Ok((Vec::new(), None));

/// One event that a person asked for.
fn happened(kind: Kind) -> Done {
    Ok((vec![Event { kind, cause: None }], None))
}

/// Refuses unless `condition` is true.
fn ensure(condition: bool, refusal: impl FnOnce() -> Problem) -> Result<(), Problem> {
    if condition { Ok(()) } else { Err(refusal()) }
}

impl ClusterState {
    /// Applies `command`, which is `entry` of the log. A refused command changes nothing.
    ///
    /// # Errors
    /// [`UnknownLevel`], also where a level is finalised that this build does not know: the caller must stop applying.
    pub fn apply(&mut self, command: &Command, entry: EntryId) -> Result<Outcome, UnknownLevel> {
        // Nothing else in here may depend on what this build knows: all builds must come to the same state.
        let needs = match command.body {
            Body::FinalizeLevel(level) => level.max(command.level),
            _ => command.level,
        };
        if needs > LEVEL {
            return Err(UnknownLevel { needs, knows: LEVEL });
        }
        let done = self.admit(command).and_then(|()| self.dispatch(command, entry));
        Ok(match done {
            Ok((events, node)) => {
                if command.has(Trait::Epoch) {
                    self.forget_former();
                    self.epoch = self.epoch.next();
                }
                Outcome { result: Ok(Applied { epoch: self.epoch, node }), events }
            }
            Err(refusal) => Outcome { result: Err(refusal), events: Vec::new() },
        })
    }

    /// Refuses what [`ClusterState::apply`] would refuse, before anything is touched for it.
    ///
    /// # Errors
    /// The refusal.
    pub fn dry_run(&self, command: &Command) -> Result<(), Problem> {
        self.clone().suppose(command)
    }

    /// Applies a command that is not in the log. For copies of the state only.
    ///
    /// # Errors
    /// The refusal.
    pub fn suppose(&mut self, command: &Command) -> Result<(), Problem> {
        let next = EntryId { index: u64::MAX, ..EntryId::default() };
        let outcome = self.apply(command, next);
        outcome.map_err(|e| Problem::new("old_version", e.to_fact(), "farmd --version"))?.result.map(drop)
    }

    fn admit(&self, command: &Command) -> Result<(), Problem> {
        let founds = matches!(command.body, Body::Found { .. });
        ensure(self.is_founded() || founds, || {
            Problem::new(
                "not_founded",
                fact!("not_founded", "the cluster has not been created yet"),
                "farmctl cluster init",
            )
        })?;
        ensure(founds || command.level <= self.level, || {
            let fact = fact!(
                "level_not_final",
                "the command needs feature level {needs}, but the cluster uses {level}",
                needs = command.level,
                level = self.level
            );
            Problem::new("level_not_final", fact, "farmctl cluster finalize")
        })?;
        if command.has(Trait::Asked) {
            self.refuse_if_unsure()?;
        }
        match command.base {
            Some(base) => self.check_base(base),
            None => ensure(!command.has(Trait::Step), || {
                Problem::new(
                    "base_missing",
                    fact!("base_missing", "a step of a change must name its base epoch"),
                    "farmctl cluster status",
                )
            }),
        }
    }

    fn check_base(&self, base: Epoch) -> Result<(), Problem> {
        ensure(base == self.epoch || planted!(NoBaseCheck), || {
            let fact = fact!(
                "epoch_outdated",
                "the command was made for epoch {base}, but the cluster is at {epoch}: nothing was changed",
                base,
                epoch = self.epoch
            );
            Problem::new("stale_epoch", fact, "farmctl cluster status")
        })
    }

    fn dispatch(&mut self, command: &Command, entry: EntryId) -> Done {
        match &command.body {
            Body::Found { cluster, name, hash_key, profile, node, nonce, keyring } => {
                let level = command.level;
                let founding = cluster::Founding {
                    cluster: *cluster,
                    name,
                    hash_key: *hash_key,
                    nonce: *nonce,
                    level,
                    keyring,
                };
                self.found(&founding, *profile, node, entry)
            }
            Body::NodeJoin(node) => self.node_join_without_key(node, entry),
            Body::NodeAdmit(newcomer) => self.node_admit(newcomer, entry),
            Body::Keys(change) => self.change_keys(change, entry),
            Body::Access(change) => self.change_access(change),
            Body::NodeUpdate(node) => self.node_update(node),
            Body::NodeAway(node) => self.node_away(*node),
            Body::NodeBack(node) => self.node_back(*node),
            Body::NodeLeave(node) => self.node_leave(*node),
            Body::NodeRemove(node) => self.node_remove(*node),
            Body::NodeOverrule(node) => self.node_overrule(*node),
            Body::TakeOver { generation, overruled } => self.take_over(*generation, overruled, entry),
            Body::ModulePut { name, kind } => self.module_put(name, *kind),
            Body::ModuleApply { module, outline, content } => {
                self.module_apply(module, outline, content, entry)
            }
            Body::ModuleReadiness { module, node, readiness } => {
                self.module_readiness(module, *node, *readiness)
            }
            Body::Mirror { module, proposal } => self.mirror_change(module, *proposal, entry),
            Body::Standby { module, entry: change } => self.standby_change(module, *change, entry),
            Body::Rolling { module, entry: change } => self.rolling_change(module, change, entry),
            Body::ModuleRemove(name) => self.module_remove(name),
            Body::ServiceAdd { module, service, mode } => self.service_add(module, service, *mode),
            Body::ServiceRemove { module, service } => self.service_remove(module, service),
            Body::WeightSet { module, node, weight } => self.weight_set(module, &[(*node, *weight)].into()),
            Body::WeightsSet { module, weights } => self.weight_set(module, weights),
            Body::DrainSet { module, limit } => self.drain_set(module, *limit),
            Body::HoldSet { module, hold } => self.hold_set(module, *hold),
            Body::MaintenanceOn { node, maintenance } => self.maintenance_on(*node, maintenance),
            Body::MaintenanceOff { node, due } => self.maintenance_off(*node, *due),
            Body::RestartBegin { node, lease, everybody } => {
                self.restart_begin(*node, *lease, *everybody, entry)
            }
            Body::RestartEnd { node, begun } => self.restart_end(*node, *begun),
            Body::RestartForget { node, begun } => self.restart_forget(*node, *begun),
            Body::NotificationsSet(sealed) => self.notifications_set(sealed),
            Body::ClusterRename(name) => self.cluster_rename(name),
            Body::TieBreakSet(tie_break) => self.tie_break_set(tie_break.as_ref()),
            Body::TieBreakTested { tried, rehearsal } => self.tie_break_rehearsed(tried, rehearsal),
            Body::ProfileSet(profile) => self.profile_set(*profile),
            Body::FinalizeLevel(level) => self.finalize_level(*level),
            Body::Prepare(transfers) => self.prepare(transfers, entry),
            Body::Move { losers, transfers } => self.move_buckets(losers, transfers, entry),
            Body::Activate { buckets, evidence } => self.activate(buckets, evidence, entry),
            Body::Settle(buckets) => self.settle(buckets, entry),
            Body::Cancel(buckets) => self.cancel(buckets, entry),
            Body::ElectorsJoint(next) => self.electors_joint(next),
            Body::ElectorsSeal { joint, nodes } => self.electors_seal(*joint, nodes, entry),
            Body::ElectorsFinal(evidence) => self.electors_final(evidence),
            Body::ElectorsCancel => self.electors_cancel(),
        }
    }
}
