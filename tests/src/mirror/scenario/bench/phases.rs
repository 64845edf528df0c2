//! Tells Farm's own time in a takeover from that of the scripts, which is the application's.

use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use farm_lab::machine::Machine;
use farm_lab::{NetNs, Place};

use super::{RUNS, median, verdict};
use crate::mirror::{Application, Guest, Mirror, Module, Roles};

/// Seconds of Farm's own time with the profile `standard`.
const FAILOVER_GOAL: f64 = 3.0;
const SWAP_GOAL: f64 = 1.0;
/// The resolution of the first accepted client.
const PROBE_TIMEOUT: Duration = Duration::from_millis(30);
/// Each accepted connection makes PostgreSQL start a process.
const PROBE_PAUSE: Duration = Duration::from_millis(300);

/// The seconds of one takeover.
struct Phases {
    /// From the cause to the start of `start_prim`, without `stop`.
    before: f64,
    /// In `stop_prim`.
    stop: f64,
    /// In `start_prim`.
    start: f64,
    /// From its end to the first connection that the virtual IP accepts.
    after: f64,
    /// From the cause to the first commit of a client that has to notice the failure.
    total: f64,
}

/// Makes the scripts record their runs. They use only built-in commands, because starting a program is slow here.
pub(super) fn time_scripts(module: &Module) -> Result<()> {
    ["start_prim", "stop_prim"].into_iter().try_for_each(|script| {
        let record = format!("read -r ended _ </proc/uptime; echo $began $ended >>/run/{script}.times");
        module.begin_script(script, &format!("read -r began _ </proc/uptime\ntrap '{record}' EXIT"))
    })
}

pub(super) fn report(mirror: &Mirror) -> Result<()> {
    for (name, is_swap, goal) in [("failover", false, FAILOVER_GOAL), ("swap", true, SWAP_GOAL)] {
        let runs = (0..RUNS).map(|_| takeover(mirror, is_swap)).collect::<Result<Vec<_>>>()?;
        let of = |phase: fn(&Phases) -> f64| median(runs.iter().map(phase));
        let own = of(|run| run.before + run.after)?;
        println!(
            "    {name}: Farm {own:.2} s ({:.2} before start_prim, {:.2} after it); the goal of {goal} s is {}",
            of(|run| run.before)?,
            of(|run| run.after)?,
            verdict(own <= goal)
        );
        println!(
            "    {name}: stop_prim {:.2} s, start_prim {:.2} s; the first commit after {:.1} s",
            of(|run| run.stop)?,
            of(|run| run.start)?,
            of(|run| run.total)?
        );
    }
    Ok(())
}

fn takeover(mirror: &Mirror, is_swap: bool) -> Result<Phases> {
    let (servers, Roles { primary, secondary }) = (mirror.module.servers, mirror.await_recovery()?);
    servers.on_both(|guest| guest.run("rm -f /run/*_prim.times"))?;
    let (client, is_served) = (servers.lab.namespace(Place::Client), AtomicBool::new(false));
    let began = Instant::now();
    if is_swap {
        mirror.module.command(primary, "swap")?;
    } else {
        primary.power_off()?;
    }
    let (first, accepted) = std::thread::scope(|scope| {
        let probing = scope.spawn(|| probe(&client, &is_served));
        let first = mirror.await_service(&[secondary]);
        is_served.store(true, Ordering::Relaxed);
        (first, probing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    let since_cause = |at: Instant| at.saturating_duration_since(began).as_secs_f64();
    let total = since_cause(first?.acknowledged);
    let (starts, booted) = (script_runs(secondary, "start_prim")?, boot_time(secondary)?);
    let run = *starts.last().context("start_prim has not run")?;
    let [started, ended] = run.map(|uptime| since_cause(booted + Duration::from_secs_f64(uptime)));
    // The old primary may have accepted the earlier ones.
    let accepted = accepted?.into_iter().map(since_cause).find(|at| *at > started).unwrap_or(total);
    let stops = if is_swap { script_runs(primary, "stop_prim")? } else { Vec::new() };
    let stop = stops.iter().fold(0.0_f64, |sum, [from, to]| sum + to - from);
    primary.power_on()?;
    Ok(Phases {
        before: started - stop,
        stop,
        start: ended - started,
        after: (accepted - ended).max(0.0),
        total,
    })
}

/// When the virtual IP accepted a connection, until it `is_served`.
fn probe(client: &NetNs, is_served: &AtomicBool) -> Result<Vec<Instant>> {
    let address = SocketAddr::from((Application::Postgresql.virtual_ip(), 5432));
    client.run(|| {
        let mut accepted = Vec::new();
        while !is_served.load(Ordering::Relaxed) {
            let attempt = Instant::now();
            if TcpStream::connect_timeout(&address, PROBE_TIMEOUT).is_ok() {
                accepted.push(Instant::now());
                std::thread::sleep(PROBE_PAUSE);
            }
            std::thread::sleep(PROBE_TIMEOUT.saturating_sub(attempt.elapsed()));
        }
        Ok(accepted)
    })
}

/// The start and the end of each run, in seconds since the boot of `guest`.
fn script_runs(guest: &Guest, script: &str) -> Result<Vec<[f64; 2]>> {
    let text = guest.run(&format!("cat /run/{script}.times"))?;
    let times = text.split_whitespace().map(str::parse).collect::<Result<Vec<f64>, _>>()?;
    Ok(times.as_chunks::<2>().0.to_vec())
}

/// Each answer is late, so the earliest result is the best.
fn boot_time(guest: &Guest) -> Result<Instant> {
    let estimate = || -> Result<Instant> {
        let uptime: f64 = guest.run("read -r up _ </proc/uptime; echo $up")?.trim().parse()?;
        Ok(Instant::now() - Duration::from_secs_f64(uptime))
    };
    (0..4).try_fold(estimate()?, |earliest, _| Ok(earliest.min(estimate()?)))
}
