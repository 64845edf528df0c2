//! Calls that apply, roll back, export, remove, start and stop modules.

use std::collections::{BTreeMap, BTreeSet};

use farm_core::apply::LEVEL;
use farm_core::code::EventCode;
use farm_core::command::{Body, Command};
use farm_core::id::NodeId;
use farm_core::mirror::Pair;
use farm_core::model::{Module, ModuleName, Node, Outline, Readiness, Revision, Role, VirtualIp};
use farm_core::state::ClusterState;
use farm_core::{Problem, fact};
use farm_host::syntax::{is_python, mistake};
use farm_module::{
    Definition, Effect, FILES, Files, Finding, MIRROR_TEMPLATES, STANDBY_TEMPLATES, TEMPLATES, diff,
};
use farm_proto::v1;
use farm_supervisor::Verb;
use farm_telemetry::journal::KEPT;
use farm_wire::coded;
use futures::future::join_all;
use futures::{StreamExt, stream};
use tonic::{Code, Status};

use super::changes::{
    catch_up, check_vip_available, done, named_or_all, propose_current, submit, try_commands,
};
use super::refuse::{self, invalid, status};
use super::{drafts, exposure, files, mirrors, standby};
use crate::handles::Handles;
use crate::health::events::merge_journals;

pub(super) async fn apply(
    handles: &Handles,
    request: v1::ModuleApplyRequest,
) -> Result<v1::ModuleApplyResponse, Status> {
    let files = files::from_wire(request.files).as_saved_on_unix();
    let syntax_errors = syntax(&files).await;
    let dry_run = request.dry_run || !syntax_errors.is_empty();
    let mut answer =
        apply_files(handles, ModuleName(request.module), files, request.expected_revision, dry_run).await?;
    if !syntax_errors.is_empty() {
        answer.changes.clear();
        answer.findings.extend(findings(syntax_errors).findings);
    }
    Ok(answer)
}

/// Checks the syntax of the scripts with the shells and the Python of this node.
async fn syntax(files: &Files) -> Vec<Finding> {
    let scripts = files.scripts().into_iter().take(FILES);
    let found = join_all(scripts.map(|(path, shell)| async move {
        let mistake = mistake(&shell, &files.0[path].bytes).await?;
        let name = shell.iter().rev().find(|word| !word.starts_with('-'))?;
        let test = if is_python(&shell) { "-m py_compile" } else { "-n" };
        Some(Finding {
            file: path.into(),
            line: mistake.line,
            fact: format!("{name}: {}", mistake.text).into(),
            remedy: fact!(
                "script_syntax_remedy",
                "correct it, then test it: {name} {test} {path}",
                name,
                test,
                path
            ),
        })
    }));
    found.await.into_iter().flatten().collect()
}

pub(super) async fn rollback(
    handles: &Handles,
    request: v1::ModuleRollbackRequest,
) -> Result<v1::ModuleApplyResponse, Status> {
    let name = ModuleName(request.module);
    let snapshot = handles.cluster.snapshot();
    let revisions = revisions(&snapshot.state, &name)?;
    let wanted = match request.revision {
        0 => revisions.len().checked_sub(2).and_then(|at| revisions.get(at)),
        number => revisions.iter().find(|r| r.number == number),
    };
    let wanted = wanted.ok_or_else(|| unknown_revision(&name, revisions))?;
    let files = unpacked(handles, &name, wanted)?;
    apply_files(handles, name, files, None, request.dry_run).await
}

/// Makes `files` the module's newest revision, unless they already are.
async fn apply_files(
    handles: &Handles,
    name: ModuleName,
    files: Files,
    expected: Option<u64>,
    dry_run: bool,
) -> Result<v1::ModuleApplyResponse, Status> {
    let answer = propose_files(handles, name.clone(), files.clone(), expected, dry_run).await?;
    if dry_run || answer.revision != 0 || !answer.findings.is_empty() {
        return Ok(answer);
    }
    // The files equal this node's copy, which may be stale.
    catch_up(handles, &name).await?;
    propose_files(handles, name, files, expected, dry_run).await
}

