//! Checks the network and the servers of a mirror before its definition is applied.

use std::path::Path;

use farm_core::command::Command;
use farm_core::mirror::{Mirror, Side};
use farm_core::model::ModuleName;
use farm_core::state::ClusterState;
use farm_core::{Fact, Problem, fact};
use farm_mirror::{Owner, check_owners};
use farm_module::{Definition, Replicate};
use farm_proto::v1;
use farm_supervisor::{MirrorRoute, Modules, first_port};
use farm_view::mirror::MirrorView;
use farm_wire::{problem_from_wire, problem_to_wire};
use tonic::Status;

use crate::handles::Handles;
use crate::operations::mirrors::{newest, replicate};

/// The problems that one refusal lists. More would hide the first one, to which its cure belongs.
const LISTED_MAX: usize = 3;

/// `apply` is the command for `definition`. Servers are asked only if the mirror needs something new of them, so that a
/// script can be corrected while a server is down.
pub(in crate::api) async fn check(
    handles: &Handles,
    state: &ClusterState,
    definition: &Definition,
    apply: &Command,
) -> Result<(), Problem> {
    let Some(settings) = &definition.replicate else { return Ok(()) };
    let mut later = state.clone();
    later.suppose(apply)?;
    let mirror = later.mirror(&definition.name)?;
    let same_servers =
        state.mirror(&definition.name).is_ok_and(|before| before.pair.servers == mirror.pair.servers);
    let before = newest(&handles.cluster.vault(), state, &definition.name);
    let known_units = before.as_ref().map(Definition::units);
    let has_new_unit =
        known_units.is_some_and(|known| definition.units().iter().any(|unit| !known.contains(unit)));
    let known = before.as_ref().and_then(|before| before.replicate.as_ref());
    let needs_more =
        known.is_some_and(|known| settings.extends(known) || (settings.encrypted && !known.encrypted));
    if same_servers && !has_new_unit && !needs_more {
        return Ok(());
    }
    if known.is_some_and(|known| settings.size > known.size) {
        ensure_grown(&handles.health.status().await, &definition.name)?;
    }
    let port = MirrorRoute::of(&later, mirror, later.modules[&definition.name].slot, settings)?.port;
    let shares_server =
        |other: &Mirror| other.pair.servers.iter().any(|server| mirror.pair.servers.contains(server));
    for (name, _) in state.mirrors().filter(|(name, other)| **name != definition.name && shares_server(other))
    {
        let Some(theirs) = replicate(&handles.cluster.vault(), state, name) else { continue };
        if first_port(state.modules[name].slot, &theirs).abs_diff(port) < 2 {
            let fact = fact!(
                "mirror_port_taken",
                "{name} uses TCP port {port} or the next one: set another port in [replicate]",
                name,
                port
            );
            return Err(conflict(name, fact));
        }
        let mut directories = theirs.directories.iter();
        if let Some(path) = directories.find(|path| {
            settings.directories.iter().any(|own| own.starts_with(path) || path.starts_with(own))
        }) {
            return Err(conflict(
                name,
                fact!(
                    "mirror_directory_taken",
                    "{name} already replicates {path}",
                    name,
                    path = path.display()
                ),
            ));
        }
    }
    let filled = check_servers(handles, definition, &mirror.pair.servers).await?;
    let Some(known) = known else { return Ok(()) };
    ensure_primary_has_files(handles, state, definition, mirror, known, &filled).await
}

/// The primary clears the engine's old metadata of one growth only.
fn ensure_grown(status: &v1::StatusResponse, module: &ModuleName) -> Result<(), Problem> {
    let Some(server) = MirrorView::named(status, &module.0).and_then(|mirror| mirror.growing()) else {
        return Ok(());
    };
    let fact = fact!(
        "mirror_still_growing",
        "the volume of {module} on {node} has not reached its present size yet: start the module on both servers, and wait for that",
        module,
        node = server.name
    );
    Err(Problem::new("mirror_not_ready", fact, format!("farmctl module show {module}")))
}

