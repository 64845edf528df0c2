//! `farmctl service …`

use std::net::IpAddr;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use farm_proto::v1;

use super::{ask_status, done, status};
use crate::client::{Daemon, ORDINARY};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::values::{Criterion, Mode, Protocol, module_name, port, vip, vlan};
use crate::{render, view};

/// After this time, all servers know the virtual IP, and their reports about each other include it: some lease renewals
/// of the slowest profile.
const ASKED: Duration = Duration::from_secs(1);
/// Timeout of the servers' test of each other: by then, a server that does not answer is known in every profile.
const REACHED_MAX: Duration = Duration::from_secs(5);
/// Interval at which the result is read.
const EVERY: Duration = Duration::from_millis(100);

/// Manage virtual IPs and ports.
#[derive(Debug, Subcommand)]
pub enum Service {
    /// Add a service to a module, which is created if necessary
    Add {
        /// The service.
        #[command(flatten)]
        which: Which,
        /// What decides which node serves a client
        #[arg(long, default_value = "source-address", ignore_case = true)]
        criterion: Criterion,
        /// How packets reach the node that accepts them; the same for all services of a virtual IP
        #[arg(long, default_value = "directed", ignore_case = true)]
        mode: Mode,
    },
    /// List the services
    List,
    /// Remove a service; the virtual IP is removed with its last service
    Remove {
        /// The service.
        #[command(flatten)]
        which: Which,
    },
}

/// The identity of a service.
#[derive(Debug, Args)]
pub struct Which {
    /// Module
    #[arg(long, value_parser = module_name)]
    module: String,
    /// Virtual IP
    #[arg(long, value_parser = vip, value_name = "IP")]
    vip: IpAddr,
    /// VLAN of the virtual IP, OUTER.INNER for two tags [default: none]
    #[arg(long, value_parser = vlan, value_name = "ID")]
    vlan: Option<String>,
    /// Protocol
    #[arg(long, default_value = "tcp", ignore_case = true)]
    protocol: Protocol,
    /// Port
    #[arg(long, value_parser = port, value_name = "N")]
    port: u16,
}

impl Which {
    fn with(&self, criterion: Criterion) -> v1::Service {
        v1::Service {
            vip: self.vip.to_string(),
            protocol: v1::Protocol::from(self.protocol).into(),
            port: self.port.into(),
            criterion: v1::Criterion::from(criterion).into(),
            vlan: self.vlan.clone().unwrap_or_default(),
        }
    }
}

pub(crate) async fn run(command: Service, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    match command {
        Service::Add { which, criterion, mode } => add(&which, criterion, mode, global, out).await,
        Service::List => list(global, out).await,
        Service::Remove { which } => remove(&which, global, out).await,
    }
}

async fn add(
    which: &Which,
    criterion: Criterion,
    mode: Mode,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let service = which.with(criterion);
    let said = format!("{} serves {}", which.module, render::service(&service));
    let daemon = Daemon::connect(global).await?;
    let mode = v1::Mode::from(mode).into();
    let request = v1::ServiceAddRequest { module: which.module.clone(), service: Some(service), mode };
    let answer = daemon.call(ORDINARY, async |mut c| c.service_add(request).await).await?;
    let exit = done(out, &answer, &said)?;
    if !out.json {
        out.text(&render::reached(&await_reached(&daemon).await))?;
    }
    Ok(exit)
}

/// The status after the servers have tested the new virtual IP on each other, as clients would.
async fn await_reached(daemon: &Daemon) -> v1::StatusResponse {
    let since = Instant::now();
    tokio::time::sleep(ASKED).await;
    loop {
        // Without an answer nothing is shown: the service has already been added.
        let now = status(daemon).await.unwrap_or_default();
        let known = |n: &v1::NodeStatus| !n.heard || n.reachability() != v1::Reachability::Unspecified;
        let alone = render::servers(&now).count() < 2;
        if alone || render::servers(&now).all(known) || since.elapsed() > REACHED_MAX {
            return now;
        }
        tokio::time::sleep(EVERY).await;
    }
}

async fn list(global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let status = ask_status(global).await?;
    let services = view::Services::from(&status);
    out.show(&services, || render::services(&status, &services))?;
    Ok(if status.member { Exit::Done } else { Exit::NotMember })
}

async fn remove(which: &Which, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    // The criterion is not part of the identity, but the message needs a valid one.
    let service = which.with(Criterion::SourceAddress);
    let said = format!("{} no longer serves {}", which.module, render::service(&service));
    let daemon = Daemon::connect(global).await?;
    let request = v1::ServiceRemoveRequest { module: which.module.clone(), service: Some(service) };
    let answer = daemon.call(ORDINARY, async |mut c| c.service_remove(request).await).await?;
    done(out, &answer, &said)
}