/// Proposes `files` if they differ from this node's copy. All validation happens before anything is changed.
async fn propose_files(
    handles: &Handles,
    name: ModuleName,
    files: Files,
    expected: Option<u64>,
    dry_run: bool,
) -> Result<v1::ModuleApplyResponse, Status> {
    let snapshot = handles.cluster.snapshot();
    if let Err(conflict) = check_revision(&snapshot.state, &name, expected) {
        // A later revision is a real conflict: the client would believe that its files are in use.
        let newest = revisions(&snapshot.state, &name).ok().and_then(|all| all.last()).map(|r| r.number);
        let repeated = stored_after(handles, &name, expected, &files);
        return repeated.filter(|stored| !dry_run && Some(stored.revision) == newest).ok_or(conflict);
    }
    let definition = match Definition::parse(&name.0, files) {
        Ok(definition) => definition,
        Err(found) => return Ok(findings(found)),
    };
    let refused = |p| status(Code::FailedPrecondition, &p);
    let pair = definition.replicate.as_ref().map(|settings| {
        snapshot.state.pair(&name, settings.nodes.as_slice().as_flattened(), settings.prefer.as_deref())
    });
    let mut outline = match outline(&definition, &snapshot.state, pair.transpose().map_err(refused)?) {
        Ok(outline) => outline,
        Err(found) => return Ok(findings(found)),
    };
    definition.traffic.place(&snapshot.state, &mut outline.services).map_err(refused)?;
    let before = current_definition(handles, &snapshot.state, &name)?;
    let mut changes = changes(&snapshot.state, before.as_ref(), &definition);
    // Evaluated again after the probes below, because the cluster may get its first data key in the meantime.
    let command = || {
        let packed = definition.files.pack();
        let content = handles.cluster.vault().seal_files(&packed).unwrap_or(packed).into();
        Command::any(Body::ModuleApply { module: name.clone(), outline: outline.clone(), content })
    };
    definition.ensure_supported(snapshot.state.level).map_err(refused)?;
    try_commands(handles, &snapshot.state, [command()]).map_err(refused)?;
    before
        .iter()
        .try_for_each(|before| definition.ensure_can_replace(before, snapshot.state.level))
        .map_err(refused)?;
    mirrors::preflight::check(handles, &snapshot.state, &definition, &command()).await.map_err(refused)?;
    check_vips_available(handles, &outline).await?;
    changes.extend(exposure::changes(handles, &definition).await);
    let mut answer = v1::ModuleApplyResponse { changes, ..v1::ModuleApplyResponse::default() };
    if !answer.changes.is_empty() {
        answer.installations = drafts::installations(handles, &definition, outline.pair.as_ref()).await;
    }
    if dry_run || answer.changes.is_empty() {
        return Ok(answer);
    }
    let checked = || {
        let state = &handles.cluster.snapshot().state;
        check_revision(state, &name, expected)?;
        // Every revision makes an epoch, so the base epoch keeps out one that is applied after this check.
        Ok(Command { base: expected.map(|_| state.epoch), ..command() })
    };
    let stored = match propose_current(handles, checked).await {
        Ok(done) => stored_by(handles, &name, done),
        Err(error) => stored_after(handles, &name, expected, &definition.files).ok_or(error)?,
    };
    Ok(v1::ModuleApplyResponse { changes: answer.changes, installations: answer.installations, ..stored })
}

async fn check_vips_available(handles: &Handles, outline: &Outline) -> Result<(), Status> {
    let vips: BTreeSet<(VirtualIp, VirtualIp)> =
        outline.services.iter().map(|(s, _)| (s.vip, s.location())).collect();
    for (vip, location) in vips {
        check_vip_available(handles, vip, location).await?;
    }
    Ok(())
}

/// The answer for an entry that was applied. A repeated entry makes no revision, so the number is that of the first one.
fn stored_by(handles: &Handles, name: &ModuleName, done: v1::Done) -> v1::ModuleApplyResponse {
    let (snapshot, v1::Done { epoch, index }) = (handles.cluster.snapshot(), done);
    let known = revisions(&snapshot.state, name).ok().filter(|_| snapshot.last_applied.index >= index);
    let revision = known.into_iter().flatten().map(|r| r.number).rfind(|number| *number <= index);
    v1::ModuleApplyResponse { revision: revision.unwrap_or(index), epoch, index, ..Default::default() }
}

