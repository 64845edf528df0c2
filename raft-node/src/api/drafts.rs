//! Calls for module files that are not applied yet: the import from SafeKit, and a probe on every server.

use std::net::ToSocketAddrs;
use std::time::Duration;

use farm_core::id::NodeId;
use farm_core::mirror::Pair;
use farm_core::model::{Node, Role};
use farm_core::{Fact, Problem, fact};
use farm_host::systemd;
use farm_module::Definition;
use farm_module::safekit::{self, Imported, Note, Origin, Outcome};
use farm_proto::v1;
use futures::future::join_all;
use tokio::time::timeout;
use tonic::Status;

use super::files;
use super::modules::findings;
use super::refuse::{invalid, refused};
use crate::handles::Handles;

/// How long a server may take to say what it lacks. The console asks while the administrator types.
const INSTALLATION_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn probe(handles: &Handles, request: v1::ModuleProbeRequest) -> v1::ModuleProbeResponse {
    probe_servers(handles, request, "").await
}

/// Succeeds if the unit competes with the draft on no server afterwards, so it can be repeated.
pub(super) async fn disable_unit(
    handles: &Handles,
    request: v1::UnitDisableRequest,
) -> Result<v1::ModuleProbeResponse, Status> {
    let unit = systemd::full_name(request.unit.trim());
    let draft = v1::ModuleProbeRequest { module: request.module, files: request.files };
    let response = probe_servers(handles, draft, &unit).await;
    let Some(fact) = response.servers.iter().find_map(|server| why_not_disabled(server, &unit)) else {
        return Ok(response);
    };
    Err(refused(&Problem::new("unit_not_disabled", fact, "farmctl help unit_not_disabled")))
}

fn why_not_disabled(server: &v1::ProbedServer, unit: &str) -> Option<Fact> {
    let node = &server.node;
    if !server.failed.is_empty() {
        return Some(fact!(
            "unit_unconfirmed",
            "{node} has not confirmed that {unit} is disabled",
            node,
            unit
        ));
    }
    let error = &server.units.iter().find(|left| left.name == unit)?.failed;
    let fact = fact!("unit_not_disabled", "systemd has not disabled {unit} on {node}", unit, node);
    Some(if error.is_empty() { fact } else { fact.because(Fact::foreign(error)) })
}

async fn probe_servers(
    handles: &Handles,
    request: v1::ModuleProbeRequest,
    disable_unit: &str,
) -> v1::ModuleProbeResponse {
    let draft = match Definition::parse(&request.module, files::from_wire(request.files).as_saved_on_unix()) {
        Ok(draft) => draft,
        Err(found) => {
            return v1::ModuleProbeResponse { servers: Vec::new(), findings: findings(found).findings };
        }
    };
    let request = &v1::ProbeDraftRequest {
        module: request.module,
        files: draft.files.pack().into(),
        disable_unit: disable_unit.into(),
        only_ports: false,
        only_installation: false,
    };
    v1::ModuleProbeResponse { servers: ask_servers(handles, request).await, findings: Vec::new() }
}

pub(super) async fn ask_servers(handles: &Handles, request: &v1::ProbeDraftRequest) -> Vec<v1::ProbedServer> {
    let snapshot = handles.cluster.snapshot();
    let state = &snapshot.state;
    let ask = |id: NodeId| async move {
        let answer = handles.peers.probe_draft(id, request.clone()).await;
        let answer = answer.unwrap_or_else(|problem| v1::ProbedServer {
            coded_failed: farm_wire::coded(&problem.observed()),
            failed: problem.fact,
            ..Default::default()
        });
        let node = state.name_of(id);
        let installation =
            answer.installation.clone().map(|found| v1::Installation { node: node.clone(), ..found });
        v1::ProbedServer { node, installation, ..answer }
    };
    let servers: Vec<NodeId> = state
        .nodes
        .values()
        .filter(|node| node.role == Role::Server && !state.has_returned(node))
        .map(|node| node.id)
        .collect();
    join_all(servers.into_iter().map(ask)).await
}

/// Whether the application of `draft` is installed on the servers that would run it. `pair` has those of a mirror.
pub(super) async fn installations(
    handles: &Handles,
    draft: &Definition,
    pair: Option<&Pair>,
) -> Vec<v1::Installation> {
    if draft.requirements().is_empty() && draft.units().is_empty() {
        return Vec::new();
    }
    let request = &v1::ProbeDraftRequest {
        module: draft.name.0.clone(),
        files: draft.files.pack().into(),
        // A server of an earlier version then runs no checks.
        only_ports: true,
        only_installation: true,
        ..Default::default()
    };
    let snapshot = handles.cluster.snapshot();
    let state = &snapshot.state;
    let runs_it = |node: &&Node| {
        node.role == Role::Server
            && !state.has_returned(node)
            && pair.is_none_or(|pair| pair.side_of(&node.name).is_some())
    };
    let servers: Vec<(NodeId, String)> =
        state.nodes.values().filter(runs_it).map(|node| (node.id, node.name.clone())).collect();
    let ask = |(id, node): (NodeId, String)| async move {
        let found = match timeout(INSTALLATION_TIMEOUT, handles.peers.probe_draft(id, request.clone())).await
        {
            Ok(Ok(answer)) => answer.installation?,
            Ok(Err(_)) | Err(_) => v1::Installation { unknown: true, ..Default::default() },
        };
        Some(v1::Installation { node, ..found })
    };
    join_all(servers.into_iter().map(ask)).await.into_iter().flatten().collect()
}

pub(super) fn import(request: &v1::ModuleImportRequest) -> Result<v1::ModuleImportResponse, Status> {
    let source = safekit::unpack(&request.archive)
        .map_err(|fact| invalid("bad_archive", fact, "farmctl help bad_archive"))?;
    let resolve = |host: &str| Some((host, 0).to_socket_addrs().ok()?.map(|at| at.ip()).collect());
    let origin = Origin { name: &request.module, resolve: &resolve };
    Ok(match safekit::convert(&request.module, &source, &origin) {
        Ok(Imported { files, notes }) => v1::ModuleImportResponse {
            files: files::to_wire(&files),
            notes: notes.into_iter().map(note).collect(),
            findings: Vec::new(),
        },
        Err(found) => v1::ModuleImportResponse { findings: findings(found).findings, ..Default::default() },
    })
}

fn note(Note { file, line, outcome, text }: Note) -> v1::ImportNote {
    let outcome = match outcome {
        Outcome::Taken => v1::ImportOutcome::Taken,
        Outcome::Adapted => v1::ImportOutcome::Adapted,
        Outcome::LeftOut => v1::ImportOutcome::LeftOut,
    };
    v1::ImportNote {
        file,
        line,
        outcome: outcome.into(),
        coded_text: farm_wire::coded(&text),
        text: text.text,
    }
}
