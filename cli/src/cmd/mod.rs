//! One file per command group, with its arguments, its calls and its output. This file has what they share.

pub mod access;
pub mod backup;
pub mod checker;
pub mod cluster;
pub mod completions;
mod console;
pub mod doctor;
mod drain;
pub mod drill;
pub mod events;
pub mod explain;
pub mod firewall;
pub mod help;
pub mod lab;
pub mod man;
mod membership;
pub mod module;
pub mod node;
pub mod notify;
pub mod preview;
pub mod recover;
mod restart;
pub mod script;
pub mod service;
pub mod setup;
mod shutdown;
pub mod snapshot;
pub mod tiebreak;
pub mod token;
pub mod user;
pub mod version;
pub mod watch;
pub mod why;

use std::net::SocketAddr;

use farm_proto::v1;

use crate::client::{Daemon, LONG, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render::Names;
use crate::values::HostPort;

/// The state of the cluster, as one daemon knows it.
async fn status(daemon: &Daemon) -> Result<v1::StatusResponse, Error> {
    daemon.call(ORDINARY, async |mut c| c.status(v1::StatusRequest {}).await).await
}

/// The state of the cluster, from the daemon given by `global`.
async fn ask_status(global: &Global) -> Result<v1::StatusResponse, Error> {
    status(&Daemon::connect(global).await?).await
}

/// The names of the nodes. If they cannot be read, the output has ids instead.
async fn names(daemon: &Daemon) -> Names {
    status(daemon).await.map(|s| Names::of(&s)).unwrap_or_default()
}

/// Reports a change that was made.
fn done(out: &mut Output<'_>, done: &v1::Done, what: &str) -> Result<Exit, Error> {
    out.show(done, || format!("{what} (epoch {})\n", done.epoch))?;
    Ok(Exit::Done)
}

/// Lets `daemon` join the cluster of `peer`.
async fn ask_to_join(
    daemon: &Daemon,
    peer: &HostPort,
    token: Option<&str>,
) -> Result<v1::JoinClusterResponse, Error> {
    let peer = resolve(peer).await?.to_string();
    let request = v1::JoinClusterRequest { peer, token: token.unwrap_or_default().into() };
    daemon.call(LONG, async |mut c| c.join(request).await).await
}

/// Resolves the name of `peer`. A daemon uses only addresses, so that it can start without a name server.
async fn resolve(peer: &HostPort) -> Result<SocketAddr, Problem> {
    let unknown = |why: String| {
        let fact = format!("cannot resolve {}: {why}", peer.host);
        Problem::new(Exit::Local, "unknown_host", fact, format!("getent hosts {}", peer.host))
    };
    let mut found =
        tokio::net::lookup_host((peer.host.as_str(), peer.port)).await.map_err(|e| unknown(e.to_string()))?;
    found.next().ok_or_else(|| unknown("the name server returned no address".into()))
}