/// The answer if `files` are the revision that follows `expected`. When an answer is lost, the proposer or the client
/// repeats the update, which must not conflict with itself.
fn stored_after(
    handles: &Handles,
    name: &ModuleName,
    expected: Option<u64>,
    files: &Files,
) -> Option<v1::ModuleApplyResponse> {
    let snapshot = handles.cluster.snapshot();
    let definition = snapshot.state.modules.get(name)?.definition.as_ref()?;
    let next = match expected? {
        0 => definition.revisions.first().filter(|first| first.number == definition.born),
        number => definition.revisions.iter().skip_while(|r| r.number != number).nth(1),
    }?;
    let (revision, epoch) = (next.number, snapshot.state.epoch.0);
    (handles.cluster.vault().files(next).ok()? == *files).then(|| v1::ModuleApplyResponse {
        revision,
        epoch,
        index: revision,
        ..Default::default()
    })
}

/// Refuses to overwrite a revision that the client has not seen. 0 stands for none.
fn check_revision(state: &ClusterState, name: &ModuleName, expected: Option<u64>) -> Result<(), Status> {
    let current = revisions(state, name).ok().and_then(<[_]>::last).map_or(0, |revision| revision.number);
    let fact = match (expected.filter(|expected| *expected != current), current) {
        (None, _) => return Ok(()),
        (Some(0), _) => {
            fact!("module_exists", "{name} already exists, with revision {current}", name, current)
        }
        (Some(expected), 0) => fact!(
            "revision_gone",
            "revision {expected} of {name} was expected, but there is none",
            expected,
            name
        ),
        (Some(expected), _) => {
            fact!(
                "revision_conflict",
                "revision {expected} of {name} was expected, but the current one is {current}",
                expected,
                name,
                current
            )
        }
    };
    Err(refuse::refused(&Problem::new("revision_conflict", fact, format!("farmctl module log {name}"))))
}

/// Extracts what the core needs from a definition, and resolves node names to ids.
fn outline(
    definition: &Definition,
    state: &ClusterState,
    pair: Option<Pair>,
) -> Result<Outline, Vec<Finding>> {
    let id = |name: &String| state.node_named(name);
    let unknown = definition.weights.keys().filter(|name| id(name).is_none()).map(|name| Finding {
        file: "module.toml".into(),
        line: None,
        fact: fact!("weight_of_stranger", "[weights] names {name}, which is not a member", name),
        remedy: fact!("see_node_list", "see farmctl node list"),
    });
    let strangers = definition.priorities.keys().filter(|name| id(name).is_none()).map(|name| Finding {
        file: "module.toml".into(),
        line: None,
        fact: fact!("priority_of_stranger", "[priorities] names {name}, which is not a member", name),
        remedy: fact!("see_node_list", "see farmctl node list"),
    });
    let unknown: Vec<Finding> = unknown.chain(strangers).collect();
    if !unknown.is_empty() {
        return Err(unknown);
    }
    let weights = definition.weights.iter().filter_map(|(name, weight)| Some((id(name)?, *weight)));
    Ok(Outline {
        kind: definition.kind,
        services: definition.services.clone(),
        weights: weights.collect(),
        other_weight: definition.other_weight,
        drain: definition.drain,
        hold: definition.hold,
        application: definition.has_application(),
        pair,
        priorities: definition.priorities.iter().filter_map(|(name, p)| Some((id(name)?, *p))).collect(),
        standby: definition.standby(),
    })
}

pub(super) fn findings(found: Vec<Finding>) -> v1::ModuleApplyResponse {
    let finding = |f: Finding| v1::Finding {
        file: f.file,
        line: f.line,
        coded_fact: coded(&f.fact),
        coded_remedy: coded(&f.remedy),
        fact: f.fact.text,
        remedy: f.remedy.text,
    };
    let findings = found.into_iter().map(finding).collect();
    v1::ModuleApplyResponse { findings, ..v1::ModuleApplyResponse::default() }
}

