//! Runs the scripts of a module, and defines the requests that they can make.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use farm_core::life::{Request, Run};
use farm_core::model::Protocol;
use farm_core::resource::Verdict;
use farm_core::{Fact, fact};
use farm_host::applog;
use farm_host::cgroup::Cgroup;
use farm_host::check::{Finding, Holder, holder};
use farm_host::script::{ENTER, Outcome, Script};
use farm_host::systemd::full_name;
use farm_module::{Definition, Scope, What};
use farm_proto::v1;

use crate::runs::{RunLabels, Runs};
use crate::supervision::verdict;

/// Long lines are truncated and floods are rate-limited, so that a runaway script cannot exhaust the disk or the CPU.
pub const LOG_LIMITS: applog::Limits =
    applog::Limits { file_bytes: 2 << 20, files: 4, line_bytes: 8 << 10, lines_per_second: 1_000 };

/// The label of Farm's own lines in the application log.
pub const LABEL: &str = "farm";

/// A request that a script makes with `farmctl script`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verb {
    /// A line for the log of the module.
    Log(String),
    /// A line for the log that is always recorded as an event too.
    Error(String),
    /// A life cycle request. It counts as an automatic action, and takes effect when the running script has ended.
    Ask(Request),
    /// Counts one automatic action.
    CountLoop,
    /// Asks whether the restart limit is reached.
    CheckLoop,
    /// Resets the count of automatic actions.
    ResetLoop,
    /// A result for the resource of a `monitor` check.
    Set(String, Verdict),
    /// Asks for the state of a module on this node.
    State {
        /// Empty for the script's own module.
        module: String,
        /// A resource that it must have, unless this is empty.
        resource: String,
    },
}

impl Verb {
    /// Converts from protobuf; `None` if the verb is unknown.
    #[must_use]
    pub fn parse(request: &v1::ScriptRequest) -> Option<Self> {
        let text = || request.text.clone();
        let resource = request.resource.clone();
        let why = || match text() {
            text if text.is_empty() => fact!("monitor_reported", "reported by the program"),
            text => Fact::foreign(text),
        };
        Some(match v1::ScriptVerb::try_from(request.verb).ok()? {
            v1::ScriptVerb::Unspecified => return None,
            v1::ScriptVerb::Log => Self::Log(text()),
            v1::ScriptVerb::Error => Self::Error(text()),
            v1::ScriptVerb::Stop => Self::Ask(Request::Stop),
            v1::ScriptVerb::Restart => Self::Ask(Request::Restart),
            v1::ScriptVerb::Stopstart => Self::Ask(Request::StopStart),
            v1::ScriptVerb::Incloop => Self::CountLoop,
            v1::ScriptVerb::Checkloop => Self::CheckLoop,
            v1::ScriptVerb::Resetloop => Self::ResetLoop,
            v1::ScriptVerb::Up => Self::Set(resource, Verdict::Good),
            v1::ScriptVerb::Down => Self::Set(resource, verdict(Finding::Bad(why()))),
            v1::ScriptVerb::Unknown => Self::Set(resource, verdict(Finding::Unknown(why()))),
            v1::ScriptVerb::State => Self::State { module: text(), resource },
        })
    }
}

/// Runs the scripts of one revision of a module.
#[derive(Clone, Debug)]
pub struct ScriptRunner {
    /// The module's name.
    pub module: String,
    /// This node's name.
    pub node: String,
    /// The files of its revision.
    pub files: PathBuf,
    /// The directory that scripts may write to.
    pub var: PathBuf,
    /// The application log.
    pub log: PathBuf,
    /// The cgroup of the scripts and of all processes that they start.
    pub cgroup: PathBuf,
    /// The cgroup of the whole module: `cgroup`, or the one above it.
    pub module_cgroup: PathBuf,
    /// The cgroup of the log writers, which must outlive a forced stop and the daemon.
    pub log_cgroup: PathBuf,
    /// The socket through which `farmctl script` calls this daemon.
    pub socket: PathBuf,
    /// Authenticates the module's scripts.
    pub token: String,
    /// The daemon's program, which also runs as the log writer.
    pub program: PathBuf,
    /// Records how long the scripts take.
    pub runs: Arc<Runs>,
}

