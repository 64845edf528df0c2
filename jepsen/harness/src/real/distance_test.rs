//! Two servers and a witness at a distant site.

use anyhow::{Result, ensure};
use farm_chaos::nemesis::Traffic;
use farm_core::time::Span;
use farm_lab::{Fault, Place, Profile, Status};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::fault::survive;

use super::wire::Wire;

const SERVERS: [Place; 2] = [Place::Node(1), Place::Node(2)];
/// The index of the witness on the wire.
const WITNESS: usize = 2;

/// A farm whose witness has joined over a round trip of `ms`.
fn up(profile: Profile, ms: u64) -> Result<(Farm, Wire)> {
    let farm = Farm::unborn_of("distance", |spec| spec.profile(profile).witness())?.alone();
    let wire = Wire::start(&farm, 1)?;
    set_round_trip(&wire, ms);
    farm.run_farm()?;
    Ok((farm, wire))
}

/// The wire adds up to a millisecond in each direction.
fn set_round_trip(wire: &Wire, ms: u64) {
    for (from, to) in [(0, WITNESS), (WITNESS, 0), (1, WITNESS), (WITNESS, 1)] {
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
    let (farm, _wire) = up(Profile::Standard, 78)?;
    either_server_may_fail(&farm)
}

#[test]
#[ignore = "slow"]
fn failover_works_at_the_limit_of_virtual() -> Result<()> {
    let (farm, _wire) = up(Profile::Virtual, 198)?;
    either_server_may_fail(&farm)
}

#[test]
fn a_longer_round_trip_is_reported_until_the_daemons_use_a_slower_profile() -> Result<()> {
    let (farm, wire) = up(Profile::Standard, 0)?;
    let node = SERVERS[0];
    let warns = |status: &Status| status.conditions.iter().any(|found| found.code == "network_slow");
    set_round_trip(&wire, 150);
    farm.await_status(node, "the status warns", LIMIT, warns)?;
    let check = farm.farmctl_output(node, &["cluster", "check"])?;
    let is_named = String::from_utf8_lossy(&check.stdout).contains("farmctl help network_slow");
    ensure!(check.status.code() == Some(8) && is_named, "{check:?}");

    farm.farmctl(node, &["cluster", "profile", "virtual"])?;
    ensure!(warns(&farm.status(node)?), "heartbeats keep their interval until a restart");
    farm.farmctl(node, &["node", "restart", "--all"])?;
    farm.await_status(node, "the farm is green", LIMIT, |status| status.conditions.is_empty())?;
    survive(&farm, farm.leader_among(&SERVERS)?, Place::Client, Fault::Cut).map(drop)
}