/// What `new` changes. A new revision also replaces the values of `module set` and `module weight`, so those count as the
/// previous values. The same files make no revision, and leave them.
fn changes(state: &ClusterState, before: Option<&Definition>, new: &Definition) -> Vec<v1::ModuleChange> {
    let mut changes = diff(before, new);
    if let Some((before, module)) = before.zip(state.modules.get(&new.name)).filter(|_| !changes.is_empty()) {
        let mut in_use = Definition { drain: module.drain, hold: module.hold, ..before.clone() };
        for (node, weight) in module.weights.iter().filter(|(node, _)| state.nodes.contains_key(node)) {
            let written = before.weights.keys().find(|name| state.node_named(name) == Some(*node));
            in_use.weights.insert(written.cloned().unwrap_or_else(|| state.name_of(*node)), *weight);
        }
        changes = diff(Some(&in_use), new);
    }
    changes.into_iter().map(change).collect()
}

fn change(change: farm_module::Change) -> v1::ModuleChange {
    let effect = match change.effect {
        Effect::AtOnce => v1::ChangeEffect::AtOnce,
        Effect::NextRun => v1::ChangeEffect::NextRun,
        Effect::Stopped => v1::ChangeEffect::Stopped,
    };
    v1::ModuleChange { coded_text: coded(&change.text), text: change.text.text, effect: effect.into() }
}

/// Returns `None` if the module is new, or was created by single commands.
fn current_definition(
    handles: &Handles,
    state: &ClusterState,
    name: &ModuleName,
) -> Result<Option<Definition>, Status> {
    let definition = state.modules.get(name).and_then(|m| m.definition.as_ref());
    let Some(revision) = definition.and_then(|d| d.revisions.last()) else { return Ok(None) };
    let files = unpacked(handles, name, revision)?;
    // A definition that an older version accepted and this one rejects is shown as new.
    Ok(Definition::parse(&name.0, files).ok())
}

pub(super) fn module<'a>(state: &'a ClusterState, name: &ModuleName) -> Result<&'a Module, Status> {
    state.modules.get(name).ok_or_else(|| {
        invalid(
            "unknown_module",
            fact!("unknown_module", "there is no module {name}", name),
            "farmctl module list",
        )
    })
}

fn revisions<'a>(state: &'a ClusterState, name: &ModuleName) -> Result<&'a [Revision], Status> {
    let definition = module(state, name)?.definition.as_ref();
    definition.map(|d| d.revisions.as_slice()).ok_or_else(|| {
        let fact =
            fact!("no_definition", "{name} was created by single commands, so it has no definition", name);
        invalid("no_definition", fact, "farmctl service list")
    })
}

fn unknown_revision(name: &ModuleName, revisions: &[Revision]) -> Status {
    let kept: Vec<String> = revisions.iter().map(|r| r.number.to_string()).collect();
    let fact = fact!(
        "unknown_revision",
        "that revision is not stored; the stored revisions of {name} are {revisions}",
        name,
        revisions = kept.join(", ")
    );
    invalid("unknown_revision", fact, format!("farmctl module show {name}"))
}

fn unpacked(handles: &Handles, name: &ModuleName, revision: &Revision) -> Result<Files, Status> {
    handles.cluster.ensure_server().map_err(|p| refuse::refused(&p))?;
    handles.cluster.vault().files(revision).map_err(|error| {
        let fact = fact!(
            "revision_unreadable",
            "revision {number} of {name} cannot be read: {error}",
            number = revision.number,
            name,
            error
        );
        status(Code::DataLoss, &Problem::new("bad_revision", fact, format!("farmctl module apply {name}")))
    })
}

pub(super) fn export(
    handles: &Handles,
    request: &v1::ModuleExportRequest,
) -> Result<v1::ModuleFiles, Status> {
    let name = ModuleName(request.module.clone());
    let snapshot = handles.cluster.snapshot();
    let revisions = revisions(&snapshot.state, &name)?;
    let wanted = match request.revision {
        0 => revisions.last(),
        number => revisions.iter().find(|r| r.number == number),
    };
    let wanted = wanted.ok_or_else(|| unknown_revision(&name, revisions))?;
    let files = files::to_wire(&unpacked(handles, &name, wanted)?);
    Ok(v1::ModuleFiles { module: name.0, revision: wanted.number, files })
}

