//! Calls that choose the primary of a mirror or verify it. `farm_core::mirror` decides what is allowed.

mod copies;
pub(super) mod preflight;

use std::time::Duration;

use copies::Copies;
use farm_core::command::Command;
use farm_core::id::{FeatureLevel, NodeId};
use farm_core::mirror::{Mirror, MirrorGeneration, Side};
use farm_core::model::{ModuleKind, ModuleName};
use farm_core::state::ClusterState;
use farm_core::{Fact, Problem, fact};
use farm_proto::v1::{self, ModuleAction};
use farm_view::mirror::{DataState, MirrorView};
use farm_wire::coded;
use tokio::time::timeout;
use tonic::Status;

use super::changes::{done, named, submit};
use super::refuse::refused;
use super::{dry_run, modules, standby};
use crate::handles::Handles;

/// How long the first primary may take to create its volume. It is shorter than the timeouts of the clients.
const VOLUME_TIMEOUT: Duration = Duration::from_secs(45);

pub(super) async fn swap(
    handles: &Handles,
    request: v1::ModuleSwapRequest,
) -> Result<v1::PrimaryChange, Status> {
    let (snapshot, module) = (handles.cluster.snapshot(), ModuleName(request.module));
    if standby::is_standby(handles, &module) {
        return standby::activate(handles, &module, None, request.dry_run).await;
    }
    ensure_movable(&snapshot.state, &module)?;
    let mirror = find(&snapshot.state, &module)?;
    let command = snapshot.state.swap(&module).map_err(|p| refused(&p))?;
    let change = describe(mirror, mirror.successor().unwrap_or_default(), Fact::default());
    ensure_responds(handles, &change.to).await?;
    carry_out(handles, Some(command), request.dry_run).await.map(|()| change)
}

pub(super) async fn prim(
    handles: &Handles,
    request: v1::ModulePrimRequest,
) -> Result<v1::PrimaryChange, Status> {
    let module = ModuleName(request.module);
    if standby::is_standby(handles, &module) {
        return standby::activate(handles, &module, Some(&request.node), request.dry_run).await;
    }
    ensure_movable(&handles.cluster.snapshot().state, &module)?;
    let (change, command) = plan(handles, &module, &request.node, false, request.dry_run).await?;
    carry_out(handles, command, request.dry_run).await.map(|()| change)
}

pub(super) async fn force(
    handles: &Handles,
    request: v1::ModuleForceRequest,
) -> Result<v1::PrimaryChange, Status> {
    let module = ModuleName(request.module);
    let (change, command) = plan(handles, &module, &request.node, true, request.dry_run).await?;
    if !request.dry_run && !change.loss.is_empty() && request.generation != change.generation {
        let fact = if request.generation.is_empty() {
            fact!(
                "mirror_no_generation",
                "the request needs the generation from a dry run, which shows what would be lost"
            )
        } else {
            fact!(
                "mirror_moved_on",
                "the state of {module} has changed since the loss was shown, so nothing was forced",
                module
            )
        };
        let cure = format!("farmctl module prim {module} {} --force", change.to);
        return Err(refused(&Problem::new("not_confirmed", fact, cure)));
    }
    carry_out(handles, command, request.dry_run).await.map(|()| change)
}

/// The description and the command come from one state, and the command is void in any later generation.
async fn plan(
    handles: &Handles,
    module: &ModuleName,
    node: &str,
    force: bool,
    is_dry_run: bool,
) -> Result<(v1::PrimaryChange, Option<Command>), Status> {
    let snapshot = handles.cluster.snapshot();
    let mirror = find(&snapshot.state, module)?;
    let side = mirror.pair.require(module, node).map_err(|p| refused(&p))?;
    let (node, peer) = (&mirror.pair.servers[side], &mirror.pair.servers[side.peer()]);
    let (reached, peer_responds) = tokio::join!(ensure_responds(handles, node), responds(handles, peer));
    reached?;
    let Copies { shown, warning, peer_may_be_newer } =
        copies::compare(handles, &snapshot.state, module, mirror, side).await;
    let refuse = |problem: Problem| {
        if problem.code != "mirror_data_loss" {
            return refused(&problem);
        }
        refused(&Problem::new(
            "mirror_data_loss",
            Fact::sequence([problem.observed(), shown.clone()]),
            problem.cure,
        ))
    };
    if let Some(warning) = warning.clone().filter(|_| !force) {
        return Err(refuse(Problem::new(
            "mirror_data_loss",
            warning,
            format!("farmctl module prim {module} {node} --force"),
        )));
    }
    let with_copies = |change: v1::PrimaryChange| v1::PrimaryChange {
        coded_copies: coded(&shown),
        copies: shown.text.clone(),
        peer_may_be_newer,
        ..change
    };
    if mirror.ledger.record.is_none() && !is_willing(mirror, side) {
        if is_dry_run {
            return Ok((with_copies(describe(mirror, node, warning.unwrap_or_default())), None));
        }
        start_first(handles, module, node, side).await?;
    }
    let snapshot = handles.cluster.snapshot();
    let mirror = find(&snapshot.state, module)?;
    let command = snapshot.state.make_primary(module, node, force, peer_responds).map_err(refuse)?;
    let loss = mirror.loss(module, side).or(warning).unwrap_or_default();
    Ok((with_copies(describe(mirror, node, loss)), command))
}

