//! `farmctl node restart`: replaces daemons one after the other, and reports when each one responds again.

use std::time::Duration;

use farm_proto::v1;
use tokio::time::{Instant, sleep};

use super::ask_status;
use crate::client::{Daemon, LONG, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::view::goal::{Goal, Progress, Reason, member};

/// Interval at which the state of the node is read until it is back.
const EVERY: Duration = Duration::from_millis(100);
/// Number of retries, [`EVERY`] apart, while another restart is still ending.
const TRIES: u32 = 50;

pub(super) async fn run(
    name: Option<String>,
    all: bool,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let status = ask_status(global).await?;
    let mut last = v1::Done::default();
    for node in chosen(&status, name.as_deref(), all)? {
        last = restart(&node, global).await?;
        if !out.json {
            out.line(&format!("{node}: farmd has been restarted"))?;
        }
    }
    if out.json {
        out.json(&last)?;
    }
    Ok(Exit::Done)
}

/// The nodes to restart; the one that answers comes last.
fn chosen(status: &v1::StatusResponse, name: Option<&str>, all: bool) -> Result<Vec<String>, Problem> {
    let known = status.nodes.iter().filter_map(|entry| Some((entry.node.as_ref()?, entry)));
    let is_meant = |node: &v1::Node| match name {
        Some(name) => node.name == name,
        None => all || node.id == status.answered_by,
    };
    let mut meant: Vec<_> = known.filter(|(node, _)| is_meant(node)).collect();
    meant.sort_by_key(|(node, _)| node.id == status.answered_by);
    if let Some((deaf, _)) = meant.iter().find(|(_, entry)| entry.run.is_empty()) {
        return Err(silent(&deaf.name));
    }
    if meant.is_empty() {
        let fact = format!("no node is called {}", name.unwrap_or_default());
        return Err(Problem::new(Exit::Refused, "unknown_node", fact, "farmctl node list"));
    }
    Ok(meant.into_iter().map(|(node, _)| node.name.clone()).collect())
}

async fn restart(node: &str, global: &Global) -> Result<v1::Done, Error> {
    // Its daemon may have been replaced while the others were restarted.
    let before = ask_status(global).await?;
    if member(&before, node).is_none_or(|entry| entry.run.is_empty()) {
        return Err(silent(node).into());
    }
    let begun = begin(node, global).await?;
    let goal = Goal::restart_daemon(&before, node, begun.index);
    let end = Instant::now() + global.timeout.unwrap_or(LONG);
    loop {
        sleep(EVERY).await;
        // The daemon that answers may be the one that is being restarted.
        let now = match ask_status(global).await {
            Ok(now) => now,
            Err(Error::Problem(_)) if Instant::now() < end => continue,
            Err(error) => return Err(error),
        };
        let step = goal.check(&now);
        match (step.progress, step.reason) {
            (Progress::Done, _) => return Ok(begun),
            (_, Reason::NotRestarted) => return Err(failed(node).into()),
            _ if Instant::now() >= end => return Err(lost(node).into()),
            _ => {}
        }
    }
}

/// Starts the restart. The previous one ends a moment after its node is back, so this one may have to be retried.
async fn begin(node: &str, global: &Global) -> Result<v1::Done, Error> {
    let mut tries = 0;
    loop {
        let daemon = Daemon::connect(global).await?;
        let request = v1::NodeRestartRequest { node: node.into() };
        match daemon.call(ORDINARY, async |mut c| c.node_restart(request).await).await {
            Err(Error::Problem(problem)) if problem.code == "restart_open" && tries < TRIES => {
                tries += 1;
                sleep(EVERY).await;
            }
            answer => return answer,
        }
    }
}

fn silent(name: &str) -> Problem {
    let fact = format!("farmd on {name} does not respond, so it cannot be restarted from here");
    Problem::new(Exit::Refused, "node_silent", fact, "farmctl node list")
}

fn failed(name: &str) -> Problem {
    let fact = format!("farmd on {name} could not be replaced; the old one keeps running");
    Problem::new(Exit::Refused, "restart_failed", fact, "farmctl events")
}

fn lost(name: &str) -> Problem {
    let fact = format!("farmd on {name} has not responded since its restart");
    Problem::new(Exit::Unknown, "not_back", fact, "systemctl status farmd")
}