/// Adds to the stored revisions what the journals still know about them. Only the node that was called has the audit event.
pub(super) async fn history(
    handles: &Handles,
    request: v1::ModuleHistoryRequest,
) -> Result<v1::ModuleHistoryResponse, Status> {
    let (snapshot, name) = (handles.cluster.snapshot(), ModuleName(request.module));
    let definition = &module(&snapshot.state, &name)?.definition;
    let mut nodes = named_or_all(handles, "")?;
    nodes.retain(|node| handles.peers.ensure_alive(*node).is_ok());
    let events = merge_journals(&handles.health, &nodes, KEPT as u64).await.for_module(&name.0);
    let applied = |&Revision { number, .. }: &Revision| {
        let stored =
            events.iter().rfind(|event| event.kind == EventCode::ModuleApplied && event.index == number);
        let authorship =
            events.iter().filter_map(|event| event.authorship.as_ref()).rfind(|by| by.revision == number);
        v1::AppliedRevision {
            number,
            author: authorship.map(|by| by.author.clone()).unwrap_or_default(),
            applied_ms: stored.map_or(0, farm_view::median_time_ms),
        }
    };
    Ok(v1::ModuleHistoryResponse {
        revisions: definition.iter().flat_map(|d| &d.revisions).map(applied).collect(),
    })
}

pub(super) fn templates() -> v1::ModuleTemplatesResponse {
    v1::ModuleTemplatesResponse {
        templates: TEMPLATES
            .iter()
            .chain(&MIRROR_TEMPLATES)
            .chain(&STANDBY_TEMPLATES)
            .map(ToString::to_string)
            .collect(),
    }
}

pub(super) fn template(
    handles: Option<&Handles>,
    request: &v1::ModuleTemplateRequest,
) -> Result<v1::ModuleFiles, Status> {
    let level = handles.map_or(LEVEL, |handles| handles.cluster.snapshot().state.level);
    let files = farm_module::template_for(&request.template, level).ok_or_else(|| {
        let fact = fact!(
            "unknown_template",
            "there is no template {name}; there are {known}",
            name = format!("{:?}", request.template),
            known = templates().templates.join(", ")
        );
        invalid("unknown_template", fact, "farmctl module new NAME --template nginx")
    })?;
    let files = files::to_wire(&files);
    Ok(v1::ModuleFiles { module: request.template.clone(), revision: 0, files })
}

/// Removes a module. First marks it closed on absent nodes, because they cannot report that themselves.
pub(super) async fn remove(handles: &Handles, request: v1::ModuleRemoveRequest) -> Result<v1::Done, Status> {
    let name = ModuleName(request.module);
    let snapshot = handles.cluster.snapshot();
    if snapshot.state.mirror(&name).is_ok() {
        mirrors::ensure_removable(&handles.health.status().await, &name).map_err(|p| refuse::refused(&p))?;
    }
    let on = module(&snapshot.state, &name)?.definition.as_ref().and_then(|d| d.application.clone());
    let left: BTreeMap<NodeId, Readiness> = on.unwrap_or_default();
    for (node, _) in left.into_iter().filter(|(_, readiness)| *readiness != Readiness::Closed) {
        if is_absent(handles, &snapshot.state, node).await {
            let body = Body::ModuleReadiness { module: name.clone(), node, readiness: Readiness::Closed };
            done(submit(handles, Command::any(body)).await?)?;
        }
    }
    standby::forget_absent(handles, &snapshot.state, &name).await?;
    done(submit(handles, Command::any(Body::ModuleRemove(name))).await?)
}

/// An elector knows this from lease renewals; any other node has to call `node`.
pub(super) async fn is_absent(handles: &Handles, state: &ClusterState, node: NodeId) -> bool {
    if state.electors.all().contains(&handles.cluster.me()) {
        handles.cluster.absence_in(state, node).is_some()
    } else {
        handles.peers.look(node).await.is_none()
    }
}