/// Starts a new mirror on `node`, and waits for its report, because the command names its volume.
async fn start_first(handles: &Handles, module: &ModuleName, node: &str, side: Side) -> Result<(), Status> {
    control(handles, module, node, ModuleAction::Start).await?;
    let mut states = handles.cluster.states();
    let reported = states
        .wait_for(|snapshot| snapshot.state.mirror(module).is_ok_and(|mirror| is_willing(mirror, side)));
    timeout(VOLUME_TIMEOUT, reported).await.map(drop).map_err(|_| {
        let fact = fact!(
            "mirror_first_late",
            "{module} was started on {node}, but is not ready to become the primary",
            module,
            node
        );
        refused(&Problem::new("mirror_not_ready", fact, format!("farmctl module show {module}")))
    })
}

fn is_willing(mirror: &Mirror, side: Side) -> bool {
    mirror.ledger.reports[side].is_some_and(|report| report.willing)
}

async fn control(
    handles: &Handles,
    module: &ModuleName,
    node: &str,
    action: ModuleAction,
) -> Result<(), Status> {
    let request =
        v1::ControlRequest { module: module.0.clone(), action: action.into(), ..Default::default() };
    handles.peers.control(named(handles, node)?, request).await.map_err(|p| refused(&p))
}

fn describe(mirror: &Mirror, to: &str, loss: Fact) -> v1::PrimaryChange {
    let MirrorGeneration { cluster, index } = mirror.ledger.generation;
    v1::PrimaryChange {
        from: mirror.primary().unwrap_or_default().into(),
        to: to.into(),
        coded_loss: coded(&loss),
        loss: loss.text,
        generation: format!("{:x}-{index}", cluster.nonce),
        ..Default::default()
    }
}

async fn carry_out(handles: &Handles, command: Option<Command>, is_dry_run: bool) -> Result<(), Status> {
    let Some(command) = command else { return Ok(()) };
    done(dry_run::scope(is_dry_run, submit(handles, command)).await?).map(drop)
}

async fn responds(handles: &Handles, node: &str) -> bool {
    let snapshot = handles.cluster.snapshot();
    let Some(id) = snapshot.state.node_named(node) else { return false };
    !modules::is_absent(handles, &snapshot.state, id).await || handles.peers.look(id).await.is_some()
}

async fn ensure_responds(handles: &Handles, name: &str) -> Result<(), Status> {
    responds(handles, name).await.then_some(()).ok_or_else(|| silent(name))
}

fn silent(name: &str) -> Status {
    refused(&Problem::new(
        "node_silent",
        fact!("node_silent", "{name} does not respond", name),
        "farmctl node list",
    ))
}

/// Refuses a module without an active server, and says what to do instead.
fn ensure_movable(state: &ClusterState, name: &ModuleName) -> Result<(), Status> {
    let (fact, cure) = match modules::module(state, name)?.kind {
        ModuleKind::Mirror | ModuleKind::Standby => return Ok(()),
        ModuleKind::Farm => (
            fact!(
                "farm_has_no_active",
                "{name} is a farm module, and all its servers share the clients; only a mirror or a standby module has an active server to swap. To move the clients of {name} off a server, set its weight to 0; to move those of all modules, drain the server",
                name
            ),
            format!("farmctl module weight {name} NODE 0"),
        ),
        ModuleKind::Light => (
            fact!(
                "light_has_no_active",
                "{name} is a light module, and has no clients to move; only a mirror or a standby module has an active server to swap. Stop {name} on one server, and start it on another",
                name
            ),
            format!("farmctl module stop {name} --node NODE"),
        ),
    };
    Err(refused(&Problem::new("module_kind", fact, cure)))
}

fn find<'a>(state: &'a ClusterState, module: &ModuleName) -> Result<&'a Mirror, Status> {
    modules::module(state, module)?;
    state.mirror(module).map_err(|p| refused(&p))
}

pub(super) async fn verify(
    handles: &Handles,
    request: v1::ModuleVerifyRequest,
) -> Result<v1::ModuleVerifyResponse, Status> {
    let module = ModuleName(request.module);
    let unfit = || {
        let fact = fact!(
            "verify_needs_secondary",
            "{module} can only be verified while it runs and its secondary is up to date",
            module
        );
        refused(&Problem::new("mirror_not_verifiable", fact, format!("farmctl module show {module}")))
    };
    let snapshot = handles.cluster.snapshot();
    let primary = find(&snapshot.state, &module)?.primary().ok_or_else(unfit)?;
    let report = handles.peers.look(named(handles, primary)?).await.ok_or_else(|| silent(primary))?;
    let life =
        report.lives.into_iter().find(|life| life.module == module.0 && life.place() == v1::Place::Prim);
    // Without a quorum, a primary that has lost its peer stays PRIM.
    let replica = life.and_then(|life| life.replica).filter(|replica| replica.connected).ok_or_else(unfit)?;
    if !request.dry_run {
        control(handles, &module, primary, ModuleAction::Verify).await?;
    }
    Ok(v1::ModuleVerifyResponse { node: primary.into(), previous: replica.verified })
}

