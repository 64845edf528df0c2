//! Watches one process through the kernel's notifications, or runs one health check periodically.

use std::path::Path;
use std::time::Duration;

use farm_core::model::{ModuleName, Readiness};
use farm_core::resource::Verdict;
use farm_core::{Fact, fact};
use farm_host::check::{self, AskOn, Finding, Page, Program};
use farm_host::processes::{self, Scope, Spec, Watch};
use farm_module::{APPEARS_WITHIN, Check, Probe, Process, What, When};
use farm_telemetry::redact::excerpt;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::reported::{self, Results};
use super::{Monitor, Observation, WatchContext};
use crate::scripts::taken_port;

/// Polling interval right after a start. It is short, because clients are waiting.
const STARTUP_POLL: Duration = Duration::from_millis(50);

/// Reports what it finds, until the receiver is gone.
pub(super) async fn watch(
    monitor: Monitor,
    round: u64,
    context: WatchContext,
    results: Results,
    sender: mpsc::Sender<Observation>,
) {
    let resource = monitor.name();
    let reporter = Reporter { resource, round, sender };
    match monitor {
        Monitor::Process(process) => watch_process(&process, &context, reporter).await,
        Monitor::Check(check) => match check.probe.clone() {
            Probe::Monitor { program, silence } => {
                reported::watch(&check, (&program, silence), &context, &results, reporter).await;
            }
            _ => watch_check(Checker::new(check, context), reporter).await,
        },
    }
}

pub(super) struct Reporter {
    resource: String,
    round: u64,
    sender: mpsc::Sender<Observation>,
}

impl Reporter {
    /// Returns `None` if the receiver is gone.
    pub(super) async fn report(&self, verdict: Verdict, early: bool) -> Option<()> {
        let observation = Observation { resource: self.resource.clone(), round: self.round, verdict, early };
        self.sender.send(observation).await.ok()
    }
}

async fn watch_process(process: &Process, context: &WatchContext, reporter: Reporter) {
    let (begun, spec) = (Instant::now(), spec(process, &context.group));
    let new_watch = || Watch::new(spec.clone());
    let mut watch = new_watch();
    let mut verdict = processes::Verdict::Down(fact!("process_not_started", "it has not started"));
    let appears = async {
        loop {
            verdict = watch.changed().await;
            if verdict == processes::Verdict::Up {
                return;
            }
            // A new watch scans immediately. Its later scans are paced for long-running processes, which is too slow here.
            if begun.elapsed() < APPEARS_WITHIN {
                sleep(STARTUP_POLL).await;
                watch = new_watch();
            }
        }
    };
    // The last verdict is reported even after a timeout.
    let _ = timeout(process.start_within.max(STARTUP_POLL), appears).await;
    if let processes::Verdict::Down(why) = &mut verdict {
        let holder = taken_port(&context.definition, context.group.clone()).await;
        let reasons = watch.stranger().into_iter().chain(holder.map(|holder| holder.fact()));
        *why = Fact::sequence([why.clone()].into_iter().chain(reasons));
    }
    let grace_ends = begun + process.grace;
    loop {
        let result = match verdict.clone() {
            processes::Verdict::Up => Verdict::Good,
            processes::Verdict::Down(why) => Verdict::Bad(why),
            processes::Verdict::Unknown(why) => Verdict::Unknown(why),
        };
        let early = result != Verdict::Good && Instant::now() < grace_ends;
        if reporter.report(result, early).await.is_none() {
            return;
        }
        verdict = if early {
            timeout_at(grace_ends, watch.changed()).await.unwrap_or(verdict)
        } else {
            watch.changed().await
        };
    }
}

async fn watch_check(checker: Checker, reporter: Reporter) {
    let check = &checker.check;
    let begun = Instant::now();
    let grace = match check.when {
        When::Up => check.start_within,
        When::Always => Duration::ZERO,
    };
    let mut was_good = false;
    loop {
        let verdict = checker.run().await;
        was_good |= verdict == Verdict::Good;
        let early = !was_good && begun.elapsed() < grace;
        if reporter.report(verdict, early).await.is_none() {
            return;
        }
        sleep(if early { check.interval.min(STARTUP_POLL) } else { check.interval }).await;
    }
}

/// Runs one health check.
struct Checker {
    check: Check,
    /// The pattern that an HTTP response must contain.
    body: Option<regex::bytes::Regex>,
    context: WatchContext,
}

impl Checker {
    fn new(check: Check, context: WatchContext) -> Self {
        Self { body: body_pattern(&check), check, context }
    }

    async fn run(&self) -> Verdict {
        let limit = self.check.timeout;
        verdict(match &self.check.probe {
            probe @ (Probe::Tcp(_)
            | Probe::Http { .. }
            | Probe::Ping(_)
            | Probe::Interface(_)
            | Probe::Address(_)) => check_network(probe, &self.context.definition, self.body.as_ref(), limit)
                .await
                .expect("a check of the network"),
            Probe::Program(name) => check::program(&self.context.program(&self.check, name), limit).await,
            Probe::Monitor { .. } => unreachable!("a monitor reports by itself"),
            Probe::Module(name) => self.module(name),
            Probe::ModuleAnywhere(name) => self.module_anywhere(name),
            Probe::Lease if self.context.network.has_lease() => Finding::Good,
            Probe::Lease => Finding::Bad(fact!(
                "check_no_lease",
                "this node has no lease: it is not in contact with a majority"
            )),
        })
    }