/// An added directory gets the files of the primary. `filled` has the directories with files on each side.
async fn ensure_primary_has_files(
    handles: &Handles,
    state: &ClusterState,
    definition: &Definition,
    mirror: &Mirror,
    known: &Replicate,
    filled: &[Vec<String>; 2],
) -> Result<(), Problem> {
    let Some(side) = mirror.ledger.record.map(|record| record.primary) else { return Ok(()) };
    let [primary, node] = [side, side.peer()].map(|side| mirror.pair.servers[side].as_str());
    let has_files = |side: Side, path: &Path| filled[side].iter().any(|filled| Path::new(filled) == path);
    let directories = definition.replicate.iter().flat_map(|settings| &settings.directories).enumerate();
    let added: Vec<_> = directories
        .filter(|(_, path)| !known.directories.contains(path) && has_files(side.peer(), path))
        .collect();
    if added.is_empty() {
        return Ok(());
    }
    let Some((_, path)) = added.iter().find(|(_, path)| !has_files(side, path)) else {
        return super::copies::ensure_added_are_recent(handles, state, definition, [primary, node], &added)
            .await;
    };
    let fact = fact!(
        "mirror_files_on_secondary",
        "{path} would be empty, because only the secondary {node} has files there: copy them to {primary}, or swap first",
        path = path.display(),
        node,
        primary
    );
    Err(Problem::new("mirror_directory_unsuitable", fact, "farmctl module swap --help"))
}

fn conflict(other: &ModuleName, fact: Fact) -> Problem {
    Problem::new("mirror_conflict", fact, format!("farmctl module show {other}"))
}

/// Returns the directories that are not replicated yet and have files, for each side.
async fn check_servers(
    handles: &Handles,
    definition: &Definition,
    servers: &[String; 2],
) -> Result<[Vec<String>; 2], Problem> {
    let request = v1::PreflightRequest {
        module: definition.name.0.clone(),
        files: definition.files.pack().into(),
        ..Default::default()
    };
    let (first, second) =
        tokio::join!(ask(handles, &servers[0], request.clone()), ask(handles, &servers[1], request.clone()));
    // Each server looks the owners up itself, because a directory service may not list its users.
    let answers = [first?, second?];
    for side in Side::BOTH {
        let owners = answers[side].owners.clone();
        let compare = v1::PreflightRequest { peer: servers[side].clone(), owners, ..request.clone() };
        ask(handles, &servers[side.peer()], compare).await?;
    }
    Ok(answers.map(|answer| answer.filled))
}

/// Returns the answer of `node`, unless it refuses.
async fn ask(
    handles: &Handles,
    node: &str,
    request: v1::PreflightRequest,
) -> Result<v1::PreflightResponse, Problem> {
    let unknown = || {
        Problem::new(
            "unknown_node",
            fact!("unknown_node", "there is no node {name}", name = node),
            "farmctl node list",
        )
    };
    let id = handles.cluster.snapshot().state.node_named(node).ok_or_else(unknown)?;
    let (problems, answer) = match handles.peers.preflight(id, request).await {
        Ok(answer) => (answer.refusals.iter().cloned().map(problem_from_wire).collect(), answer),
        Err(problem) => (vec![problem], v1::PreflightResponse::default()),
    };
    let Some(Problem { code, cure, .. }) = problems.first().cloned() else { return Ok(answer) };
    let why = Fact::sequence(problems.iter().take(LISTED_MAX).map(Problem::observed));
    Err(Problem::new(code, fact!("mirror_refused_on", "on {node}, {why}", node, why), cure))
}

/// This server's part of the checks.
pub(in crate::api) async fn answer(
    modules: &Modules,
    draft: &Definition,
    request: v1::PreflightRequest,
) -> Result<v1::PreflightResponse, Status> {
    if request.measure {
        return Ok(super::copies::answer(modules, draft, request.in_volume).await);
    }
    let (problems, owners, filled) = if request.peer.is_empty() {
        let survey = modules.preflight(draft).await;
        let owners = survey.owners.into_iter().map(|Owner { is_group, name, id }| v1::FileOwner {
            name,
            is_group,
            id,
        });
        let filled = survey.filled.iter().map(|path| path.display().to_string());
        (survey.problems, owners.collect(), filled.collect())
    } else {
        let owners = request.owners.into_iter().map(|v1::FileOwner { name, is_group, id }| Owner {
            is_group,
            name,
            id,
        });
        let compared = tokio::task::spawn_blocking(move || check_owners(&request.peer, &owners.collect()));
        (compared.await.map_err(|error| Status::internal(error.to_string()))?, Vec::new(), Vec::new())
    };
    let refusals = problems.into_iter().map(problem_to_wire).collect();
    Ok(v1::PreflightResponse { refusals, owners, filled, ..Default::default() })
}
