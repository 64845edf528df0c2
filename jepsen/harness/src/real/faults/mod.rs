//! Injects the faults of [`farm_chaos::nemesis`] into a real farm. Each function returns when its fault has ended.

pub mod clock;
pub mod daemon;
pub mod disk;
pub mod filter;
pub mod network;
mod operator;

use anyhow::{Context, Result, bail};
use farm_chaos::nemesis::{Fault, RealFault, Target, Threads};
use farm_core::time::Span;
use farm_lab::Place;
use farm_lab::witness::{BootTime, Window};

use super::duration;
use super::history::{Impact, Injected, Period};
use super::stage::{Stage, machine, node};

/// The context of an error in a step that Farm must complete. Any other error of a fault is one of the harness.
#[derive(Debug)]
pub struct Broken;

impl std::fmt::Display for Broken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the farm did not do its part")
    }
}

/// Injects the faults of one episode.
pub struct Nemesis<'a> {
    pub stage: &'a Stage,
    /// The leader at the beginning of the episode.
    pub leader: Place,
}

impl Nemesis<'_> {
    /// A fault that fails halfway is returned too, with the worst impact that it may have had.
    pub fn inject(&self, fault: &Fault) -> (Injected, Result<()>) {
        let claimed = self.claimed_by(fault);
        let _claim = claimed.map(|node| self.stage.claim(node));
        let began = BootTime::now();
        let worst = Impact { victims: self.stage.farm.nodes().collect(), closed: None, unfiltered: claimed };
        let (impact, result) = match self.strike(fault) {
            Ok(impact) => (impact, Ok(())),
            Err(error) => (worst, Err(error.context(format!("injecting: {fault}")))),
        };
        let hit_leader = impact.victims.contains(&self.leader);
        (Injected { fault: fault.clone(), period: Period::since(began), hit_leader, impact }, result)
    }

    fn node(&self, target: Target) -> Place {
        match target {
            Target::Machine(machine) => node(machine),
            Target::Leader => self.leader,
        }
    }

    /// The node whose machine the fault needs for itself. Faults of the network overlap with everything.
    fn claimed_by(&self, fault: &Fault) -> Option<Place> {
        match *fault {
            Fault::Real(_, RealFault::Browse(_)) => None,
            Fault::Pause(target, ..)
            | Fault::Restart(target, _)
            | Fault::Reboot(target, _)
            | Fault::SlowDisk(target, ..)
            | Fault::Real(target, _) => Some(self.node(target)),
            _ => None,
        }
    }

    fn strike(&self, fault: &Fault) -> Result<Impact> {
        let (stage, farm) = (self.stage, &self.stage.farm);
        let link = |from, to| (machine(self.node(from)), machine(self.node(to)));
        match *fault {
            Fault::Pause(target, Threads::All, lasts) => daemon::pause(stage, self.node(target), lasts),
            Fault::Restart(target, lasts) => daemon::kill(stage, self.node(target), lasts),
            Fault::Reboot(target, lasts) => daemon::reboot(farm, self.node(target), lasts),
            Fault::SlowDisk(target, by, lasts) => disk::slow(farm, self.node(target), by, lasts),
            Fault::Cut { from, to, traffic, lasts } => {
                Ok(network::cut(stage, link(from, to), traffic, lasts))
            }
            Fault::Isolate(target, lasts) => network::isolate(stage, self.node(target), lasts),
            Fault::Split(mask, lasts) => Ok(network::split(stage, mask, lasts)),
            Fault::Noise { loss, twice, jitter, lasts } => {
                Ok(network::noise(stage, loss, twice, jitter, lasts))
            }
            Fault::Slow { from, to, traffic, extra, lasts } => {
                Ok(network::slow(stage, link(from, to), traffic, extra, lasts))
            }
            Fault::Weight(target, weight) => operator::weigh(farm, self.node(target), weight),
            Fault::Touch => Ok(operator::touch(farm, self.leader)),
            Fault::Real(target, fault) => self.strike_machine(self.node(target), fault),
            Fault::Pause(_, Threads::Lease | Threads::Driver, _)
            | Fault::SlowFlip(..)
            | Fault::Transfer(_)
            | Fault::Snapshot(_)
            | Fault::BeginRestart(_)
            | Fault::EndRestart(_)
            | Fault::Leave(_)
            | Fault::Join(_) => bail!("only the simulation has this fault"),
        }
    }

    fn strike_machine(&self, node: Place, fault: RealFault) -> Result<Impact> {
        let (stage, farm) = (self.stage, &self.stage.farm);
        match fault {
            RealFault::Starve(lasts) => daemon::starve(farm, node, lasts),
            RealFault::Unplug(lasts) => network::unplug(farm, node, lasts),
            RealFault::Flap(lasts) => network::flap(farm, node, lasts),
            RealFault::FullDisk(lasts) => disk::fill(farm, node, lasts),
            RealFault::FailDisk(lasts) => disk::fail(farm, node, lasts),
            RealFault::JumpClock(seconds, lasts) => clock::set(farm, node, &format!("{seconds:+} x1"), lasts),
            RealFault::RaceClock(factor, lasts) => clock::set(farm, node, &format!("+0 x{factor}"), lasts),
            RealFault::DetachFilter => filter::detach(farm, node),
            RealFault::DeletePins => filter::unpin(farm, node),
            RealFault::FlushRules => filter::flush(farm, node),
            RealFault::KillApplication => daemon::kill_application(stage, node),
            RealFault::Browse(lasts) => operator::browse(self.stage, node, lasts).context(Broken),
            RealFault::Operate(procedure) => operator::operate(stage, node, procedure).context(Broken),
        }
    }
}

/// Lets a fault last.
fn wait(span: Span) {
    std::thread::sleep(duration(span));
}

/// Lets a fault last that has just stopped the renewals of `node`. Returns the time in which it cannot have had a lease.
fn outlast_lease(stage: &Stage, node: Place, lasts: Span) -> Result<Impact> {
    let from = stage.farm.closed_since(BootTime::now());
    stage.aim_at(node)?;
    wait(lasts);
    let until = BootTime::now();
    Ok(Impact { closed: (from < until).then_some(Window { node, from, until }), ..Impact::on(node) })
}

impl Impact {
    fn on(node: Place) -> Self {
        Self { victims: vec![node], ..Self::default() }
    }

    fn without_filter(node: Place) -> Self {
        Self { unfiltered: Some(node), ..Self::on(node) }
    }
}