    fn module(&self, name: &ModuleName) -> Finding {
        match self.context.modules.place(name) {
            Some(("UP" | "PRIM" | "ALONE", true)) => Finding::Good,
            Some((place, _)) => {
                Finding::Bad(fact!("check_module_not_up", "{name} is in {place} on this node", name, place))
            }
            None => Finding::Bad(fact!("check_module_absent", "{name} is not on this node", name)),
        }
    }

    /// A server that has died stays open in the agreed state, but loses its buckets.
    fn module_anywhere(&self, name: &ModuleName) -> Finding {
        let cluster = &self.context.cluster;
        let snapshot = cluster.snapshot();
        let state = &snapshot.state;
        let Some(module) = state.modules.get(name) else {
            return Finding::Bad(fact!("check_module_unknown", "the cluster has no module {name}", name));
        };
        let is_open = |node| module.readiness(node) != Readiness::Closed;
        let runs = if module.has_clients() || module.standby.is_some() {
            module.assignment.iter().filter_map(|bucket| bucket.current).any(is_open)
        } else {
            let responds = |node| !cluster.is_silent_in(state, node);
            state.nodes.keys().any(|node| is_open(*node) && responds(*node))
        };
        if runs {
            Finding::Good
        } else {
            Finding::Bad(fact!("check_module_nowhere", "{name} is not up on any node", name))
        }
    }
}

impl WatchContext {
    /// The program `name` of a check.
    pub(super) fn program(&self, check: &Check, name: &str) -> Program {
        Program {
            program: self.runner.files.join("bin").join(name),
            arguments: check.arguments.iter().map(Into::into).collect(),
            environment: self.runner.environment(&self.definition),
            directory: self.runner.files.clone(),
            cgroup: self.checks.join(&check.name),
        }
    }
}

/// The pattern that the response to an HTTP check must contain.
pub(crate) fn body_pattern(check: &Check) -> Option<regex::bytes::Regex> {
    let Probe::Http { body: Some(body), .. } = &check.probe else { return None };
    Some(regex::bytes::Regex::new(body).expect("it was compiled when the definition was checked"))
}

/// Runs a check that needs only the network; `None` for other checks.
pub(crate) async fn check_network(
    probe: &Probe,
    module: &farm_module::Definition,
    body: Option<&regex::bytes::Regex>,
    limit: Duration,
) -> Option<Finding> {
    let target = |at: &farm_module::Target| check::Target {
        host: at.host.as_str().into(),
        port: at.port,
        own: module.services.iter().map(|(service, _)| service.vip.ip).collect(),
    };
    Some(match probe {
        Probe::Tcp(at) => check::tcp(&target(at), limit).await,
        Probe::Http { at, path, status: (first, last), body: _ } => {
            check::http(&target(at), &Page { host: "", path, status: *first..=*last, body }, limit).await
        }
        Probe::Ping(ip) => check::ping(*ip, limit).await,
        Probe::Interface(name) => check::interface(name, None, limit).await,
        Probe::Address(ip) => check::address(*ip, Some(&AskOn::ItsLink), limit).await,
        Probe::Program(_)
        | Probe::Monitor { .. }
        | Probe::Module(_)
        | Probe::ModuleAnywhere(_)
        | Probe::Lease => return None,
    })
}

/// The length of a check's detail in the status and in events: a few lines of a terminal.
const DETAIL_BYTES: usize = 400;

/// Turns the result of a check of the host into a verdict without secrets.
pub fn verdict(found: Finding) -> Verdict {
    match found {
        Finding::Good => Verdict::Good,
        Finding::Bad(why) => Verdict::Bad(detail(why)),
        Finding::Unknown(why) => Verdict::Unknown(detail(why)),
    }
}

/// A fact that is shortened or redacted loses its values, because they still have the whole text.
fn detail(why: Fact) -> Fact {
    let shown = excerpt(&why, DETAIL_BYTES);
    if shown == why.text { why } else { shown.into() }
}

fn spec(process: &Process, group: &Path) -> Spec {
    let scope = |scope: &farm_module::Scope| match scope {
        farm_module::Scope::Module => Scope::Cgroup(group.to_owned()),
        farm_module::Scope::Host => Scope::Host,
    };
    let compile =
        |regex: &str| regex::Regex::new(regex).expect("it was compiled when the definition was checked");
    let like = |command: &str| {
        processes::What::Like(compile(command), process.arguments_regex.as_deref().map(compile))
    };
    let (what, scope) = match &process.what {
        What::Command(command, among) if process.arguments_regex.is_some() => {
            (like(&format!("^{}$", regex::escape(command))), scope(among))
        }
        What::Command(command, among) => (processes::What::Command(command.clone()), scope(among)),
        What::CommandRegex(regex, among) => (like(regex), scope(among)),
        What::Regex(regex, among) => (processes::What::CommandLine(compile(regex)), scope(among)),
        What::Unit(unit) => (processes::What::Unit(unit.clone()), Scope::Host),
    };
    Spec { what, scope, at_least: process.at_least, at_most: process.at_most }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_detail_keeps_its_values_unless_they_have_a_secret_or_are_too_long() {
        let values = |output: &str| detail(Fact::from("probe").because(output)).values.len();
        assert_eq!(
            [values("no answer"), values("password=hunter2secret"), values(&"a ".repeat(DETAIL_BYTES))],
            [2, 0, 0]
        );
    }
}
