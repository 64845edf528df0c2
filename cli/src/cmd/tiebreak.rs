//! `farmctl cluster tie-break …`

use std::net::IpAddr;
use std::time::Duration;

use clap::{Args, Subcommand};
use farm_proto::v1;

use super::ask_status;
use crate::client::{Daemon, LONG};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;
use crate::values::limit;

/// Arguments of `farmctl cluster tie-break`.
#[derive(Debug, Args)]
pub struct TieBreak {
    #[command(subcommand)]
    to: Option<To>,
}

#[derive(Debug, Subcommand)]
enum To {
    /// The server continues that was the last to claim an address at the router; never both
    Exclusive {
        /// A free address in the routers' network. Never assign it to a machine
        #[arg(long, value_name = "IP")]
        address: IpAddr,
        /// A server that starts alone serves after a router has answered only this server for this time. It uses the
        /// settings that it has, and they cannot be changed until the other server is back or removed
        #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "1m", require_equals = true, value_parser = limit)]
        start_alone: Option<Duration>,
        /// The routers' own addresses, not those of VRRP or HSRP. Of several routers, a majority decides
        #[arg(required = true, value_name = "ROUTER")]
        routers: Vec<IpAddr>,
    },
    /// Each server continues that a router answers. Split brain is possible: if both reach a router but not each
    /// other, both continue
    Plain {
        /// Addresses of routers; one that answers is enough
        #[arg(required = true, value_name = "ROUTER")]
        routers: Vec<IpAddr>,
    },
    /// Remove the tie-break: two servers that lose contact both stop serving
    None,
    /// Run the self-test now: every server claims the address in turn. Clients do not notice
    Rehearse,
    /// Suggest a router and an unused address, and print the command that sets them
    Suggest,
}

pub(super) async fn run(command: TieBreak, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let Some(to) = command.to else { return show(global, out).await };
    let named = |routers: Vec<IpAddr>| routers.iter().map(ToString::to_string).collect();
    let none = v1::TieBreakRequest::default();
    let request = match to {
        To::Exclusive { address, start_alone, routers } => v1::TieBreakRequest {
            kind: v1::TieBreakKind::Exclusive.into(),
            routers: named(routers),
            address: address.to_string(),
            start_alone_ms: start_alone.map_or(0, |hold| u64::try_from(hold.as_millis()).unwrap_or(u64::MAX)),
        },
        To::Plain { routers } => {
            v1::TieBreakRequest { kind: v1::TieBreakKind::Plain.into(), routers: named(routers), ..none }
        }
        To::None => none,
        To::Suggest => return suggest(global, out).await,
        To::Rehearse => return rehearse(global, out).await,
    };
    let daemon = Daemon::connect(global).await?;
    let answer = daemon.call(LONG, async |mut c| c.tie_break_set(request).await).await?;
    show_result(&answer, out)
}

async fn rehearse(global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let request = v1::TieBreakRehearseRequest {};
    let answer = daemon.call(LONG, async |mut c| c.tie_break_rehearse(request).await).await?;
    show_result(&answer, out)
}

async fn suggest(global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let answer =
        daemon.call(LONG, async |mut c| c.tie_break_suggest(v1::TieBreakSuggestRequest {}).await).await?;
    out.show(&answer, || render::suggestion(&answer))?;
    Ok(if answer.address.is_empty() { Exit::Failed } else { Exit::Done })
}

fn show_result(answer: &v1::TieBreakResponse, out: &mut Output<'_>) -> Result<Exit, Error> {
    out.show(answer, || render::tie_break(answer.tie_break.as_ref(), ""))?;
    let rehearsed = answer.tie_break.as_ref().and_then(|t| t.rehearsed.as_ref());
    let failed = rehearsed.is_some_and(|rehearsed| !rehearsed.failure.is_empty());
    Ok(if failed { Exit::Failed } else { Exit::Done })
}

async fn show(global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let status = ask_status(global).await?;
    let answer = v1::TieBreakResponse { tie_break: status.tie_break.clone() };
    out.show(&answer, || render::tie_break(answer.tie_break.as_ref(), &status.contest))?;
    Ok(if status.member { Exit::Done } else { Exit::NotMember })
}
