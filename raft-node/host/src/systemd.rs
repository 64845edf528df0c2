//! systemd units that last until the next boot. They provide a cgroup for applications, and delay the stop of other
//! units at shutdown.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use farm_core::fact;
use tokio::process::Command;
use tokio::time::timeout;

use crate::cgroup::Cgroup;

/// The service whose control group is Farm's. systemd may undo what is made elsewhere (systemd, `CGROUP_DELEGATION`).
const MODULES: &str = "farm-modules.service";
/// It is not stopped with the machine, by hand or by a change of targets: that would end the applications. The limits of a
/// service are not for all applications together. Its one process only keeps the group; without it they live on.
const MODULES_ARE: [&str; 14] = [
    "--property=Type=exec",
    "--property=Delegate=yes",
    "--property=DefaultDependencies=no",
    "--property=IgnoreOnIsolate=yes",
    "--property=RefuseManualStop=yes",
    "--property=KillMode=process",
    "--property=TasksMax=infinity",
    "--property=OOMScoreAdjust=-900",
    "--collect",
    "--quiet",
    "--description=Processes of Farm modules",
    "--",
    "sleep",
    "infinity",
];
/// Does nothing until it is stopped. Without farm-applications, nothing would tell the module to end its connections.
const WAITS: [&str; 10] = [
    "--property=Requires=farm-applications.service",
    "--property=Type=oneshot",
    "--property=TimeoutStopSec=16min",
    "--property=IgnoreOnIsolate=yes",
    "--remain-after-exit",
    "--collect",
    "--no-block",
    "--quiet",
    "--",
    "true",
];
/// How long systemd may take. Mostly it is some hundredths of a second, but a machine that boots has much to do.
const LIMIT: Duration = Duration::from_secs(60);

/// Whether systemd manages this machine (`sd_booted(3)`).
#[must_use]
pub fn manages() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// The name of the control group that systemd leaves to Farm, made where it is missing. It outlives the daemon.
///
/// # Errors
/// Where systemd does not make it.
pub async fn delegated() -> io::Result<String> {
    let name = format!("system.slice/{MODULES}");
    if Cgroup::existing(&name).is_err() {
        run(Command::new("systemd-run").arg(format!("--unit={MODULES}")).args(MODULES_ARE)).await?;
    }
    let group = Cgroup::existing(&name)?;
    // A group that has processes of its own cannot share out the processor to those below it.
    let main = Cgroup::open(&format!("{name}/main"))?;
    for pid in fs::read_to_string(group.path().join("cgroup.procs"))?.lines() {
        fs::write(main.path().join("cgroup.procs"), pid)?;
    }
    Ok(name)
}

/// Units that systemd does not stop with the machine as long as this lives, because a service that is stopped before them
/// waits for a lock. A unit that is asked to stop meanwhile would wait too.
#[derive(Debug)]
pub struct Held(#[expect(dead_code, reason = "the lock ends with it")] File);

impl Held {
    /// Holds `units` for `name`; `lock` is the file that is locked.
    ///
    /// # Errors
    /// Where the lock cannot be had, or systemd does not take the service.
    pub async fn new(name: &str, lock: &Path, units: &[String]) -> io::Result<Self> {
        let service = format!("farm-drain-{name}.service");
        let units: Vec<String> = units.iter().map(|unit| full_name(unit)).collect();
        let units = units.join(" ");
        let is = format!("Stops {units} only after the connections of {name}");
        let asked = ["show", "--property=Description", "--value", &service];
        let known =
            run(Command::new("systemctl").args(asked)).await.is_ok_and(|known| known.trim_end() == is);
        if !known {
            // A unit for other units. The lock is free, so that it ends at once; a missing unit is fine too.
            let _ = run(Command::new("systemctl").args(["stop", &service])).await;
        }
        let file = farm_files::open(lock, File::options().write(true))?;
        file.try_lock()?;
        if !known {
            let told = [
                format!("--unit={service}"),
                format!("--description={is}"),
                format!("--property=After=farmd.service {units}"),
                format!("--property=ExecStop=/bin/sh -c 'exec flock \"{}\" true'", lock.display()),
            ];
            run(Command::new("systemd-run").args(told).args(WAITS)).await?;
        }
        Ok(Self(file))
    }
}

/// Whether systemd starts `unit` at boot.
pub async fn is_enabled(unit: &str) -> bool {
    let state =
        run(Command::new("systemctl").args(["show", "--property=UnitFileState", "--value", "--", unit]))
            .await;
    state.is_ok_and(|state| state.trim_end() == "enabled")
}

/// Whether systemd says that it does not know `unit`.
pub async fn is_missing(unit: &str) -> bool {
    let state =
        run(Command::new("systemctl").args(["show", "--property=LoadState", "--value", "--", unit])).await;
    state.is_ok_and(|state| state.trim_end() == "not-found")
}

/// Keeps systemd from starting `unit` at boot and, with `stop`, stops it.
///
/// # Errors
/// The message of systemd.
pub async fn disable(unit: &str, stop: bool) -> io::Result<()> {
    let mut command = Command::new("systemctl");
    run(command.args(["disable", "--quiet"]).args(stop.then_some("--now")).args(["--", unit])).await.map(drop)
}

/// systemctl completes names, systemd itself does not (systemctl(1)).
#[must_use]
pub fn full_name(unit: &str) -> String {
    const TYPES: [&str; 6] = ["service", "socket", "target", "mount", "timer", "scope"];
    match unit.rsplit_once('.') {
        Some((_, kind)) if TYPES.contains(&kind) => unit.to_owned(),
        Some(_) | None => format!("{unit}.service"),
    }
}

/// What it prints.
async fn run(command: &mut Command) -> io::Result<String> {
    let output = timeout(LIMIT, command.stdin(Stdio::null()).kill_on_drop(true).output());
    let output =
        output.await.map_err(|_| io::Error::other(fact!("systemd_silent", "systemd does not respond")))??;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(said.lines().next().unwrap_or("systemd refuses").to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_called_as_systemctl_calls_them() {
        for (given, full) in
            [("shop", "shop.service"), ("shop.socket", "shop.socket"), ("a.b", "a.b.service")]
        {
            assert_eq!(full_name(given), full);
        }
    }
}
