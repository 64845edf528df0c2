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
use crate::values::{Attract, Criterion, Mode, Protocol, module_name, ports, vip, vlan};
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
        /// What attracts the packets of a routed address; it applies to all its services [default: route, or as it is]
        #[arg(long, ignore_case = true)]
        attract: Option<Attract>,
        /// Link of a virtual IP that is in no subnet of the servers [default: their only one]
        #[arg(long, value_name = "NAME")]
        interface: Option<String>,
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
    /// Port, range (30000-30999), a list of those (21,30000-30999), or all
    #[arg(long, value_parser = ports, value_name = "PORTS")]
    port: String,
}

impl Which {
    fn with(&self, criterion: Criterion) -> v1::Service {
        let (port, ports) =
            self.port.parse().map_or_else(|_| (0, self.port.clone()), |port| (port, String::new()));
        v1::Service {
            vip: self.vip.to_string(),
            protocol: v1::Protocol::from(self.protocol).into(),
            port,
            ports,
            criterion: v1::Criterion::from(criterion).into(),
            vlan: self.vlan.clone().unwrap_or_default(),
            link_address: None,
            routing: None,
        }
    }
}

pub(crate) async fn run(command: Service, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    match command {
        Service::Add { which, criterion, mode, attract, interface } => {
            let service = v1::Service { routing: attract.map(v1::Routing::from), ..which.with(criterion) };
            add(&which, service, mode, interface.unwrap_or_default(), global, out).await
        }
        Service::List => list(global, out).await,
        Service::Remove { which } => remove(&which, global, out).await,
    }
}

async fn add(
    which: &Which,
    service: v1::Service,
    mode: Mode,
    interface: String,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let said = format!("{} serves {}", which.module, render::service(&service));
    let daemon = Daemon::connect(global).await?;
    let is_new = !out.json && !is_served(&daemon, &service).await;
    let mode = v1::Mode::from(mode).into();
    let request =
        v1::ServiceAddRequest { module: which.module.clone(), service: Some(service), mode, interface };
    let answer = daemon.call(ORDINARY, async |mut c| c.service_add(request).await).await?;
    let exit = done(out, &answer, &said)?;
    if !out.json {
        out.text(&exposed(&daemon, which).await)?;
        out.text(&render::reached(&await_reached(&daemon, is_new).await))?;
    }
    Ok(exit)
}

/// The listeners in the ranges that were added. The servers report them for a draft with the same ranges.
async fn exposed(daemon: &Daemon, which: &Which) -> String {
    let Which { module, vip, port, .. } = which;
    let ranges: Vec<&str> = port.split(',').filter(|ports| ports.parse::<u16>().is_err()).collect();
    if ranges.is_empty() {
        return String::new();
    }
    let protocol = view::protocol(v1::Protocol::from(which.protocol).into());
    let content = format!(
        "kind = 'farm'\n[[vip]]\naddress = '{vip}'\n[[service]]\nprotocol = '{protocol}'\nport = {ranges:?}\n"
    );
    let file = v1::ModuleFile {
        path: "module.toml".into(),
        content: content.into_bytes().into(),
        executable: false,
    };
    let request = v1::ModuleProbeRequest { module: module.clone(), files: vec![file] };
    // Without an answer nothing is shown: the service has already been added.
    let answer = daemon.call(ORDINARY, async |mut c| c.module_probe(request).await).await.unwrap_or_default();
    let mut lines = String::new();
    for server in &answer.servers {
        for v1::ProbedPort { port, holder, .. } in
            server.ports.iter().filter(|port| port.state() == v1::PortUse::Exposed)
        {
            let program =
                if holder.is_empty() { String::new() } else { format!(" ({})", holder.escape_debug()) };
            lines +=
                &format!("  port {port}/{protocol}{program} on {} is now reachable at {vip}\n", server.node);
        }
    }
    lines
}

/// Whether the farm has the virtual IP of `service` already.
async fn is_served(daemon: &Daemon, service: &v1::Service) -> bool {
    let modules = status(daemon).await.unwrap_or_default().modules;
    let mut vips = modules.iter().filter_map(|status| status.module.as_ref()).flat_map(|module| &module.vips);
    vips.any(|vip| vip.ip == service.vip && vip.vlan == service.vlan)
}

/// The status after the servers have tested the virtual IP on each other, as clients would. Only a new one needs time for that.
async fn await_reached(daemon: &Daemon, is_new: bool) -> v1::StatusResponse {
    let since = Instant::now();
    if is_new {
        tokio::time::sleep(ASKED).await;
    }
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
