//! PostgreSQL on a mirror, beside the same database on the same file without replication. Emulation slows Farm and the
//! database alike, but not the timeouts. A missed budget is a result, not a failure, as in `make bench`.

use std::net::Ipv4Addr;
use std::time::Instant;

use anyhow::{Context, Result};
use farm_lab::bench::Summary;
use farm_lab::machine::Machine;

use crate::mirror::{Application, Engine, Guest, Judge, Mirror, Module, Roles, Servers};

const RUNS: usize = 3;
/// Seconds beyond a plain start.
const FAILOVER_BUDGET: f64 = 10.0;
const SWAP_BUDGET: f64 = 5.0;
const CLIENTS: [u8; 2] = [1, 8];
const UNIT: &str = "postgresql@$(ls /usr/lib/postgresql)-main";
const PGBENCH: &str =
    "PGSSLMODE=disable PGUSER=postgres PGDATABASE=postgres /usr/lib/postgresql/*/bin/pgbench";

pub(super) fn run(servers: &Servers, engine: Engine) -> Result<()> {
    let mirror = Mirror::start(Module::define(servers, Application::Postgresql, engine)?)?;
    let failover = median(|| takeover(&mirror, Guest::power_off))?;
    let swap = median(|| takeover(&mirror, |primary| mirror.module.command(primary, "swap").map(drop)))?;
    let (primary, Mirror { module, judge }) = (mirror.await_recovery()?.primary, mirror);
    drop(judge);
    let mirrored = throughput(servers, Application::Postgresql.virtual_ip())?;

    module.command(primary, "stop --wait")?;
    primary.run(&format!(
        "device=$(losetup --find --show --direct-io=on {}); mount -t ext4 $device /mnt; losetup --detach $device
        for path in /etc/postgresql /var/lib/postgresql; do mount --bind /mnt$path $path; done",
        module.volume()
    ))?;
    let start = median(|| plain_start(servers, primary))?;
    let stop = median(|| plain_stop(primary))?;
    let plain = throughput(servers, primary.place.address())?;
    primary.run(&format!("systemctl stop {UNIT}; umount /etc/postgresql /var/lib/postgresql /mnt"))?;

    println!(
        "    medians of {RUNS} runs; a plain start takes {start:.1} s to the first commit, a plain stop {stop:.1} s"
    );
    for (name, time, budget) in [("failover", failover, FAILOVER_BUDGET), ("swap", swap, SWAP_BUDGET)] {
        let verdict = if time - start <= budget { "met" } else { "MISSED" };
        println!(
            "    {name}: {time:.1} s, {:.1} s beyond it; the budget of {budget} s is {verdict}",
            time - start
        );
    }
    for ((clients, mirrored), plain) in CLIENTS.iter().zip(mirrored).zip(plain) {
        println!(
            "    pgbench --client {clients}: {mirrored:.0} of {plain:.0} transactions a second, ratio {:.2}",
            mirrored / plain
        );
    }
    module.remove()
}

fn median(measure: impl FnMut() -> Result<f64>) -> Result<f64> {
    let samples = std::iter::repeat_with(measure).take(RUNS).collect::<Result<Vec<_>>>()?;
    Ok(Summary::of(&samples).context("no runs")?.p50)
}

/// Seconds from `cause` to the first commit on the secondary.
fn takeover(mirror: &Mirror, cause: impl Fn(&Guest) -> Result<()>) -> Result<f64> {
    let Roles { primary, secondary } = mirror.await_recovery()?;
    let began = Instant::now();
    cause(primary)?;
    let first = mirror.await_service(&[secondary])?;
    primary.power_on()?;
    Ok((first.acknowledged - began).as_secs_f64())
}

/// Seconds from `systemctl start` to the first commit, after a clean stop.
fn plain_start(servers: &Servers, guest: &Guest) -> Result<f64> {
    guest.run(&format!("systemctl stop {UNIT}"))?;
    let judge = Judge::start(Application::Postgresql.client()?, servers.direct_route(guest), &[]);
    let began = Instant::now();
    guest.run(&format!("systemctl start {UNIT}"))?;
    Ok((judge.await_write(&[guest.place], began)?.acknowledged - began).as_secs_f64())
}

/// Seconds that `systemctl stop` takes, which a swap cannot avoid.
fn plain_stop(guest: &Guest) -> Result<f64> {
    let began = Instant::now();
    guest.run(&format!("systemctl stop {UNIT}"))?;
    let took = began.elapsed();
    guest.run(&format!("systemctl start {UNIT}"))?;
    Ok(took.as_secs_f64())
}

/// Transactions a second, for each number of [`CLIENTS`].
fn throughput(servers: &Servers, host: Ipv4Addr) -> Result<Vec<f64>> {
    let pgbench = |options: &str| servers.run_client(&format!("{PGBENCH} --host {host} {options}"));
    let measure = |clients: u8| {
        let report = pgbench(&format!(
            "--no-vacuum --builtin simple-update --protocol prepared --time 5 --client {clients}"
        ))?;
        let rate =
            report.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
        rate.with_context(|| format!("pgbench reports no rate: {report}"))
    };
    pgbench("--initialize")?;
    CLIENTS.iter().map(|clients| median(|| measure(*clients))).collect()
}
