//! A data directory that is older than what its node has agreed to since: a restored backup, a reverted machine.

use anyhow::{Result, ensure};
use farm_lab::witness::BootTime;
use farm_lab::{FIRST_VIP, Mode, Place};
use farm_tests::farm::{Farm, LIMIT, Service, copy};
use farm_tests::load::Load;

/// When its data directory was copied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copied {
    /// While it was stopped: it has been started since.
    Cold,
    /// While it ran, at one moment, as a snapshot of a virtual machine is taken: it has run on since.
    Live,
}

#[test]
#[ignore = "slow"]
fn a_node_with_a_store_from_a_backup_says_so_and_joins_anew_by_itself() -> Result<()> {
    rejoins("copies", Copied::Cold)
}

#[test]
#[ignore = "slow"]
fn a_machine_that_was_reverted_to_a_snapshot_of_its_last_run_joins_anew_by_itself() -> Result<()> {
    rejoins("reverted", Copied::Live)
}

fn rejoins(prefix: &str, copied: Copied) -> Result<()> {
    let farm = Farm::up(prefix, Mode::Flood)?;
    let (old, stay) = match copied {
        Copied::Cold if farm.leader()? == Place::Node(3) => (Place::Node(1), Place::Node(2)),
        Copied::Cold => (Place::Node(3), Place::Node(2)),
        Copied::Live => (Place::Node(1), Place::Node(2)),
    };
    let others = farm.others(old);
    let mut load = Load::start(&farm, Place::Client)?;
    let data = farm.directory(old)?.join("data");
    let backup = data.with_extension("backup");

    let before = farm.names(stay)?;
    let at = BootTime::now();
    match copied {
        Copied::Cold => {
            farm.terminate_farmd(old)?;
            copy(&data, &backup)?;
            farm.start_farmd(old)?;
        }
        Copied::Live => {
            farm.freeze(old)?;
            copy(&data, &backup)?;
            farm.thaw(old)?;
        }
    }
    // Ask a node that was up all the time, because the returning one still reports its old state.
    let all: Vec<Place> = [stay].into_iter().chain(farm.others(stay)).collect();
    farm.await_owned_by(&all)?;
    if copied == Copied::Live {
        // A leader knows the followers' log positions. Its own position must have been reported to its successor.
        let leader = farm.leader_among(&all)?;
        if leader != old {
            farm.farmctl(leader, &["node", "restart"])?;
        }
        ensure!(farm.leader_among(&all)? == old, "the lead goes to the first server");
    }
    // It agrees to something that is not in the copy, and the others hear that.
    let epoch = farm.status(stay)?.epoch;
    farm.add_service(Service::tcp(FIRST_VIP, 8080), "source-port")?;
    farm.await_status(stay, "every filter has the new service", LIMIT, |status| {
        status.epoch > epoch && status.nodes.iter().all(|node| node.applied >= status.epoch)
    })?;
    farm.kill_farmd(old)?;
    std::fs::remove_dir_all(&data)?;
    copy(&backup, &data)?;
    farm.start_farmd(old)?;
    farm.await_alone(old)?;
    let told = farm.farmctl_output(old, &["status"])?;
    let told = String::from_utf8_lossy(&told.stdout).into_owned();
    ensure!(told.contains("rejoining") && told.contains("is a copy"), "it says why: {told}");
    farm.await_owned_by(&others)?;
    load.await_everybody()?;

    // It rejoins automatically once its old membership has been removed.
    farm.await_status(stay, "it is back under another id", LIMIT, |status| {
        let id = status.nodes.iter().find(|n| n.node.name == old.to_string()).map(|n| n.node.id);
        id.is_some_and(|id| !before.contains_key(&id)) && status.at_rest()
    })?;
    farm.await_owned_by(&all)?;
    load.await_everybody()?;
    load.expect_no_filter(old, at);
    for node in &others {
        load.expect_change(old, *node, at);
        load.expect_change(*node, old, at);
    }
    load.upheld(stay).map(drop)
}
