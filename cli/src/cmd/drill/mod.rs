//! `farmctl drill`: causes a failure on purpose, and reports what clients noticed.

mod report;

use std::fs::File;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use farm_proto::v1;
use tokio::time::{Instant, sleep};

use super::{ask_status, status};
use crate::client::{Daemon, LONG, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::probe::{self, Probe};
use crate::values::{limit, module_name, name};
use crate::view::goal::{Goal, Progress, Reason};
use crate::view::mirror::MirrorView;
use report::{Clients, Report};

/// Time to measure after the failure and after the recovery, so that connections in progress can finish.
const MEASURE_AROUND: Duration = Duration::from_secs(1);
/// Interval at which the status is read until the farm has recovered.
const EVERY: Duration = Duration::from_millis(100);
/// New connections to a service that a killed application may refuse before Farm detects the failure: those of 0.2 s.
const UNDETECTED_MAX: usize = 10;
/// Limit on measured services, so that the measurement is no load of its own.
const SERVICES_MAX: usize = 8;

/// Arguments of `farmctl drill`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Drill {
    /// The node whose daemon is frozen, as on a machine that hangs
    #[arg(required = true, value_parser = name)]
    node: Option<String>,
    #[command(flatten)]
    how: How,
    #[command(subcommand)]
    what: Option<What>,
}

/// Other drills.
#[derive(Debug, Subcommand)]
enum What {
    /// Freeze the daemon of the leader
    Leader(How),
    /// Kill the processes of an application
    App {
        /// The module
        #[arg(value_parser = module_name)]
        module: String,
        /// The node [default: one on which the application is up]
        #[arg(long, value_parser = name)]
        node: Option<String>,
        #[command(flatten)]
        how: How,
    },
}

