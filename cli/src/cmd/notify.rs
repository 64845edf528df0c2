//! `farmctl notify test`.

use clap::Subcommand;
use farm_proto::v1;

use crate::client::{Daemon, LONG};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;

/// Manage notifications.
#[derive(Debug, Subcommand)]
pub enum Notify {
    /// Send a test notification from this node, through every channel in its farmd.toml
    Test,
}

pub(crate) async fn run(notify: &Notify, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let Notify::Test = notify;
    let daemon = Daemon::connect(global).await?;
    let request = v1::NotifyTestRequest {};
    let answer = daemon.call(LONG, async |mut c| c.notify_test(request).await).await?;
    let line = |way: &v1::NotifyWay| match way.failed.as_str() {
        "" => format!("{}: sent\n", way.way),
        failed => format!("{}: {failed}\n", way.way),
    };
    out.show(&answer, || match answer.ways.as_slice() {
        [] => "no notifications are configured: add [notify] to farmd.toml on this node\n".into(),
        ways => ways.iter().map(line).collect(),
    })?;
    let works = !answer.ways.is_empty() && answer.ways.iter().all(|way| way.failed.is_empty());
    Ok(if works { Exit::Done } else { Exit::Failed })
}