impl ScriptRunner {
    /// Runs a script to completion. `Err` describes the failure.
    pub async fn run(self, run: Run, definition: &Definition) -> Result<(), Fact> {
        let name = run.script.name();
        let wrapper = definition.wrapper.as_deref();
        let program = self.files.join("bin").join(wrapper.unwrap_or(name));
        if wrapper.is_none() && !program.exists() {
            return Ok(());
        }
        let starts = run.script.starts_application();
        let taken = if starts { taken_port(definition, self.module_cgroup.clone()).await } else { None };
        if let Some(holder) = &taken {
            self.log_line(LABEL, &format!("before {name}: {holder}"), definition);
        }
        let output = self.pump(name, definition).map_err(|e| {
            fact!("script_log_failed", "{name}: its log cannot be written: {error}", name, error = e)
        })?;
        let script = Script {
            program,
            arguments: wrapper.map(|_| name).into_iter().chain(run.arguments()).map(OsString::from).collect(),
            environment: self.environment(definition),
            directory: self.files.clone(),
            cgroup: self.cgroup.clone(),
            output,
            limit: limit(&run, definition).1,
        };
        let begun = Instant::now();
        let outcome = script.run().await;
        let of = RunLabels { module: self.module.clone(), script: name, ok: outcome == Outcome::Exited(0) };
        self.runs.add(of, begun.elapsed());
        let why = match outcome {
            Outcome::Exited(0) => return Ok(()),
            Outcome::Exited(code) => fact!("script_exited", "{name} exited with {code}", name, code),
            Outcome::Signalled(signal) => {
                fact!("script_signalled", "{name} was killed by signal {signal}", name, signal)
            }
            Outcome::TimedOut => {
                let (key, limit) = limit(&run, definition);
                fact!(
                    "script_timed_out",
                    "{name} killed after {limit} ({key})",
                    name,
                    limit = humantime::format_duration(limit),
                    key
                )
            }
            Outcome::NotRun(why) => fact!("script_not_run", "{name} cannot be run: {why}", name, why),
            Outcome::NotStarted(why) => {
                fact!("script_not_started", "{name} cannot be started: {why}", name, why)
            }
        };
        Err(taken.map_or_else(|| why.clone(), |holder| Fact::sequence([why.clone(), holder.fact()])))
    }

    /// Returns the write end of a pipe into the log. The reader is a separate process, so that the application can keep
    /// logging after this daemon exits.
    pub fn pump(&self, label: &str, definition: &Definition) -> std::io::Result<std::fs::File> {
        let (read, write) = std::io::pipe()?;
        let scripts = &definition.scripts;
        let mut pump = std::process::Command::new("/bin/sh");
        pump.args(["-c", ENTER])
            .arg(&self.log_cgroup)
            .arg(&self.program)
            .args(["applog", "--label", label])
            .args(["--size", &scripts.log_size.to_string(), "--files", &scripts.log_files.to_string()])
            .arg(&self.log)
            .stdin(read)
            .stdout(std::process::Stdio::null())
            .stderr(std::process::Stdio::null());
        let mut child = pump.spawn()?;
        // The reader exits when the last writer closes the pipe, and must then be reaped.
        std::thread::Builder::new().name("farm-reap".into()).spawn(move || drop(child.wait()))?;
        Ok(std::fs::File::from(std::os::fd::OwnedFd::from(write)))
    }

    /// The environment of scripts and check programs.
    pub fn environment(&self, definition: &Definition) -> Vec<(OsString, OsString)> {
        let vips: BTreeSet<String> = definition.services.iter().map(|(s, _)| s.vip.ip.to_string()).collect();
        let vips: Vec<String> = vips.into_iter().collect();
        let farmctl = Some(self.program.with_file_name("farmctl")).filter(|beside| beside.is_file());
        let own: [(&str, OsString); 11] = [
            ("FARM_MODULE", self.module.clone().into()),
            ("FARM_NODE", self.node.clone().into()),
            ("FARM_ETC", self.files.clone().into()),
            ("FARM_BIN", self.files.join("bin").into()),
            ("FARM_VAR", self.var.clone().into()),
            ("FARM_VIPS", vips.join(" ").into()),
            ("FARM_TOKEN", self.token.clone().into()),
            ("FARM_SOCKET", self.socket.clone().into()),
            ("FARM_CTL", farmctl.map_or("farmctl".into(), Into::into)),
            ("FARM_CGROUP", self.cgroup.clone().into()),
            ("LC_ALL", "C.UTF-8".into()),
        ];
        let given = definition.env.iter().map(|(name, value)| (name.into(), value.into()));
        own.into_iter().map(|(name, value)| (name.into(), value)).chain(given).collect()
    }