#[derive(Clone, Debug, Default, Args)]
struct How {
    /// How long the daemon is frozen [default: 10s; at most 2m]
    #[arg(long = "for", value_parser = limit, value_name = "TIME")]
    length: Option<Duration>,
    /// A port to measure in the services that have a range of ports or all ports
    #[arg(long, value_parser = crate::values::port, value_name = "N")]
    port: Option<u16>,
    /// Run the drill
    #[arg(long)]
    yes: bool,
    /// The file for the report [default: farm-drill-TIME.txt in this directory]
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

/// Carries out `farmctl drill …`.
///
/// # Errors
/// Why the drill was refused or could not be completed.
pub async fn run(drill: Drill, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let (request, how) = asked(drill);
    let daemon = Daemon::connect(global).await?;
    let before = status(&daemon).await?;
    let plan = order(&daemon, &request, true).await?;
    if !how.yes {
        out.show(&report::Summary::plan(&request, &plan), || report::plan(&request, &plan))?;
        return Ok(Exit::Done);
    }
    // The file is created before the failure, because an error must not appear only afterwards.
    let path = how.report.unwrap_or_else(|| format!("farm-drill-{}.txt", stamp()).into());
    let mut file = create_report(&path).map_err(|error| Problem::unwritable(&path, &error))?;
    let restarted = only_on(&before, &plan.name).flat_map(|name| services(&before, name, how.port)).collect();
    let services = services(&before, &request.module, how.port);
    let (here, away): (Vec<SocketAddr>, Vec<SocketAddr>) =
        services.into_iter().partition(|at| probe::is_here(*at));
    let mut probes = Vec::new();
    for at in away {
        probes.push(Probe::start(at).await);
    }
    let begun = SystemTime::now();
    let ordered = order(&daemon, &request, false).await?;
    if !out.json {
        out.line(&report::what(&request, &ordered, false))?;
    }
    let outage = Duration::from_millis(ordered.begins_in_ms + ordered.for_ms);
    let out_at = Instant::now() + outage;
    sleep(outage + MEASURE_AROUND).await;
    probes.iter_mut().for_each(Probe::let_go);
    let back = await_recovery(&Goal::drill(&before, &request.module, &ordered.name), out_at, global).await;
    sleep(MEASURE_AROUND).await;
    let clients = probes.into_iter().map(|probe| Clients::of(probe.at(), &probe.finish())).collect();
    let about = if request.module.is_empty() { &ordered.name } else { &request.module };
    let report = Report {
        cluster: before.name.clone(),
        what: report::what(&request, &ordered, true),
        spared: if request.module.is_empty() { 0 } else { UNDETECTED_MAX },
        begun: humantime::format_rfc3339_seconds(begun).to_string(),
        back,
        clients,
        here,
        restarted,
        why: incident(about, global).await,
    };
    let text = report.text();
    file.write_all(text.as_bytes()).map_err(|error| Problem::unwritable(&path, &error))?;
    out.show(&report::Summary::done(&ordered, &report), || {
        format!("{text}\nThe report is in {}.\n", path.display())
    })?;
    Ok(if report.passed() { Exit::Done } else { Exit::Failed })
}

fn asked(drill: Drill) -> (v1::DrillRequest, How) {
    let Drill { node, how, what } = drill;
    let (request, how) = match what {
        None => (v1::DrillRequest { node: node.unwrap_or_default(), ..Default::default() }, how),
        Some(What::Leader(how)) => (v1::DrillRequest { leader: true, ..Default::default() }, how),
        Some(What::App { module, node, how }) => {
            (v1::DrillRequest { module, node: node.unwrap_or_default(), ..Default::default() }, how)
        }
    };
    let ms = how.length.map_or(0, |length| u64::try_from(length.as_millis()).unwrap_or(u64::MAX));
    (v1::DrillRequest { for_ms: ms, ..request }, how)
}

async fn order(
    daemon: &Daemon,
    request: &v1::DrillRequest,
    dry_run: bool,
) -> Result<v1::DrillResponse, Error> {
    let request = v1::DrillRequest { dry_run, ..request.clone() };
    daemon.call(ORDINARY, async |mut c| c.drill(request).await).await
}

/// The modules whose application runs only on `node`: mirrors, and standby modules with `start_prim`.
fn only_on<'a>(status: &'a v1::StatusResponse, node: &'a str) -> impl Iterator<Item = &'a str> {
    let mirrors = MirrorView::all(status).filter(move |mirror| mirror.agreed.primary == node);
    let standbys = status.modules.iter().filter_map(move |entry| {
        let (module, standby) = (entry.module.as_ref()?, entry.standby.as_ref()?);
        (standby.active == node && standby.stop_after_ms.is_some()).then_some(module.name.as_str())
    });
    mirrors.map(|mirror| mirror.name).chain(standbys)
}

/// The TCP services to measure. A range is measured only at `port`, because most of its ports have no listener.
fn services(status: &v1::StatusResponse, module: &str, port: Option<u16>) -> Vec<SocketAddr> {
    let modules = status.modules.iter().filter_map(|m| m.module.as_ref());
    let meant = modules.filter(|m| module.is_empty() || m.name == module);
    let services = meant.flat_map(|m| &m.services).filter(|s| s.protocol() == v1::Protocol::Tcp);
    let port_of = |service: &v1::Service| match u16::try_from(service.port).ok()? {
        0 => port.filter(|port| farm_view::port_range(service).contains(&u32::from(*port))),
        single => Some(single),
    };
    let at = services.filter_map(|s| Some(SocketAddr::new(s.vip.parse::<IpAddr>().ok()?, port_of(s)?)));
    at.take(SERVICES_MAX).collect()
}

/// Time from the end of the outage until the farm has recovered, or what has not recovered within the limit.
async fn await_recovery(goal: &Goal, out_at: Instant, global: &Global) -> Result<Duration, String> {
    let (limit, node) = (global.timeout.unwrap_or(LONG), &goal.nodes[0]);
    let mut left = "no daemon responds".to_owned();
    while out_at.elapsed() < limit {
        // The daemon that answers may be the one that was frozen.
        if let Ok(now) = ask_status(global).await {
            let step = goal.check(&now);
            left = match step.reason {
                _ if step.progress == Progress::Done => return Ok(out_at.elapsed()),
                Reason::Application(_) | Reason::Undetected => {
                    format!("{} has not started again on {node}", goal.module)
                }
                Reason::NoShare => format!("{node} has not got its share of the clients back"),
                Reason::NotGreen(_) => step.to_string(),
                _ => format!("{node}: {step}"),
            };
        }
        sleep(EVERY).await;
    }
    Err(left)
}

/// The incident, as `farmctl why` describes it; empty if it cannot be read.
async fn incident(about: &str, global: &Global) -> Vec<String> {
    let request = v1::WhyRequest { about: about.to_owned(), at_ms: 0 };
    let Ok(daemon) = Daemon::connect(global).await else { return Vec::new() };
    daemon.call(ORDINARY, async |mut c| c.why(request).await).await.map(|why| why.lines).unwrap_or_default()
}

fn stamp() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(':', "")
}

/// Follows no links except those of the system, such as /dev/stdout.
fn create_report(path: &Path) -> io::Result<File> {
    let is_stream = ["/dev", "/dev/fd", "/proc/self/fd"].map(Path::new).map(Some).contains(&path.parent());
    if is_stream {
        File::options().append(true).open(path)
    } else {
        farm_files::open(path, File::options().write(true).truncate(true))
    }
}
