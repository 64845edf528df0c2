//! Conditions of changes that are not finished: a restart is pending, in progress, or has failed.

use farm_core::code::ConditionCode;
use farm_core::id::FeatureLevel;
use farm_core::model::{Module, ModuleName};
use farm_core::state::ClusterState;
use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_wire::condition;

use super::status::NodeReports;

/// The feature level that brought rolling restarts.
const ROLLING_LEVEL: FeatureLevel = FeatureLevel(5);

/// At most one for each module.
pub(super) fn conditions(state: &ClusterState, reports: &NodeReports) -> Vec<v1::Condition> {
    let all = state
        .modules
        .iter()
        .filter_map(|(name, module)| rolling(state, name, module).or_else(|| pending(state, name, reports)));
    all.collect()
}

fn rolling(state: &ClusterState, name: &ModuleName, module: &Module) -> Option<v1::Condition> {
    let rolling = state.rolling_restarts.get(name)?;
    if let Some((server, _)) = rolling.current() {
        let fact = fact!("rolling_at", "the rolling restart of {name} has reached {server}", name, server);
        return Some(condition(
            ConditionCode::RollingRestart,
            &name.0,
            fact,
            &format!("farmctl module show {name}"),
        ));
    }
    // A later revision is a rollback or a repair.
    let server = rolling.failed().filter(|_| rolling.revision == module.newest_revision())?;
    let mut stored = module.definition.iter().flat_map(|definition| &definition.revisions);
    let next = if stored.any(|revision| revision.number == rolling.previous) {
        format!("farmctl module rollback {name} --revision {} --rolling", rolling.previous)
    } else {
        format!("farmctl module applog {name} --node {server}")
    };
    let fact = fact!(
        "rolling_failed",
        "the rolling restart of {module} has stopped: {cause}",
        module = name,
        cause = rolling.cause
    );
    Some(condition(ConditionCode::RollingRestartFailed, &name.0, fact, &next))
}

fn pending(state: &ClusterState, name: &ModuleName, reports: &NodeReports) -> Option<v1::Condition> {
    let servers = |is: fn(&v1::ModuleLife) -> bool| -> Vec<String> {
        let found = reports
            .iter()
            .filter(|(_, report)| report.lives.iter().any(|life| life.module == name.0 && is(life)));
        found.map(|(id, _)| state.name_of(*id)).collect()
    };
    let outdated = servers(|life| life.restart_pending && life.wanted);
    let first = outdated.first()?;
    let can_roll =
        state.level >= ROLLING_LEVEL && state.ensure_can_roll(name, &servers(|life| life.wanted)).is_ok();
    let next = if can_roll {
        format!("farmctl module restart {name} --rolling")
    } else {
        format!("farmctl module restart {name} --node {first}")
    };
    let fact = fact!(
        "restart_pending",
        "a restart is pending: {name} still runs with the previous files on {nodes}",
        name,
        nodes = Fact::all_of(&outdated)
    );
    Some(condition(ConditionCode::RestartPending, &name.0, fact, &next))
}