/// Refuses a mount or an unmount that would stop a running application. Other actions pass.
pub(super) async fn ensure_mountable(
    handles: &Handles,
    name: &ModuleName,
    action: ModuleAction,
) -> Result<(), Status> {
    if !matches!(action, ModuleAction::Mount | ModuleAction::Unmount) {
        return Ok(());
    }
    let snapshot = handles.cluster.snapshot();
    find(&snapshot.state, name)?;
    if snapshot.state.level < FeatureLevel::VOLUMES {
        let fact = fact!(
            "standby_needs_level",
            "{what} needs feature level {needed}, but the cluster uses {level}: finish the upgrade",
            what = "farmctl module mount",
            needed = FeatureLevel::VOLUMES,
            level = snapshot.state.level
        );
        return Err(refused(&Problem::new("level_not_final", fact, "farmctl cluster finalize")));
    }
    let status = handles.health.status().await;
    let active = MirrorView::named(&status, &name.0).and_then(|mirror| mirror.active());
    // An application that keeps failing to start is the usual reason for a mount.
    let Some(running) = active.filter(|server| server.is_ready() || action == ModuleAction::Unmount) else {
        return Ok(());
    };
    let fact = fact!("module_runs", "{name} runs on {node}: stop it first", name, node = running.name);
    Err(refused(&Problem::new("module_runs", fact, format!("farmctl module stop {name} --wait"))))
}

/// The servers that get `action` if the request names none. In this order, it causes no failover.
pub(super) fn recipients(state: &ClusterState, mirror: &Mirror, action: ModuleAction) -> Vec<NodeId> {
    let servers = mirror.pair.servers.iter().filter_map(|server| state.node_named(server));
    let primary = mirror.primary().and_then(|primary| state.node_named(primary));
    let (primaries, others): (Vec<_>, Vec<_>) = servers.partition(|id| Some(*id) == primary);
    match action {
        ModuleAction::Stop | ModuleAction::Shutdown | ModuleAction::Unmount => [others, primaries].concat(),
        ModuleAction::Restart | ModuleAction::Stopstart if primary.is_some() => primaries,
        _ => [primaries, others].concat(),
    }
}

/// Refuses the removal of a mirror whose secondary is still started, or whose data no server could move back into the directories.
pub(super) fn ensure_removable(status: &v1::StatusResponse, name: &ModuleName) -> Result<(), Problem> {
    let Some(mirror) = MirrorView::named(status, &name.0) else { return Ok(()) };
    if let Some(started) = mirror.servers.iter().find(|server| server.is_started()) {
        let fact = fact!("module_runs", "{name} runs on {node}: stop it first", name, node = started.name);
        return Err(Problem::new("module_runs", fact, format!("farmctl module stop {name} --wait")));
    }
    let has_data = mirror
        .servers
        .into_iter()
        .any(|server| server.life.is_some() && mirror.data(server) == DataState::UpToDate);
    let has_members =
        status.nodes.iter().flat_map(|entry| &entry.node).any(|node| mirror.server(&node.name).is_some());
    if has_data || !has_members || mirror.agreed.primary.is_empty() {
        return Ok(());
    }
    let fact = fact!(
        "mirror_removal_outdated",
        "no server that responds is known to have the latest data of {name}: bring that server back, or first choose the copy to keep",
        name
    );
    Err(Problem::new("mirror_last_copy", fact, format!("farmctl module prim {name} NODE")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mirror_is_removed_only_if_a_server_can_move_the_latest_data_out() {
        // Only node1 responds.
        let removal = |primary: &str, in_doubt, wanted| {
            let (servers, up_to_date) = (vec!["node1".into(), "node2".into()], vec![primary.into()]);
            let module = v1::ModuleStatus {
                module: Some(v1::Module { name: "db".into(), ..Default::default() }),
                mirror: Some(v1::MirrorStatus {
                    servers,
                    primary: primary.into(),
                    up_to_date,
                    in_doubt,
                    handover: false,
                }),
                lives: vec![v1::ModuleLife { node: 1, wanted, ..Default::default() }],
                ..Default::default()
            };
            let node = Some(v1::Node { id: 1, name: "node1".into(), ..Default::default() });
            let nodes = vec![v1::NodeStatus { node, ..Default::default() }];
            let status = v1::StatusResponse { nodes, modules: vec![module], ..Default::default() };
            ensure_removable(&status, &ModuleName("db".into()))
                .map_or_else(|problem| problem.code, |()| "removed".into())
        };
        assert_eq!(removal("node1", false, false), "removed");
        assert_eq!(removal("", false, false), "removed");
        assert_eq!(removal("node1", false, true), "module_runs");
        assert_eq!(removal("node1", true, false), "mirror_last_copy");
        assert_eq!(removal("node2", false, false), "mirror_last_copy");
    }
}
