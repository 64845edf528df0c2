//! `farmctl access …`

use clap::Subcommand;
use farm_proto::v1;

use super::console;
use crate::client::{Daemon, ORDINARY};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;

/// Who may read the farm, and how people get in.
#[derive(Debug, Subcommand)]
pub enum Access {
    /// Show whether the farm can be read without a login
    Show,
    /// Let everyone who reaches ports 9010 and 7600 read the status, events and metrics. Changes still need a login
    Open,
    /// Require a login or a token for everything except health checks. Give Prometheus and your scripts tokens first
    Close,
    /// Print the certificate of the farm's authority (PEM), for browsers, curl and --ca-file
    Certificate,
    /// Print the link that creates the first administrator. It works until the farm has one
    SetupLink,
    /// Show or change the addresses, names and certificate of this node's console
    #[command(subcommand)]
    Console(console::Console),
}

pub(crate) async fn run(command: Access, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    match command {
        Access::Show => {
            let answer = show(&daemon).await?;
            out.show(&answer, || render::access(&answer))?;
        }
        Access::Open => set(true, &daemon, out).await?,
        Access::Close => set(false, &daemon, out).await?,
        Access::Certificate => {
            let answer =
                daemon.call(ORDINARY, async |mut c| c.authority(v1::AuthorityRequest {}).await).await?;
            out.show(&answer, || format!("{}\n", answer.certificate.trim_end()))?;
        }
        Access::Console(command) => console::run(command, &daemon, global, out).await?,
        Access::SetupLink => {
            let answer = setup_code(&daemon).await?;
            out.show(&answer, || render::setup_link(&answer))?;
        }
    }
    Ok(Exit::Done)
}

async fn show(daemon: &Daemon) -> Result<v1::AccessShowResponse, Error> {
    daemon.call(ORDINARY, async |mut c| c.access_show(v1::AccessShowRequest {}).await).await
}

async fn set(open: bool, daemon: &Daemon, out: &mut Output<'_>) -> Result<(), Error> {
    let configured = show(daemon).await?.configured;
    let answer =
        daemon.call(ORDINARY, async |mut c| c.access_set(v1::AccessSetRequest { open }).await).await?;
    out.show(&answer, || render::access(&v1::AccessShowResponse { open, configured }))
}

pub(super) async fn setup_code(daemon: &Daemon) -> Result<v1::SetupCodeResponse, Error> {
    daemon.call(ORDINARY, async |mut c| c.setup_code(v1::SetupCodeRequest {}).await).await
}
