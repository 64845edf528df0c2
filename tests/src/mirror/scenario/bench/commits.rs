//! Commits a second on a mirror, with encryption, on the same DRBD without Farm, and without replication.

use std::net::Ipv4Addr;

use anyhow::{Context, Result};
use farm_lab::machine::{Machine, eventually};

use super::{RUNS, median, verdict};
use crate::mirror::{Application, Engine, Guest, Module, Roles, Servers};

/// The ratio to the same DRBD without Farm.
const GOAL: f64 = 0.9;
const CLIENTS: [u8; 2] = [1, 8];
const SECONDS: f64 = 5.0;
const UNIT: &str = "postgresql@$(ls /usr/lib/postgresql)-main";
const PGBENCH: &str =
    "PGSSLMODE=disable PGUSER=postgres PGDATABASE=postgres /usr/lib/postgresql/*/bin/pgbench";
/// Farm refuses to run beside a resource with a low minor.
const MINOR: u32 = 7999;

/// Transactions a second, for each number of [`CLIENTS`].
type Rates = Vec<f64>;

pub(super) fn report(module: &Module, roles: Roles, engine: Engine) -> Result<()> {
    let (servers, primary, vip) = (module.servers, roles.primary, Application::Postgresql.virtual_ip());
    // In emulation, the renewals and probes of a faster profile take much of the processor.
    servers.farmctl(primary.place, "cluster profile virtual")?;
    let mirrored = rates(servers, roles, "mirror", vip)?;
    module.encrypt(true)?;
    let encrypted = rates(servers, roles, "encrypted mirror", vip)?;
    module.command(primary, "stop --wait")?;
    println!("    encrypted mirror to mirror: {}", ratios(&encrypted, &mirrored));
    if engine == Engine::Drbd {
        let plain = plain_drbd(module, roles)?;
        let is_met = mirrored.iter().zip(&plain).all(|(own, plain)| own / plain >= GOAL);
        let ratios = ratios(&mirrored, &plain);
        println!("    mirror to DRBD without Farm: {ratios}; the goal of {GOAL} is {}", verdict(is_met));
    }
    let device = primary.run(&format!("losetup --find --show --direct-io=on {}", module.volume()))?;
    let single = without_farm(servers, roles, "no replication", device.trim())?;
    primary.run(&format!("losetup --detach {device}"))?;
    println!("    mirror to no replication: {}", ratios(&mirrored, &single));
    Ok(())
}

fn ratios(rates: &[f64], base: &[f64]) -> String {
    let each = CLIENTS.iter().zip(rates).zip(base);
    let texts: Vec<_> =
        each.map(|((clients, rate), base)| format!("{:.2} with --client {clients}", rate / base)).collect();
    texts.join(", ")
}

/// On copies of the images, with protocol C and the defaults of DRBD 8.4, which rely on flushes.
fn plain_drbd(module: &Module, roles: Roles) -> Result<Rates> {
    let (servers, Roles { primary, secondary }) = (module.servers, roles);
    servers.on_both(|guest| {
        let peer = if guest.place == primary.place { secondary } else { primary };
        let (image, own, peer) = (module.volume(), guest.place.address(), peer.place.address());
        guest.run(&format!(
            "cp --sparse=never {image} /plain.img; fallocate -o $(stat -c %s {image}) -l 8M /plain.img; sync
            disk=$(losetup --find --show --direct-io=on /plain.img)
            drbdmeta {MINOR} v08 $disk internal create-md --force
            drbdsetup new-resource plain; drbdsetup new-minor plain {MINOR} 0
            drbdsetup attach {MINOR} $disk $disk internal
            drbdsetup connect plain ipv4:{own}:{MINOR} ipv4:{peer}:{MINOR} --protocol=C"
        ))
    })?;
    eventually("DRBD connects", || primary.run(&format!("grep '{MINOR}: cs:Connected' /proc/drbd")))?;
    primary.run(&format!("drbdsetup new-current-uuid {MINOR} --clear-bitmap; drbdsetup primary {MINOR}"))?;
    let rates = without_farm(servers, roles, "DRBD without Farm", &format!("/dev/drbd{MINOR}"))?;
    for guest in [primary, secondary] {
        eventually("DRBD stops", || guest.run("drbdsetup down plain"))?;
        guest.run("losetup --detach $(losetup -nO NAME --associated /plain.img); rm /plain.img")?;
    }
    Ok(rates)
}

/// Runs the database of the mirror from `device` of the primary.
fn without_farm(servers: &Servers, roles: Roles, name: &str, device: &str) -> Result<Rates> {
    roles.primary.run(&format!(
        "mount -t ext4 {device} /mnt
        for path in /etc/postgresql /var/lib/postgresql; do mount --bind /mnt$path $path; done
        systemctl start {UNIT}"
    ))?;
    let rates = rates(servers, roles, name, roles.primary.place.address())?;
    roles.primary.run(&format!("systemctl stop {UNIT}; umount /etc/postgresql /var/lib/postgresql /mnt"))?;
    Ok(rates)
}

/// Also prints what a transaction costs each server, which shows whether a disk or a processor is the limit.
fn rates(servers: &Servers, roles: Roles, name: &str, host: Ipv4Addr) -> Result<Rates> {
    let pgbench = |options: &str| servers.run_client(&format!("{PGBENCH} --host {host} {options}"));
    let measure = |clients: u8| {
        let report = pgbench(&format!(
            "--no-vacuum --builtin simple-update --protocol prepared --time {SECONDS} --client {clients}"
        ))?;
        let rate = report
            .lines()
            .find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse::<f64>().ok());
        rate.with_context(|| format!("pgbench reports no rate: {report}"))
    };
    pgbench("--initialize")?;
    let mut medians = Vec::new();
    for clients in CLIENTS {
        let before = [counters(roles.primary)?, counters(roles.secondary)?];
        let runs = (0..RUNS).map(|_| measure(clients)).collect::<Result<Vec<_>>>()?;
        let transactions = runs.iter().sum::<f64>() * SECONDS;
        let rate = median(runs)?;
        println!("    {name}, --client {clients}: {rate:.0} transactions a second; each one costs");
        for ((role, guest), before) in
            [("primary", roles.primary), ("secondary", roles.secondary)].into_iter().zip(before)
        {
            let after = counters(guest)?;
            let [busy, writes, flushes] = [0, 1, 2].map(|at| (after[at] - before[at]) / transactions);
            println!(
                "        the {role} {busy:.2} ms of its processor, {writes:.2} writes and {flushes:.2} flushes"
            );
        }
        medians.push(rate);
    }
    Ok(medians)
}

/// The busy milliseconds of the processor, and the writes and flushes of the disk (proc_stat(5), `Documentation/block/stat.rst`).
fn counters(guest: &Guest) -> Result<[f64; 3]> {
    let text = guest.run(
        "read -r _ user nice system _ _ irq softirq _ </proc/stat; read -r disk </sys/block/vda/stat; set -- $disk
        echo $((10 * (user + nice + system + irq + softirq))) $5 ${16}",
    )?;
    let numbers = text.split_whitespace().map(str::parse).collect::<Result<Vec<f64>, _>>()?;
    <[f64; 3]>::try_from(numbers).ok().with_context(|| format!("unexpected counters: {text}"))
}