pub(super) async fn control(
    handles: &Handles,
    request: v1::ModuleControlRequest,
) -> Result<v1::ModuleControlResponse, Status> {
    let name = ModuleName(request.module.clone());
    if request.action() == v1::ModuleAction::Kill {
        // A drill first verifies that other nodes can take over.
        let fact = fact!("kill_outside_drill", "only a drill can kill an application");
        return Err(invalid("bad_request", fact, format!("farmctl drill app {name}")));
    }
    mirrors::ensure_mountable(handles, &name, request.action()).await?;
    let snapshot = handles.cluster.snapshot();
    let nodes = controlled_nodes(handles, &name, &request.node, request.action())?;
    let control = v1::ControlRequest {
        module: request.module,
        action: request.action,
        no_drain: request.no_drain,
        resource: request.resource,
        until_ms: request.until_ms,
    };
    let ask = |node| {
        let control = control.clone();
        async move { (node, handles.peers.control(node, control).await) }
    };
    // The active server of a standby module is asked last, so that a stop on all servers causes no failover.
    let active = snapshot.state.modules.get(&name).and_then(Module::incumbent);
    let (last, first): (Vec<NodeId>, Vec<NodeId>) = nodes.into_iter().partition(|node| Some(*node) == active);
    // The order matters for a mirror, so its servers are asked one after the other.
    let at_once = if snapshot.state.mirror(&name).is_ok() { 1 } else { snapshot.state.nodes.len() };
    let mut answers: Vec<_> = stream::iter(first).map(ask).buffered(at_once).collect().await;
    for node in last {
        let at = answers.partition_point(|(other, _)| *other < node);
        answers.insert(at, ask(node).await);
    }
    let answers = answers.into_iter().map(|(node, done)| v1::ModuleControlled {
        node: node.0,
        name: snapshot.state.nodes.get(&node).map(|n| n.name.clone()).unwrap_or_default(),
        coded_failed: done.as_ref().err().and_then(|p| coded(&p.observed())),
        failed: done.err().map(|p| p.fact).unwrap_or_default(),
    });
    Ok(v1::ModuleControlResponse { nodes: answers.collect() })
}

/// The nodes on which a request for `node` starts or stops the application of a module.
pub(super) fn controlled_nodes(
    handles: &Handles,
    name: &ModuleName,
    node: &str,
    action: v1::ModuleAction,
) -> Result<Vec<NodeId>, Status> {
    let snapshot = handles.cluster.snapshot();
    let application = module(&snapshot.state, name)?.definition.as_ref().and_then(|d| d.application.as_ref());
    if application.is_none() {
        let fact = fact!("no_application", "{name} has no scripts: there is nothing to start or stop", name);
        return Err(invalid("no_application", fact, format!("farmctl module show {name}")));
    }
    let mut nodes = named_or_all(handles, node)?;
    if let Ok(mirror) = snapshot.state.mirror(name) {
        if node.is_empty() {
            return Ok(mirrors::recipients(&snapshot.state, mirror, action));
        }
        mirror.pair.require(name, node).map_err(|p| refuse::refused(&p))?;
    } else if node.is_empty() {
        // A witness runs no application. A node without an address is only a name from a restored backup.
        let can_run = |node: &Node| node.role == Role::Server && !node.addresses.is_empty();
        nodes.retain(|id| snapshot.state.nodes.get(id).is_some_and(can_run));
    }
    Ok(nodes)
}

pub(super) async fn script(
    handles: &Handles,
    request: &v1::ScriptRequest,
) -> Result<v1::ScriptResponse, Status> {
    let verb = Verb::parse(request).ok_or_else(|| {
        refuse::invalid(
            "bad_request",
            fact!("unknown_verb", "the request has no known verb"),
            "farmctl script --help",
        )
    })?;
    handles.modules.said(&request.token, verb).await.map_err(|problem| {
        status(if problem.code == "bad_token" { Code::PermissionDenied } else { Code::NotFound }, &problem)
    })
}
