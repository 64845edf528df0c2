//! Watches one thing: a process, which the kernel reports, or a check, which is repeated.

use std::path::Path;
use std::time::Duration;

use farm_core::model::ModuleName;
use farm_core::resource::Verdict;
use farm_host::check::{self, AskOn, Finding, Page, Program};
use farm_host::processes::{self, Scope, Spec, Watch};
use farm_module::{Check, Probe, Process, What, When};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::{Judged, Means, Thing};
use crate::scripts::taken_port;

/// What may appear some time after the script that starts it has ended.
const APPEARS_WITHIN: Duration = Duration::from_secs(10);
/// Pause between two looks at what has just been started: clients wait for it.
const EAGER: Duration = Duration::from_millis(50);

/// Reports what it finds, until the receiver is gone.
pub(super) async fn watch(thing: Thing, round: u64, means: Means, tell: mpsc::Sender<Judged>) {
    let resource = thing.name();
    let teller = Teller { resource, round, tell };
    match thing {
        Thing::Process(process) => {
            watch_process(&|| Watch::new(spec(&process, &means.group)), &means, teller).await;
        }
        Thing::Check(check) => watch_check(Look::new(check, means), teller).await,
    }
}

struct Teller {
    resource: String,
    round: u64,
    tell: mpsc::Sender<Judged>,
}

impl Teller {
    /// `None`: the receiver is gone.
    async fn tell(&self, verdict: Verdict, early: bool) -> Option<()> {
        let judged = Judged { resource: self.resource.clone(), round: self.round, verdict, early };
        self.tell.send(judged).await.ok()
    }
}

async fn watch_process(anew: &(dyn Fn() -> Watch + Sync), means: &Means, teller: Teller) {
    let mut watch = anew();
    let mut verdict = processes::Verdict::Down("it has not started".into());
    let appears = async {
        loop {
            verdict = watch.changed().await;
            if verdict == processes::Verdict::Up {
                return;
            }
            // The first look of a watch is at once, later ones are for what has been there for long.
            sleep(EAGER).await;
            watch = anew();
        }
    };
    // Whether it came in time or not, its verdict is told.
    let _ = timeout(APPEARS_WITHIN, appears).await;
    if let processes::Verdict::Down(why) = &mut verdict {
        let holder = taken_port(&means.definition, means.group.clone()).await;
        let reasons = watch.stranger().into_iter().chain(holder.map(|holder| holder.to_string()));
        reasons.for_each(|reason| why.push_str(&format!("; {reason}")));
    }
    loop {
        let told = match verdict {
            processes::Verdict::Up => Verdict::Good,
            processes::Verdict::Down(why) => Verdict::Bad(why),
        };
        if teller.tell(told, false).await.is_none() {
            return;
        }
        verdict = watch.changed().await;
    }
}

async fn watch_check(look: Look, teller: Teller) {
    let check = &look.check;
    let begun = Instant::now();
    let grace = match check.when {
        When::Up => check.start_within,
        When::Always => Duration::ZERO,
    };
    let mut was_good = false;
    loop {
        let verdict = look.look().await;
        was_good |= verdict == Verdict::Good;
        let early = !was_good && begun.elapsed() < grace;
        if teller.tell(verdict, early).await.is_none() {
            return;
        }
        sleep(if early { check.interval.min(EAGER) } else { check.interval }).await;
    }
}

/// A check with what it takes to make it.
struct Look {
    check: Check,
    /// What must be found in a page.
    body: Option<regex::bytes::Regex>,
    means: Means,
}

impl Look {
    fn new(check: Check, means: Means) -> Self {
        let compile = |body: &String| {
            regex::bytes::Regex::new(body).expect("it was compiled when the definition was checked")
        };
        let body =
            if let Probe::Http { body, .. } = &check.probe { body.as_ref().map(compile) } else { None };
        Self { check, body, means }
    }

    async fn look(&self) -> Verdict {
        let limit = self.check.timeout;
        verdict(match &self.check.probe {
            Probe::Tcp(at) => check::tcp(&target(at), limit).await,
            Probe::Http { at, path, status: (first, last), body: _ } => {
                let page = Page { host: "", path, status: *first..=*last, body: self.body.as_ref() };
                check::http(&target(at), &page, limit).await
            }
            Probe::Ping(ip) => check::ping(*ip, limit).await,
            Probe::Interface(name) => check::interface(name, None, limit).await,
            Probe::Address(ip) => check::address(*ip, Some(&AskOn::ItsLink), limit).await,
            Probe::Program(name) => check::program(&self.program(name), limit).await,
            Probe::Module(name) => self.module(name),
            Probe::Lease if self.means.network.has_lease() => Finding::Good,
            Probe::Lease => {
                Finding::Bad("this node has no lease: it is not in contact with a majority".into())
            }
        })
    }

    fn module(&self, name: &ModuleName) -> Finding {
        match self.means.modules.place(name) {
            Some(("UP", true)) => Finding::Good,
            Some((place, _)) => Finding::Bad(format!("{name} is in {place} on this node")),
            None => Finding::Bad(format!("{name} is not on this node")),
        }
    }

    fn program(&self, name: &str) -> Program {
        let means = &self.means;
        Program {
            program: means.files.join("bin").join(name),
            arguments: Vec::new(),
            environment: means.environment.clone(),
            directory: means.files.clone(),
            cgroup: means.checks.join(&self.check.name),
        }
    }
}

fn target(at: &farm_module::Target) -> check::Target {
    check::Target { host: at.host.as_str().into(), port: at.port }
}

/// Turns the result of a check of the host into a verdict.
pub fn verdict(found: Finding) -> Verdict {
    match found {
        Finding::Good => Verdict::Good,
        Finding::Bad(why) => Verdict::Bad(why),
        Finding::Unknown(why) => Verdict::Unknown(why),
    }
}

fn spec(process: &Process, group: &Path) -> Spec {
    let scope = |scope: &farm_module::Scope| match scope {
        farm_module::Scope::Module => Scope::Cgroup(group.to_owned()),
        farm_module::Scope::Host => Scope::Host,
    };
    let (what, scope) = match &process.what {
        What::Command(command, among) => (processes::What::Command(command.clone()), scope(among)),
        What::Regex(regex, among) => {
            let regex = regex::Regex::new(regex).expect("it was compiled when the definition was checked");
            (processes::What::CommandLine(regex), scope(among))
        }
        What::Unit(unit) => (processes::What::Unit(unit.clone()), Scope::Host),
    };
    Spec { what, scope, at_least: process.at_least, at_most: process.at_most }
}
