//! Modules: the result of `apply`, and the state on each node.

use farm_proto::v1::{
    self, ChangeEffect, LifeStatus, ModuleAction, ModuleApplyResponse, Place, ResourceState,
};

use super::words::{Names, service, span, time};
use super::{mirror, standby};
use crate::view::mirror::MirrorView;

/// The result of applying a definition.
#[must_use]
pub fn applied(module: &str, answer: &ModuleApplyResponse, dry_run: bool) -> String {
    if !answer.findings.is_empty() {
        let findings: String = answer.findings.iter().map(finding).collect();
        return format!("{findings}{module} was not changed\n");
    }
    let changes: String =
        answer.changes.iter().map(change).chain(installations(&answer.installations)).collect();
    match (answer.changes.is_empty(), dry_run) {
        (true, _) => format!("{module} is already up to date\n"),
        (false, true) => format!("{changes}dry run: nothing was changed\n"),
        (false, false) => format!("{changes}{module} is now at revision {}\n", answer.revision),
    }
}

/// One line for the servers that have the application, and a warning for each other one.
fn installations(all: &[v1::Installation]) -> Vec<String> {
    let (good, bad): (Vec<&v1::Installation>, Vec<&v1::Installation>) =
        all.iter().partition(|one| !one.unknown && one.missing.is_empty());
    let nodes: Vec<&str> = good.iter().map(|one| one.node.as_str()).collect();
    let good = (!nodes.is_empty()).then(|| format!("the application is installed on {}\n", nodes.join(", ")));
    let bad = bad.into_iter().map(|v1::Installation { node, missing, unknown }| {
        if *unknown {
            format!("warning: {node} has not reported whether the application is installed\n")
        } else {
            format!("warning: the application is not installed on {node}; missing: {}\n", missing.join(", "))
        }
    });
    good.into_iter().chain(bad).collect()
}

pub(super) fn finding(finding: &v1::Finding) -> String {
    let v1::Finding { file, line, fact, remedy, .. } = finding;
    let line = line.map(|line| format!(":{line}")).unwrap_or_default();
    format!("{file}{line}: {fact}; {remedy}\n")
}

fn change(change: &v1::ModuleChange) -> String {
    let when = match change.effect() {
        ChangeEffect::NextRun => " (takes effect at the next start)",
        ChangeEffect::Stopped => " (only while the module is stopped on all nodes)",
        ChangeEffect::AtOnce | ChangeEffect::Unspecified => "",
    };
    format!("  {}{when}\n", change.text)
}

/// The result of a request on each node.
#[must_use]
pub fn controlled(module: &str, action: ModuleAction, answer: &v1::ModuleControlResponse) -> String {
    let (done, failed) = match action {
        ModuleAction::Start => ("requested start of", "start"),
        ModuleAction::Stop => ("requested stop of", "stop"),
        ModuleAction::Restart => ("requested restart of", "restart"),
        ModuleAction::Stopstart => ("requested stop and start of", "stop and start"),
        ModuleAction::Shutdown => ("requested shutdown of", "shut down"),
        ModuleAction::CheckOff => ("disabled check", "disable check"),
        ModuleAction::CheckOn => ("enabled check", "enable check"),
        ModuleAction::Kill => ("killed", "kill"),
        ModuleAction::Verify => ("requested verification of", "verify"),
        ModuleAction::Mount => ("accepted the mount of", "mount"),
        ModuleAction::Unmount => ("stopped", "unmount"),
        ModuleAction::Unspecified => ("did not change", "change"),
    };
    let line = |node: &v1::ModuleControlled| match node.failed.as_str() {
        "" => format!("{}: {done} {module}\n", node.name),
        why => format!("{}: cannot {failed} {module}: {why}\n", node.name),
    };
    answer.nodes.iter().map(line).collect()
}

pub(super) fn place(life: &v1::ModuleLife) -> &'static str {
    match life.place() {
        Place::Stop => "STOP",
        Place::Wait => "WAIT",
        Place::Up => "UP",
        Place::Prim => "PRIM",
        Place::Alone => "ALONE",
        Place::Second => "SECOND",
        Place::Unspecified => "?",
    }
}

/// `UP (ready)`.
#[must_use]
pub fn life(life: &v1::ModuleLife) -> String {
    let status = match life.status() {
        LifeStatus::NotReady => "not ready",
        LifeStatus::Transient => "on its way",
        LifeStatus::Ready => "ready",
        LifeStatus::Unspecified => "unknown",
    };
    format!("{} ({status})", place(life))
}

