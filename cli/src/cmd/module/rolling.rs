//! `farmctl module restart`, with and without `--rolling`.

use std::collections::BTreeSet;

use clap::Args;
use farm_proto::v1;

use super::control::{self, Stopped, wait_for};
use crate::client::{Daemon, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;

/// Arguments of `farmctl module restart`.
#[derive(Debug, Args)]
pub struct Restart {
    #[command(flatten)]
    stopped: Stopped,
    /// One server after the other, while the others serve; stops at the first one that does not come up. The
    /// command waits, but the cluster continues without it
    #[arg(long, conflicts_with_all = ["node", "no_drain"])]
    rolling: bool,
    /// Restart no further server, or dismiss a rolling restart that has failed
    #[arg(long, requires = "rolling", conflicts_with_all = ["node", "no_drain"])]
    cancel: bool,
}

pub(super) async fn restart(args: Restart, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    if !args.rolling {
        return control::run(args.stopped, v1::ModuleAction::Restart, global, out).await;
    }
    let (daemon, module) = (Daemon::connect(global).await?, args.stopped.module());
    if !args.cancel {
        return roll(&daemon, module, global, out).await;
    }
    let request = v1::ModuleRollingRestartRequest { module: module.into(), cancel: true };
    let answer = daemon.call(ORDINARY, async |mut c| c.module_rolling_restart(request).await).await?;
    out.show(&answer, || format!("no further server of {module} is restarted\n"))?;
    Ok(Exit::Done)
}

/// Begins a rolling restart, and follows it to its end.
pub(super) async fn roll(
    daemon: &Daemon,
    module: &str,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let request = v1::ModuleRollingRestartRequest { module: module.into(), cancel: false };
    let begun = daemon.call(ORDINARY, async |mut c| c.module_rolling_restart(request).await).await?;
    let mut printed = BTreeSet::new();
    // A drain can take hours, so only `--timeout` limits the wait.
    let ended = wait_for(daemon, global.timeout, |status| {
        if status.commit_index < begun.index {
            return Ok(None);
        }
        let mut all = status.modules.iter().filter_map(|entry| entry.rolling_restart.as_ref());
        let rolling = all.find(|rolling| rolling.id == begun.index).ok_or_else(|| replaced(module))?;
        for server in rolling.servers.iter().filter(|server| server.state() != v1::RollingTurn::Waiting) {
            if !out.json && printed.insert((server.name.clone(), server.state)) {
                out.line(&format!("{}: {}", server.name, render::turn(server)))?;
            }
        }
        if !rolling.cause.is_empty() {
            return Err(stopped(rolling, status).into());
        }
        let has_ended = |server: &v1::RollingServer| {
            matches!(server.state(), v1::RollingTurn::Done | v1::RollingTurn::Skipped)
        };
        Ok(rolling.servers.iter().all(has_ended).then(|| rolling.clone()))
    });
    let rolling = ended.await.map_err(|error| continues(error, module))?;
    out.show(&rolling, || format!("the rolling restart of {module} has ended\n"))?;
    Ok(Exit::Done)
}

fn stopped(rolling: &v1::RollingRestart, status: &v1::StatusResponse) -> Problem {
    let v1::RollingRestart { module, cause, .. } = rolling;
    let condition =
        status.conditions.iter().find(|c| c.code == "rolling_restart_failed" && c.resource == *module);
    let cure =
        condition.map_or_else(|| format!("farmctl module show {module}"), |condition| condition.next.clone());
    Problem::new(
        Exit::Refused,
        "rolling_restart_failed",
        format!("the rolling restart of {module} has stopped: {cause}"),
        cure,
    )
}

fn replaced(module: &str) -> Problem {
    let fact = format!("the rolling restart of {module} has ended, but its result is no longer known");
    Problem::new(Exit::Unknown, "rolling_restart_failed", fact, format!("farmctl module log {module}"))
}

/// A timeout or a lost connection ends only the wait.
fn continues(error: Error, module: &str) -> Error {
    match error {
        Error::Problem(problem) if problem.code != "rolling_restart_failed" => {
            let fact = format!(
                "{}; the rolling restart continues, and every server shows its progress",
                problem.fact
            );
            Problem { fact, cure: format!("farmctl module show {module}"), ..problem }.into()
        }
        error => error,
    }
}
