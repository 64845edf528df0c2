//! One server holds many connections and dies: what its list costs, how old a connection must be to be reset, and when it is.

use std::io::{ErrorKind, Read};
use std::net::{SocketAddr, TcpStream};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::socket::{setsockopt, sockopt::TcpRepair};
use socket2::{Domain, Socket, Type};

use super::NODES;
use super::figure::{Budget, Figure};
use super::group::Group;
use super::idle::resident;
use crate::lab::{Lab, Profile, Spec};
use crate::names::{Family, LabName, Place};
use crate::process::Process;
use crate::{BUCKETS, FIRST_VIP, WEB_MODULE, shell};

/// Name of the group.
pub(super) const NAME: &str = "resets";
const SERVICE: SocketAddr = SocketAddr::new(FIRST_VIP, 7_005);
/// For the connections beyond [`FEW`].
const BALLAST: SocketAddr = SocketAddr::new(FIRST_VIP, 7_006);
const VICTIM: Place = Place::Node(3);
/// Up to this many connections, the age has a budget.
const FEW: usize = 5_000;
/// The number of connections for which the cost has a budget, and the short ones per second.
const MANY: (usize, u32) = (100_000, 5_000);
/// Files that the clients and the echo server need besides the open connections.
const SPARE_FILES: usize = 1_000;
/// Over which time the cost is counted.
const SPAN: Duration = Duration::from_secs(10);
/// Before the cut, one more connection opens at this interval for [`SPAN`]. They show the age.
const MARKERS_EVERY: Duration = Duration::from_millis(25);
/// The hold time, and all repetitions of the ACKs.
const LIMIT: Duration = Duration::from_secs(30);
/// Runs of each case, at most. Its budgets bound every value, so they need no percentile.
const RUNS_MAX: usize = 3;

/// What one death of the server showed.
struct Sample {
    connections: f64,
    rate: f64,
    age_ms: f64,
    all_reset_ms: Option<f64>,
    cpu_percent: f64,
    memory_mib: f64,
}

/// Every case, each run in a lab by the name `name`.
pub(super) fn measure(name: &LabName, runs: usize) -> Result<Vec<Figure>> {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    ensure!(most >= (FEW + SPARE_FILES) as u64, "only {most} open files are allowed: raise ulimit -Hn");
    setrlimit(Resource::RLIMIT_NOFILE, most, most).context("files for every connection")?;
    let mut figures = Vec::new();
    for case in [(FEW, 0), MANY] {
        let mut samples = Vec::new();
        for _ in 0..runs.min(RUNS_MAX) {
            let lab = up(name)?;
            samples.push(run(&lab, case)?);
            lab.down()?;
        }
        figures.extend(figures_of(case.0, &samples));
    }
    Ok(figures)
}

/// A farm in which the victim has all clients, and the others can take them over.
fn up(name: &LabName) -> Result<Lab> {
    let lab = Lab::up(Spec::new(name.clone(), NODES).profile(Profile::Standard))?;
    lab.nodes().try_for_each(|node| lab.start_echo(node, SERVICE.port()))?;
    lab.add_service(SERVICE.port())?;
    lab.add_service(BALLAST.port())?;
    for (node, weight) in [("node1", "1"), ("node2", "1"), ("node3", "65535")] {
        lab.farmctl(VICTIM, &["module", "weight", WEB_MODULE, node, weight])?;
    }
    lab.await_status(VICTIM, "one server has all clients", shell::LIMIT, |status| {
        status.buckets(WEB_MODULE, VICTIM) == BUCKETS && status.settled(WEB_MODULE, &[VICTIM])
    })?;
    Ok(lab)
}