/// All modules: a line for each, and below it one for each node.
#[must_use]
pub fn module_list(status: &v1::StatusResponse) -> String {
    if !status.member {
        return super::status::alone(status, false);
    }
    if status.modules.is_empty() {
        return "There are no modules yet.\n  next: farmctl module new NAME --template nginx\n".into();
    }
    let names = Names::of(status);
    status.modules.iter().map(|module| lines(module, &names)).collect()
}

fn lines(status: &v1::ModuleStatus, names: &Names) -> String {
    let Some(module) = &status.module else { return String::new() };
    let application = module.definition.as_ref().is_some_and(|d| d.application);
    let services: Vec<String> = module.services.iter().map(service).collect();
    let kind = crate::view::kind(module.kind);
    let mut text = format!("{} ({kind}): {}\n", module.name, services.join(", "));
    text.extend(status.standby.as_ref().map(standby::servers));
    if !application && status.standby.is_none() && module.priorities.is_empty() {
        text.push_str("  no scripts: Farm starts no application, and every node serves clients\n");
    }
    for shown in &status.lives {
        let cause = if shown.cause.is_empty() { String::new() } else { format!("; {}", shown.cause) };
        let pending = if shown.restart_pending { "; restart pending" } else { "" };
        text.push_str(&format!("  {}: {}{cause}{pending}\n", names.name(shown.node), life(shown)));
    }
    text
}

/// One module, with everything about it.
#[must_use]
pub fn module(status: &v1::ModuleStatus, of: &v1::StatusResponse) -> String {
    let names = Names::of(of);
    let mut text = lines(status, &names);
    text.extend(MirrorView::of(of, status).as_ref().map(mirror::details));
    text.push_str(&standby::details(status, &names));
    text.extend(status.rolling_restart.as_ref().map(rolling));
    if let Some(module) = &status.module {
        text.extend(module.hold_ms.map(|ms| format!("  hold time: {}\n", span(ms))));
        text.extend(module.drain_ms.map(|ms| format!("  drain timeout: {}\n", span(ms))));
    }
    for life in &status.lives {
        let node = names.name(life.node);
        if life.loops > 0 {
            let s = if life.loops == 1 { "" } else { "s" };
            let since = "since an operator last started or stopped it";
            text.push_str(&format!("  {node}: {} automatic restart{s} {since}\n", life.loops));
        }
        for resource in &life.resources {
            text.push_str(&format!("  {node}: {}\n", shown(resource)));
        }
    }
    let revisions = status.module.iter().filter_map(|m| m.definition.as_ref()).flat_map(|d| &d.revisions);
    let numbers: Vec<String> = revisions.map(|revision| revision.number.to_string()).collect();
    if !numbers.is_empty() {
        text.push_str(&format!("  stored revisions (the last one is in use): {}\n", numbers.join(", ")));
    }
    text
}

/// How far one server of a rolling restart is.
#[must_use]
pub fn turn(server: &v1::RollingServer) -> &'static str {
    match server.state() {
        v1::RollingTurn::Waiting => "not restarted",
        v1::RollingTurn::Restarting => "draining and restarting",
        v1::RollingTurn::Done => "up again",
        v1::RollingTurn::Skipped => "skipped, because it did not respond or did not run the application",
        v1::RollingTurn::Failed => "failed",
        v1::RollingTurn::Unspecified => "unknown",
    }
}

fn rolling(rolling: &v1::RollingRestart) -> String {
    let servers: String =
        rolling.servers.iter().map(|server| format!("    {}: {}\n", server.name, turn(server))).collect();
    match rolling.cause.as_str() {
        "" => format!("  latest rolling restart:\n{servers}"),
        cause => format!("  latest rolling restart, which has stopped: {cause}\n{servers}"),
    }
}

fn shown(resource: &v1::Resource) -> String {
    let state = match resource.state() {
        ResourceState::Init => "not checked yet",
        ResourceState::Up => "up",
        ResourceState::Down => "down",
        ResourceState::Unknown | ResourceState::Unspecified => "unknown",
    };
    let detail = match resource.detail.as_str() {
        "" => String::new(),
        detail => format!(": {detail}"),
    };
    let off = match (resource.off, resource.off_until_ms) {
        (false, _) => String::new(),
        (true, 0) => " (disabled until farmctl checker on)".into(),
        (true, until) => format!(" (disabled until {})", time(until)),
    };
    format!("{} is {state}{detail}{off}", resource.name)
}
