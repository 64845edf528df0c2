//! `farmctl access console …`

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use farm_proto::v1;

use crate::client::{Daemon, ORDINARY};
use crate::error::{Error, Problem};
use crate::global::Global;
use crate::output::Output;
use crate::render;

/// The settings of one node's console.
#[derive(Debug, Subcommand)]
pub enum Console {
    /// Show the settings
    Show,
    /// Change settings at once. The node reverts them after 60 seconds, unless you confirm them
    Set(Change),
    /// Keep the changed settings, and write them to farmd.toml
    Confirm,
}

/// Arguments of `farmctl access console set`.
#[derive(Debug, Args)]
#[group(required = true)]
pub struct Change {
    /// All addresses on which the console and the health checks listen
    #[arg(long, num_args = 1.., value_delimiter = ',', value_name = "IP")]
    listen: Vec<IpAddr>,
    /// All further names and addresses by which browsers reach this node
    #[arg(long, num_args = 1.., value_delimiter = ',', value_name = "NAME")]
    names: Vec<String>,
    /// Remove those names
    #[arg(long, conflicts_with = "names")]
    no_names: bool,
    /// Your own certificate with its chain, as PEM. The node keeps a copy
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Its private key, as PEM [default: in the file of the certificate]
    #[arg(long, requires = "certificate", value_name = "FILE")]
    key: Option<PathBuf>,
    /// Return to the farm's certificate
    #[arg(long, conflicts_with = "certificate")]
    no_certificate: bool,
}

pub(super) async fn run(
    command: Console,
    daemon: &Daemon,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<(), Error> {
    let answer = match command {
        Console::Show => {
            daemon.call(ORDINARY, async |mut c| c.console_show(v1::ConsoleShowRequest {}).await).await?
        }
        Console::Set(change) => set(change, global).await?,
        Console::Confirm => {
            daemon.call(ORDINARY, async |mut c| c.console_confirm(v1::ConsoleConfirmRequest {}).await).await?
        }
    };
    out.show(&answer, || render::console(&answer))
}

async fn set(change: Change, global: &Global) -> Result<v1::ConsoleSettings, Error> {
    let request = v1::ConsoleSetRequest {
        listen: change.listen.iter().map(IpAddr::to_string).collect(),
        names: change.names,
        no_names: change.no_names,
        certificate: read_pem(change.certificate)?,
        key: read_pem(change.key)?,
        no_certificate: change.no_certificate,
    };
    let daemon = Daemon::connect_privately(global).await?;
    daemon.call(ORDINARY, async |mut c| c.console_set(request).await).await
}

/// The daemon explains what is wrong with a file that is not PEM. The line break keeps an empty file from meaning "unchanged".
fn read_pem(path: Option<PathBuf>) -> Result<String, Problem> {
    let Some(path) = path else { return Ok(String::new()) };
    let bytes = std::fs::read(&path).map_err(|error| Problem::unreadable(&path, &error))?;
    Ok(format!("{}\n", String::from_utf8_lossy(&bytes)))
}