fn run(lab: &Lab, (count, rate): (usize, u32)) -> Result<Sample> {
    let _listener = lab.namespace(VICTIM).run(listen_for_ballast)?;
    let daemon = lab.farmd(VICTIM)?.context("farmd does not run")?;
    let (idle_from, memory_before) = (processor_time(daemon)?, resident(daemon)?);
    sleep(SPAN);
    let idle = processor_time(daemon)?.saturating_sub(idle_from);
    let crowd = || crate::demo::clients(Place::Client.crowd(Family::V4).collect());
    lab.namespace(Place::Client).run(|| crowd().take(count - FEW).try_for_each(add_ballast))?;
    let mut clients = crowd();
    let mut open = || connect(clients.next().context("clients never end")?);
    let (mut held, mut markers, mut short) = (Vec::new(), Vec::new(), 0_u32);
    let busy = lab.namespace(Place::Client).run(|| {
        // The markers count as open connections too.
        for _ in (SPAN.as_millis() / MARKERS_EVERY.as_millis()) as usize..FEW {
            held.push(open()?);
        }
        let (start, busy_from) = (Instant::now(), processor_time(daemon)?);
        while start.elapsed() < SPAN {
            if start.elapsed() >= MARKERS_EVERY * markers.len() as u32 {
                markers.push((open()?, Instant::now()));
            } else if f64::from(short) < start.elapsed().as_secs_f64() * f64::from(rate) {
                drop(open()?);
                short += 1;
            } else {
                sleep(Duration::from_millis(1));
            }
        }
        Ok(processor_time(daemon)?.saturating_sub(busy_from))
    })?;
    let memory = resident(daemon)? - memory_before;
    lab.cut(VICTIM)?;
    let cut = Instant::now();
    let left = || LIMIT.saturating_sub(cut.elapsed());
    let waiting = held.iter().filter(|stream| !is_reset(stream, left())).count();
    let all_reset = (waiting == 0).then(|| cut.elapsed().as_secs_f64() * 1e3);
    let oldest = markers.iter().find(|(stream, _)| !is_reset(stream, left()));
    let age = oldest.map_or(Duration::ZERO, |(_, opened)| cut - *opened);
    let listed = shell::run(lab.command(VICTIM, "ss")?.args(["-Htn", "src", &FIRST_VIP.to_string()]))?;
    Ok(Sample {
        connections: listed.lines().count() as f64,
        rate: (f64::from(short) / SPAN.as_secs_f64()).round(),
        age_ms: age.as_secs_f64() * 1e3,
        all_reset_ms: all_reset,
        cpu_percent: 100.0 * busy.saturating_sub(idle).as_secs_f64() / SPAN.as_secs_f64(),
        memory_mib: memory,
    })
}

fn figures_of(count: usize, samples: &[Sample]) -> [Figure; 6] {
    let figure = |name: &str, what: &str, unit: &str, value: fn(&Sample) -> Option<f64>| {
        let values: Vec<Option<f64>> = samples.iter().map(value).collect();
        Figure::of(Group::Resets, &format!("{count}/{name}"), what, unit, &values)
    };
    let age = figure("age", "age of the oldest connection that was not reset", "ms", |s| Some(s.age_ms));
    let what = "from the cut until all older connections are reset; the hold is 3 s";
    let all_reset = figure("all-reset", what, "ms", |s| s.all_reset_ms);
    let cpu = figure("cpu", "processor time of its farmd beyond that at rest", "%", |s| Some(s.cpu_percent));
    let memory = figure("memory", "growth of the resident set of its farmd", "MiB", |s| Some(s.memory_mib));
    let bounded = |figure: Figure, most: f64, at: usize| {
        if count == at { figure.within(Budget::at_most(most)) } else { figure }
    };
    [
        figure("connections", "open connections of the server that dies", "connections", |s| {
            Some(s.connections)
        }),
        figure("rate", "short connections that open meanwhile", "1/s", |s| Some(s.rate)),
        bounded(age, 250.0, FEW),
        bounded(all_reset, 3_250.0, FEW),
        bounded(cpu, 5.0, MANY.0),
        bounded(memory, 20.0, MANY.0),
    ]
}

/// Also of the threads that have ended: `utime` and `stime` of `/proc/PID/stat`, which count hundredths of a second.
fn processor_time(daemon: Process) -> Result<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", daemon.pid))?;
    let (_, fields) = stat.rsplit_once(") ").context("a stat without a name")?;
    let ticks = fields.split(' ').skip(11).take(2).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    Ok(Duration::from_millis(ticks * 10))
}

fn listen_for_ballast() -> Result<Socket> {
    std::fs::write("/proc/sys/net/core/somaxconn", MANY.0.to_string())?;
    let listener = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    listener.bind(&BALLAST.into())?;
    listener.listen(i32::MAX)?;
    Ok(listener)
}

/// Opens a connection that needs no file: the server leaves it in its accept queue, and the client forgets it without a packet.
fn add_ballast(client: SocketAddr) -> Result<()> {
    Ok(setsockopt(&dial(client, BALLAST)?, TcpRepair, &1)?)
}

/// Connects in the namespace of this thread.
fn dial(client: SocketAddr, service: SocketAddr) -> Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&client.into()).with_context(|| client.to_string())?;
    socket.connect_timeout(&service.into(), LIMIT)?;
    Ok(socket)
}

/// Connects to the echo server, and reads its name.
fn connect(client: SocketAddr) -> Result<TcpStream> {
    let mut stream = TcpStream::from(dial(client, SERVICE)?);
    stream.set_read_timeout(Some(LIMIT))?;
    stream.read_exact(&mut [0])?;
    Ok(stream)
}

fn is_reset(mut stream: &TcpStream, within: Duration) -> bool {
    let limited =
        if within.is_zero() { stream.set_nonblocking(true) } else { stream.set_read_timeout(Some(within)) };
    limited
        .and_then(|()| stream.read_exact(&mut [0]))
        .is_err_and(|error| error.kind() == ErrorKind::ConnectionReset)
}
