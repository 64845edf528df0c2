//! Members that are far apart.

use anyhow::{Result, ensure};
use farm_chaos::nemesis::Traffic;
use farm_core::time::Span;
use farm_lab::{Fault, Place, Profile, Status, shell};
use farm_tests::farm::{Farm, LIMIT, farmctl_problem};
use farm_tests::fault::survive;

use super::wire::Wire;

const SERVERS: [Place; 2] = [Place::Node(1), Place::Node(2)];
const WITNESS: Place = Place::Node(3);
/// The paths between the nodes, by their indexes on the wire.
const TO_WITNESS: &[(usize, usize)] = &[(0, 2), (1, 2)];
const ALL_PATHS: &[(usize, usize)] = &[(0, 1), (0, 2), (1, 2)];

/// A farm whose witness has joined over a round trip of `ms`.
fn up(prefix: &str, profile: Profile, ms: u64) -> Result<(Farm, Wire)> {
    let farm = Farm::unborn_of(prefix, |spec| spec.profile(profile).witness())?.alone();
    let wire = Wire::start(&farm, 1)?;
    set_round_trip(&wire, TO_WITNESS, ms);
    farm.run_farm()?;
    Ok((farm, wire))
}

/// The wire adds up to a millisecond in each direction.
fn set_round_trip(wire: &Wire, paths: &[(usize, usize)], ms: u64) {
    for (from, to) in paths.iter().flat_map(|&(a, b)| [(a, b), (b, a)]) {
        for traffic in [Traffic::Renewals, Traffic::Log] {
            wire.network().slow(from, to, traffic, Some(Span::millis(ms / 2)));
        }
    }
}

fn either_server_may_fail(farm: &Farm) -> Result<()> {
    for is_leader in [true, false] {
        let is_green = |status: &Status| status.at_rest() && status.conditions.is_empty();
        farm.await_status(SERVERS[0], "the farm is green", LIMIT, is_green)?;
        farm.farmctl(SERVERS[0], &["cluster", "check"])?;
        let leader = farm.leader_among(&SERVERS)?;
        let victim = if is_leader { leader } else { farm.others(leader)[0] };
        survive(farm, victim, Place::Client, Fault::Cut)?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn failover_works_at_the_limit_of_standard() -> Result<()> {
    let (farm, _wire) = up("far-std", Profile::Standard, 78)?;
    either_server_may_fail(&farm)
}

#[test]
#[ignore = "slow"]
fn failover_works_at_the_limit_of_virtual() -> Result<()> {
    let (farm, _wire) = up("far-virt", Profile::Virtual, 198)?;
    either_server_may_fail(&farm)
}

/// Waits until the status warns with the next step `command`, and runs it.
fn follow_advice(farm: &Farm, command: &str) -> Result<()> {
    let advises = |s: &Status| s.conditions.iter().any(|c| c.code == "network_slow" && c.next == command);
    farm.await_status(SERVERS[0], command, LIMIT, advises)?;
    // Each path is measured on its own, so wait for the one from node1 to the witness.
    shell::await_value("cluster check blames the network", LIMIT, || {
        let check = farm.farmctl_output(SERVERS[0], &["cluster", "check"])?;
        let is_named = String::from_utf8_lossy(&check.stdout).contains("without node2, the network");
        Ok((is_named && check.status.code() == Some(8)).then_some(()))
    })?;
    farm.farmctl(SERVERS[0], &command.split(' ').skip(1).collect::<Vec<_>>()).map(drop)
}

#[test]
#[ignore = "slow"]
fn the_advice_cures_a_network_that_has_become_slow() -> Result<()> {
    let (farm, wire) = up("far-cure", Profile::Standard, 0)?;
    let before = farm.status(SERVERS[0])?.term;
    set_round_trip(&wire, ALL_PATHS, 120);
    follow_advice(&farm, "farmctl cluster profile virtual")?;
    let after = farm.status(SERVERS[0])?.term;
    ensure!(after == before, "the delay caused elections: term {before}, then {after}");
    farm.refuses(SERVERS[0], &["cluster", "profile", "fast"], "network_slow")?;
    follow_advice(&farm, "farmctl node restart --all")?;
    survive(&farm, farm.leader_among(&SERVERS)?, Place::Client, Fault::Cut).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_node_that_joins_from_too_far_away_names_the_cure() -> Result<()> {
    let (farm, wire) = up("far-join", Profile::Standard, 0)?;
    farm.farmctl(WITNESS, &["node", "leave"])?;
    farm.await_alone(WITNESS)?;
    farm.await_members(SERVERS[0], 2)?;
    set_round_trip(&wire, TO_WITNESS, 190);
    let invitation = farm.invite(SERVERS[0], true)?;
    let join = ["node", "join", &invitation.peer, "--token", &invitation.token, "--json"];
    let problem = farmctl_problem(&farm.farmctl_output(WITNESS, &join)?)?;
    ensure!(
        problem.code == "network_slow" && problem.cure == "farmctl cluster profile virtual",
        "{problem:?}"
    );
    let doctor = farm.farmctl_output(SERVERS[0], &["doctor", "--node", "node1"])?;
    ensure!(String::from_utf8_lossy(&doctor.stdout).contains(&problem.cure), "{doctor:?}");

    farm.farmctl(SERVERS[0], &["cluster", "profile", "virtual"])?;
    follow_advice(&farm, "farmctl node restart --all")?;
    survive(&farm, farm.leader_among(&SERVERS)?, Place::Client, Fault::Cut).map(drop)
}
