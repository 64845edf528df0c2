//! The voter set adapts to failures, and `cluster check` predicts the effect of the next one.

use anyhow::{Context, Result, ensure};
use farm_lab::witness::BootTime;
use farm_lab::{Mode, Place, shell};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::load::Load;
use serde::Deserialize;

/// What `cluster check` prints for programs.
#[derive(Debug, Deserialize)]
struct Check {
    losses: Vec<Loss>,
    notes: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Loss {
    node: String,
    room: String,
    gone: bool,
    reasons: Vec<String>,
}

impl Check {
    /// Asks `node`; the exit code must say the same.
    fn ask(farm: &Farm, node: Place) -> Result<Self> {
        let output = farm.farmctl_output(node, &["cluster", "check", "--json"])?;
        let check: Self = serde_json::from_slice(&output.stdout)?;
        let code = if check.is_calm() { 0 } else { 8 };
        ensure!(output.status.code() == Some(code), "{output:?}");
        Ok(check)
    }

    /// Nodes and rooms whose loss would end the service.
    fn fatal(&self) -> Vec<String> {
        let fatal = self.losses.iter().filter(|loss| !loss.reasons.is_empty());
        fatal.map(|l| if l.room.is_empty() { l.node.clone() } else { format!("room {}", l.room) }).collect()
    }

    /// Any one may be lost.
    fn is_calm(&self) -> bool {
        self.fatal().is_empty()
    }
}

/// Servers that fail one after the other, always the current leader.
struct Wake<'a> {
    farm: &'a Farm,
    load: Load<'a>,
    alive: Vec<Place>,
    dead: Vec<Place>,
}

impl<'a> Wake<'a> {
    fn of(farm: &'a Farm) -> Result<Self> {
        let alive: Vec<Place> = farm.nodes().collect();
        let load = Load::start(farm, Place::Client)?;
        load.await_answers_of(&alive)?;
        Ok(Self { farm, load, alive, dead: Vec::new() })
    }

    /// `cluster check` predicts that the farm survives the next failure, and it does.
    fn lose_the_leader(&mut self) -> Result<()> {
        let Self { farm, load, alive, dead } = self;
        let check = settled(farm, alive[0], Check::is_calm)?;
        ensure!(check.losses.iter().filter(|loss| loss.gone).count() == dead.len(), "{check:?}");
        let at = BootTime::now();
        let victim = farm.leader_among(alive)?;
        farm.kill_farmd(victim)?;
        alive.retain(|place| *place != victim);
        dead.push(victim);
        farm.await_owned_by(alive)?;
        load.await_answers_of(alive)?;
        load.await_everybody()?;
        alive.iter().for_each(|survivor| load.expect_change(victim, *survivor, at));
        Ok(())
    }

    /// All come back, in that order.
    fn wake(&mut self, order: &[Place]) -> Result<()> {
        let Self { farm, load, .. } = self;
        let all: Vec<Place> = farm.nodes().collect();
        let at = BootTime::now();
        for back in order {
            farm.start_farmd(*back)?;
        }
        farm.await_owned_by(&all)?;
        load.await_answers_of(&all)?;
        for old in &all {
            all.iter().filter(|new| *new != old).for_each(|new| load.expect_change(*old, *new, at));
        }
        Ok(())
    }
}

/// Waits until nothing is on the way in the eyes of `node`, and the check is as `wanted`: between two changes of the
/// voters nothing is on the way either.
fn settled(farm: &Farm, node: Place, wanted: impl Fn(&Check) -> bool) -> Result<Check> {
    let mut last = String::new();
    let reached = shell::await_value("the voters have followed the living", LIMIT, || {
        let check = Check::ask(farm, node)?;
        last = format!("{check:?}");
        Ok(Some(check).filter(|check| check.notes.is_empty() && wanted(check)))
    });
    reached.with_context(|| format!("{node} says: {last}"))
}

#[test]
#[ignore = "slow"]
fn five_die_one_after_the_other_as_far_as_the_check_foretells_and_return() -> Result<()> {
    let farm = Farm::of("survivors", 5, |spec| spec.mode(Mode::Flood))?;
    let mut wake = Wake::of(&farm)?;
    while wake.alive.len() > 2 {
        wake.lose_the_leader()?;
    }
    // Two of two: either loss is one too many, and the check says so.
    let [stays, goes] = wake.alive[..] else { anyhow::bail!("two live: {:?}", wake.alive) };
    settled(&farm, stays, |check| {
        [stays, goes].iter().all(|place| check.fatal().contains(&place.to_string()))
    })?;
    farm.kill_farmd(goes)?;
    wake.load.expect_closed(stays, wake.farm.closed_since(BootTime::now()))?;
    // Only the last voters can restore the quorum; nodes that lost their vote earlier cannot.
    let order = [wake.dead[0], goes, wake.dead[2], wake.dead[1]];
    wake.wake(&order)?;
    settled(&farm, stays, Check::is_calm)?;
    wake.load.upheld(stays).map(drop)
}

#[test]
#[ignore = "slow"]
fn with_a_router_that_decides_the_last_of_five_serves_alone() -> Result<()> {
    let farm = Farm::of("survivor", 5, |spec| spec.mode(Mode::Flood))?;
    farm.set_tie_break()?;
    let (mut wake, begun) = (Wake::of(&farm)?, BootTime::now());
    while wake.alive.len() > 1 {
        wake.lose_the_leader()?;
    }
    let last = wake.alive[0];
    let order = wake.dead.clone();
    wake.wake(&order)?;
    // The last step began a new generation, so all absent nodes have rejoined.
    order.iter().for_each(|gone| wake.load.expect_no_filter(*gone, begun));
    settled(&farm, last, Check::is_calm)?;
    wake.load.upheld(last).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_room_is_judged_as_a_whole() -> Result<()> {
    let farm = Farm::of("rooms", 3, |spec| spec.witness())?;
    let [one, two, third] = [1, 2, 3].map(Place::Node);
    settled(&farm, one, Check::is_calm)?;
    for (node, room) in [(one, "east"), (two, "west"), (third, "east")] {
        farm.farmctl(one, &["node", "set", &node.to_string(), "--room", room])?;
    }
    let east = |check: &Check| check.fatal() == ["room east"];
    settled(&farm, two, east)?;
    // What a daemon says of itself when it starts does not take its room away.
    farm.terminate_farmd(third)?;
    farm.start_farmd(third)?;
    settled(&farm, two, east)?;
    farm.farmctl(one, &["node", "set", &third.to_string(), "--room", "north"])?;
    settled(&farm, two, Check::is_calm)?;
    farm.farmctl(one, &["node", "set", &third.to_string(), "--no-room"])?;
    ensure!(farm.farmctl(one, &["node", "list"])?.contains("west"));
    farm.kill_farmd(third)?;
    shell::await_value("either server is precious", LIMIT, || {
        let fatal = Check::ask(&farm, one)?.fatal();
        Ok([one, two].iter().all(|node| fatal.contains(&node.to_string())).then_some(()))
    })
}
