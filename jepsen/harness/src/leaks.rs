//! Restarts one daemon many times, and looks for resources that keep growing on any node.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result};
use farm_lab::{Lab, Mode, Place, shell};

use crate::judge::Verdict;
use crate::real::layout::Layout;
use crate::real::plan::Plan;
use crate::real::recovery::await_members;
use crate::real::stage::Stage;

const RESTARTED: Place = Place::Node(3);
/// Samples that are compared at each end of a series. A connection that is about to close distorts a single one.
const SAMPLES: usize = 5;
/// Fewest restarts: two series, each with two ends.
pub const RESTARTS_MIN: i64 = 4 * SAMPLES as i64;
const MEMORY: &str = "KiB of anonymous memory";
/// The journal of events and the allocator's caches fill up to a limit.
const MEMORY_SLACK: u64 = 4 << 10;

/// The amount of each resource on each node, after each restart.
type Series = BTreeMap<(Place, &'static str), Vec<u64>>;

/// Half of the restarts are planned: the process stays and could inherit descriptors. The others follow a `kill -9`.
pub fn run(restarts: u32) -> Result<Verdict> {
    let stage = Stage::build(&Plan::quiet(Layout::plain(Mode::Directed)))?;
    let farm = &stage.farm;
    stage.start()?;
    let planned = series(&stage, restarts / 2, || farm.farmctl(RESTARTED, &["node", "restart"]).map(drop))?;
    let killed = series(&stage, restarts.div_ceil(2), || {
        farm.kill_farmd(RESTARTED)?;
        farm.start_farmd(RESTARTED).map(drop)
    })?;
    let leaks = [print("planned restarts", &planned), print("kills", &killed)];
    Ok(Verdict::of(leaks.contains(&true), false))
}

fn series(stage: &Stage, restarts: u32, restart: impl Fn() -> Result<()>) -> Result<Series> {
    let mut series = Series::new();
    for _ in 0..restarts {
        restart()?;
        await_members(stage)?;
        for node in stage.farm.nodes() {
            for (resource, amount) in measure(&stage.farm, node)? {
                series.entry((node, resource)).or_default().push(amount);
            }
        }
    }
    Ok(series)
}

/// BPF objects are not counted, because each needs a descriptor or a pin to stay alive.
fn measure(lab: &Lab, node: Place) -> Result<[(&'static str, u64); 7]> {
    let process = format!("/proc/{}", lab.farmd(node)?.context("the daemon has ended")?.pid);
    let entries =
        |path: &dyn AsRef<std::path::Path>| fs::read_dir(path).map(|entries| entries.count() as u64);
    let lines = |program, args: &[&str]| -> Result<u64> {
        Ok(shell::run(lab.command(node, program)?.args(args))?.lines().count() as u64)
    };
    let status = fs::read_to_string(format!("{process}/status"))?;
    let memory = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next());
    Ok([
        ("descriptors", entries(&format!("{process}/fd"))?),
        ("threads", entries(&format!("{process}/task"))?),
        ("processes", lab.namespace(node).processes()?.len() as u64),
        ("pins", entries(&lab.spec().pin_dir(node))?),
        ("lines of nftables rules", lines("nft", &["list", "ruleset"])?),
        ("addresses", lines("ip", &["-oneline", "address"])?),
        (MEMORY, memory.context("no RssAnon in the status of the process")?.parse()?),
    ])
}

/// Prints the first and the last amounts, and returns whether any resource leaks.
fn print(title: &str, series: &Series) -> bool {
    println!("{title}:");
    for ((node, resource), amounts) in series {
        let mark = if leaks(resource, amounts) { "  LEAK" } else { "" };
        println!("  {node} {:>6} -> {:>6} {resource}{mark}", amounts[0], amounts[amounts.len() - 1]);
    }
    series.iter().any(|((_, resource), amounts)| leaks(resource, amounts))
}

/// Whether all of the last amounts exceed all of the first.
fn leaks(resource: &str, amounts: &[u64]) -> bool {
    let slack = if resource == MEMORY { MEMORY_SLACK } else { 0 };
    let (first, last) = (&amounts[..SAMPLES], &amounts[amounts.len() - SAMPLES..]);
    last.iter().all(|late| first.iter().all(|early| *late > early + slack))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_growth_is_a_leak_and_a_peak_is_not() {
        assert!(leaks("descriptors", &Vec::from_iter((0..50).map(|restart| 40 + restart / 20))));
        assert!(!leaks("descriptors", &[40, 41, 40, 40, 40, 45, 45, 41, 45, 45]));
    }
}