    /// Kills all remaining processes of the module.
    pub async fn kill(self, limit: Duration) -> Result<(), Fact> {
        let failed = |error: std::io::Error| {
            fact!(
                "kill_failed",
                "the remaining processes of {module} cannot be killed: {error}",
                module = self.module,
                error = Fact::of_error(&error)
            )
        };
        let group = Cgroup::at(&self.cgroup);
        group.kill().map_err(failed)?;
        match tokio::time::timeout(limit, group.emptied()).await {
            Ok(emptied) => emptied.map_err(failed),
            Err(_) => Err(fact!(
                "kill_timed_out",
                "some processes of {module} are still running, although they were killed",
                module = self.module
            )),
        }
    }

    /// Appends one line to the log. `label` names its source.
    pub fn log_line(&self, label: &str, text: &str, definition: &Definition) {
        let scripts = &definition.scripts;
        let limits = applog::Limits { file_bytes: scripts.log_size, files: scripts.log_files, ..LOG_LIMITS };
        if let Err(error) = applog::append(&self.log, label, text, &limits) {
            tracing::warn!(%error, log = %self.log.display(), "the application log of a module cannot be written");
        }
    }
}

/// The key in `[scripts]` that sets the script's timeout, and its value.
pub fn limit(run: &Run, definition: &Definition) -> (&'static str, Duration) {
    let scripts = &definition.scripts;
    match (run.script.is_stop(), run.force) {
        (true, true) => ("force_timeout", scripts.force),
        (true, false) => ("stop_timeout", scripts.stop),
        (false, _) => ("start_timeout", scripts.start),
    }
}

/// Finds a process outside the module that uses one of the module's TCP ports. A range may include those of other programs.
pub async fn taken_port(definition: &Definition, group: PathBuf) -> Option<Holder> {
    let services = definition.services.iter().filter(|(service, _)| service.protocol == Protocol::Tcp);
    let ports: Vec<u16> = services.filter_map(|(service, _)| service.port.single()).collect();
    // This blocks, because it scans all of /proc. If it finds nothing, the failure is reported without this detail.
    let found = tokio::task::spawn_blocking(move || holder(&ports, &group)).await.ok().flatten();
    found.filter(|holder| !is_watched(definition, holder))
}

/// Whether this is the module's own application, started by another manager.
pub fn is_watched(definition: &Definition, holder: &Holder) -> bool {
    definition.processes.iter().any(|process| match &process.what {
        What::Unit(unit) => full_name(unit) == holder.unit,
        What::Command(command, Scope::Host) => *command == holder.name,
        What::CommandRegex(pattern, Scope::Host) => {
            regex::Regex::new(pattern).is_ok_and(|pattern| pattern.is_match(&holder.name))
        }
        What::Command(_, Scope::Module) | What::CommandRegex(_, Scope::Module) | What::Regex(..) => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_application_of_a_module_does_not_block_its_port() {
        let files = farm_module::template("nginx").expect("a template");
        let mut definition = Definition::parse("web", files).expect("valid");
        let at = ([0, 0, 0, 0], 80).into();
        let holder = Holder { at, name: "nginx".into(), pid: 7, unit: "nginx.service".into() };
        for (what, watched) in [
            (What::Unit("nginx".into()), true),
            (What::Unit("nginx.service".into()), true),
            (What::Unit("apache2".into()), false),
            (What::Command("nginx".into(), Scope::Host), true),
            (What::Command("nginx".into(), Scope::Module), false),
        ] {
            definition.processes[0].what = what.clone();
            assert_eq!(is_watched(&definition, &holder), watched, "{what:?}");
        }
    }
}
