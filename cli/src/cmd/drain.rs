//! `farmctl node drain`: drains a node and waits for the last connection.

use clap::Args;
use farm_proto::v1;
use tokio::time::{Instant, timeout_at};
use tonic::Streaming;

use super::{done, status};
use crate::client::{Daemon, ORDINARY, follow};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::values::Until;
use crate::view::mirror::{DataState, MirrorView};

/// End and reason of a maintenance.
#[derive(Debug, Args)]
pub struct Terms {
    /// End the maintenance automatically: 30m, 2h, or a time in UTC, 2026-01-31T06:00:00Z
    #[arg(long, value_name = "TIME")]
    pub until: Option<Until>,
    /// Reason, shown in the status
    #[arg(long, default_value = "", value_name = "TEXT")]
    pub reason: String,
    /// Do not wait for open connections: they are cut
    #[arg(long)]
    pub no_drain: bool,
}

/// Starts a maintenance, for `node drain` and `node maintenance on`.
pub(super) async fn begin_maintenance(
    daemon: &Daemon,
    name: Option<String>,
    Terms { until, reason, no_drain }: Terms,
) -> Result<v1::Done, Error> {
    // An empty name means the node that answers.
    let node = name.unwrap_or_default();
    let request = v1::MaintenanceOnRequest { node, until_ms: until.map(Until::unix_ms), reason, no_drain };
    daemon.call(ORDINARY, async |mut c| c.maintenance_on(request).await).await
}

pub(super) async fn run(
    name: Option<String>,
    terms: Terms,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let begun = begin_maintenance(&daemon, name.clone(), terms).await?;
    let id = id_of(&status(&daemon).await?, name.as_deref())?;
    let mut stream = daemon.call(ORDINARY, async |mut c| c.watch(v1::StatusRequest {}).await).await?;
    // Connections may last for hours, so only `--timeout` limits the wait.
    let empty = empty(&mut stream, id, begun.index, out);
    let name = match global.timeout {
        None => empty.await?,
        Some(limit) => match timeout_at(Instant::now() + limit, empty).await {
            Ok(emptied) => emptied?,
            Err(_) => return Err(drain_timeout(limit).into()),
        },
    };
    done(
        out,
        &begun,
        &format!("{name} is drained; it gets no clients until `farmctl node maintenance off {name}`"),
    )
}

/// The id of the given node, or of the one that answers.
fn id_of(status: &v1::StatusResponse, name: Option<&str>) -> Result<u64, Problem> {
    let Some(name) = name else { return Ok(status.answered_by) };
    let found = status.nodes.iter().filter_map(|n| n.node.as_ref()).find(|n| n.name == name);
    found.map(|n| n.id).ok_or_else(|| not_a_member(name))
}

/// Reports what is left until the node is drained, and returns its name. States before entry `begun` of the log are ignored.
async fn empty(
    stream: &mut Streaming<v1::StatusResponse>,
    id: u64,
    begun: u64,
    out: &mut Output<'_>,
) -> Result<String, Error> {
    let mut told = String::new();
    loop {
        let status = follow(stream).await?;
        // The answering node may not know of the maintenance yet.
        if status.commit_index < begun {
            continue;
        }
        let Some((entry, name)) = find(&status, id) else { return Err(not_a_member("the node").into()) };
        if entry.maintenance.is_none() {
            return Err(maintenance_ended(name).into());
        }
        let remaining = match mirror_to_move(&status, name)? {
            Some(mirror) => format!("{name}: {mirror} has not moved to its secondary yet"),
            None if entry.buckets == 0 && entry.buckets_draining == 0 => return Ok(name.to_owned()),
            None => remaining(entry, name),
        };
        if remaining != told && !out.json {
            out.line(&remaining)?;
            told = remaining;
        }
    }
}

/// A mirror whose application still runs on `node`. It is an error if no server is going to take over.
fn mirror_to_move<'a>(status: &'a v1::StatusResponse, node: &str) -> Result<Option<&'a str>, Problem> {
    let is_leaving = |mirror: &MirrorView<'_>| mirror.agreed.handover && mirror.agreed.primary == node;
    if let Some(mirror) = MirrorView::all(status).find(is_leaving) {
        return Ok(Some(mirror.name));
    }
    let runs_here =
        |mirror: MirrorView<'a>| Some((mirror, mirror.active().filter(|server| server.name == node)?));
    let Some((mirror, primary)) = MirrorView::all(status).find_map(runs_here) else { return Ok(None) };
    let (module, peer) = (mirror.name, mirror.peer_of(primary));
    let is_coming = match mirror.data(peer) {
        DataState::UpToDate | DataState::Resynchronizing(_) => true,
        DataState::Outdated | DataState::Incomplete => {
            peer.replica().is_some_and(|replica| replica.connected)
        }
        DataState::DiskFailed | DataState::New | DataState::InDoubt => false,
    };
    let is_blocked = peer.life.is_some_and(|life| life.status() == v1::LifeStatus::NotReady);
    if is_coming && !is_blocked && !peer.in_maintenance {
        return Ok(Some(module));
    }
    let fact = format!(
        "{node} is in maintenance, but {module} keeps running there until {} can take over",
        peer.name
    );
    Err(Problem::new(Exit::Unknown, "still_draining", fact, format!("farmctl module show {module}")))
}

fn find(status: &v1::StatusResponse, id: u64) -> Option<(&v1::NodeStatus, &str)> {
    let mut nodes = status.nodes.iter().filter_map(|entry| Some((entry, entry.node.as_ref()?)));
    nodes.find(|(_, node)| node.id == id).map(|(entry, node)| (entry, node.name.as_str()))
}

fn remaining(entry: &v1::NodeStatus, name: &str) -> String {
    let buckets = entry.buckets + entry.buckets_draining;
    match entry.sockets_draining {
        Some(sockets) if entry.buckets == 0 => format!("{name}: {sockets} connections left"),
        Some(_) | None => format!("{name}: {buckets} buckets left to move"),
    }
}

fn not_a_member(name: &str) -> Problem {
    Problem::new(
        Exit::Refused,
        "unknown_node",
        format!("{name} is no longer a member of the cluster"),
        "farmctl node list",
    )
}

fn maintenance_ended(name: &str) -> Problem {
    let fact = format!("the maintenance of {name} was ended before the node was drained");
    Problem::new(Exit::Refused, "maintenance_ended", fact, "farmctl events")
}

fn drain_timeout(limit: std::time::Duration) -> Problem {
    let limit = humantime::format_duration(limit);
    let fact =
        format!("the node is not drained after {limit}; it stays in maintenance and continues to drain");
    Problem::new(Exit::Unknown, "still_draining", fact, "farmctl watch")
}
