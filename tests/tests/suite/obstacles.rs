//! A module that is not served: status is red, and the next step that it prints brings the service back.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use farm_lab::app::App;
use farm_lab::{Mode, Place, shell};
use farm_tests::farm::{Farm, LIMIT};
use serde_json::Value;

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const THREE: Place = Place::Node(3);
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 101));

/// A farm in which only node1 has a weight for `shop`.
fn served_by_one(prefix: &str) -> Result<(Farm, App)> {
    let (farm, app) = (Farm::up(prefix, Mode::Directed)?, App::nginx("shop", VIP, 8080)?);
    app.run(&farm)?;
    farm.farmctl(ONE, &["module", "weights", "shop", "node2=0", "node3=0"])?;
    app.await_served_by(&farm, &[ONE])?;
    Ok((farm, app))
}

/// Waits until `shop` is not served and status ends with `next`. Runs that command, and returns the status.
fn follow_next_step(farm: &Farm, next: &str) -> Result<String> {
    farm.await_status(ONE, "shop is not served", LIMIT, |status| {
        status.conditions.iter().any(|c| c.code == "not_served" && c.resource == "shop")
    })?;
    let mut screen = String::new();
    shell::await_value(next, LIMIT, || {
        screen = farm.farmctl(ONE, &["status"])?;
        Ok(screen.ends_with(&format!("Next: farmctl {next}\n")).then_some(()))
    })
    .with_context(|| screen.clone())?;
    farm.farmctl(ONE, &next.split(' ').collect::<Vec<_>>())?;
    Ok(screen)
}

#[test]
fn the_only_server_with_a_weight_stops_without_a_drain_and_is_missed() -> Result<()> {
    let (farm, app) = served_by_one("obst-weight")?;
    farm.farmctl(ONE, &["module", "set", "shop", "--drain", "1h"])?;
    farm.farmctl(ONE, &["module", "stop", "shop", "--node", "node1"])?;
    let screen = follow_next_step(&farm, "module start shop --node node1")?;
    let row = screen.lines().find(|line| line.starts_with("shop ")).context("the row of shop")?;
    ensure!(screen.contains("RED") && !row.contains('%'), "{screen}");
    app.await_served_by(&farm, &[ONE])
}

#[test]
#[ignore = "slow"]
fn the_loss_of_the_only_server_with_a_weight_is_repaired_with_a_weight() -> Result<()> {
    let (farm, app) = served_by_one("obst-loss")?;
    farm.farmctl(ONE, &["module", "weights", "shop", "node1=0", "node3=100"])?;
    app.await_served_by(&farm, &[THREE])?;
    farm.power_off(THREE)?;
    follow_next_step(&farm, "module weight shop node1 100")?;
    app.await_served_by(&farm, &[ONE])
}

#[test]
#[ignore = "slow"]
fn the_loss_of_the_last_server_is_repaired_by_the_end_of_a_maintenance() -> Result<()> {
    let (farm, app) = (Farm::up("obst-maint", Mode::Directed)?, App::nginx("shop", VIP, 8080)?);
    app.run(&farm)?;
    for node in [ONE, TWO] {
        farm.farmctl(ONE, &["node", "maintenance", "on", &node.to_string()])?;
    }
    app.await_served_by(&farm, &[THREE])?;
    farm.cut(THREE)?;
    follow_next_step(&farm, "node maintenance off node1")?;
    app.await_served_by(&farm, &[ONE])
}

#[test]
#[ignore = "slow"]
fn files_that_were_deleted_are_written_again_before_a_script_runs() -> Result<()> {
    let (farm, app) = served_by_one("obst-files")?;
    for entry in fs::read_dir(farm.data(ONE)?.join("modules/shop"))? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("revision-") {
            fs::remove_dir_all(entry.path())?;
        }
    }
    let noted = farm.events(ONE)?.len();
    app.die(&farm, ONE)?;
    shell::await_value("shop is up again", LIMIT, || {
        Ok(farm.events(ONE)?[noted..].iter().any(|event| event.kind == "module_opened").then_some(()))
    })?;
    app.await_served_by(&farm, &[ONE])
}

#[test]
#[ignore = "slow"]
fn a_start_that_fails_names_the_directory_that_cannot_be_written() -> Result<()> {
    let (farm, app) = served_by_one("obst-disk")?;
    let var = farm.data(ONE)?.join("modules/shop/var");
    let chattr = |flag: &str| shell::run(Command::new("chattr").arg(flag).arg(&var));
    chattr("+i")?;
    let named = app.die(&farm, ONE).and_then(|()| {
        farm.await_status(ONE, "the directory is named", LIMIT, |status| {
            status.conditions.iter().any(|c| c.code == "not_served" && c.cause.contains("modules/shop/var"))
        })
    });
    chattr("-i")?;
    named?;
    app.await_served_by(&farm, &[ONE])
}

#[test]
#[ignore = "slow"]
fn a_server_whose_address_has_changed_names_it_first() -> Result<()> {
    let farm = Farm::up("obst-addr", Mode::Directed)?;
    let change = |from: u8, to: u8| {
        farm.namespace(THREE).ip(&format!(
            "addr del 10.77.0.{from}/24 dev eth0\naddr add 10.77.0.{to}/24 dev eth0\nroute add default via 10.77.0.1\n"
        ))
    };
    change(13, 53)?;
    farm.await_status(THREE, "the address comes first", LIMIT, |status| {
        status
            .conditions
            .first()
            .is_some_and(|c| c.code == "address_missing" && c.cause.contains("10.77.0.13"))
    })?;
    let record = farm.data(THREE)?.join("incidents.jsonl");
    shell::await_value("it is recorded", LIMIT, || {
        Ok(fs::read_to_string(&record)?.contains("address_missing").then_some(()))
    })?;
    change(53, 13)?;
    farm.await_status(ONE, "green", LIMIT, |status| status.colour == "green")?;
    let why: Value = serde_json::from_str(&farm.farmctl(ONE, &["--json", "why", "node3"])?)?;
    ensure!(why["incident"]["code"] == "address_missing", "{why}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_former_member_is_not_told_to_create_a_cluster() -> Result<()> {
    let farm = Farm::up("obst-former", Mode::Directed)?;
    farm.farmctl(THREE, &["node", "leave"])?;
    farm.await_alone(THREE)?;
    farm.await_members(ONE, 2)?;
    farm.terminate_farmd(TWO)?;
    fs::remove_dir_all(farm.data(TWO)?.join("log"))?;
    farm.start_farmd(TWO)?;
    for node in [TWO, THREE] {
        shell::await_value("it knows that it was a member", LIMIT, || {
            let status = farm.farmctl_output(node, &["--json", "cluster", "status"])?;
            Ok(String::from_utf8(status.stdout)?.contains("former_member").then_some(()))
        })?;
        for command in ["status", "node list", "service list", "module list", "events"] {
            let said = farm.farmctl_output(node, &command.split(' ').collect::<Vec<_>>())?;
            let said = String::from_utf8([said.stdout, said.stderr].concat())?;
            ensure!(
                said.contains("farmctl node invite") && !said.contains("cluster init"),
                "{command}: {said}"
            );
        }
    }
    Ok(())
}
