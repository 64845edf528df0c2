//! The stream of states, and its return after the daemon has gone.

use std::time::Duration;

use farm_proto::v1;
use tokio::time::{Instant, sleep};
use tonic::Streaming;

use crate::client::{Daemon, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;

/// First pause before reconnecting: shorter than a restart.
const PAUSE: Duration = Duration::from_millis(250);
/// Longest pause, after doubling: short enough to see soon that the daemon is back.
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// A stream and its first state.
pub(super) type Opened = (Streaming<v1::StatusResponse>, v1::StatusResponse);

/// Connects, and waits for the first state.
pub(super) async fn open(global: &Global) -> Result<Opened, Error> {
    let daemon = Daemon::connect(global).await?;
    let mut stream = daemon.call(ORDINARY, async |mut c| c.watch(v1::StatusRequest {}).await).await?;
    let first = daemon.first(&mut stream).await?;
    Ok((stream, first))
}

/// Reconnects until a daemon responds or `--timeout` has passed.
pub(super) async fn reconnect(global: &Global) -> Result<Opened, Error> {
    let since = Instant::now();
    let mut pause = PAUSE;
    loop {
        sleep(pause).await;
        let problem = match open(global).await {
            Ok(opened) => return Ok(opened),
            Err(error) => connection_lost(error)?,
        };
        if global.timeout.is_some_and(|limit| since.elapsed() >= limit) {
            return Err(problem.into());
        }
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// The problem, if it ends when the daemon is back.
pub(super) fn connection_lost(error: Error) -> Result<Problem, Error> {
    match error {
        Error::Problem(problem) if matches!(problem.exit, Exit::Unreachable | Exit::Unknown) => Ok(problem),
        Error::Problem(_) | Error::PipeClosed => Err(error),
    }
}
