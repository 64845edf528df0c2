//! The schedule of one real farm, generated from a seed.

use std::fmt;
use std::path::Path;

use farm_chaos::nemesis::{Fault, Procedure, RealFault, Target, Threads, Traffic};
use farm_chaos::schedule::Schedule;
use farm_chaos::world::sim::clock::RealTime;
use farm_core::model::Profile;
use farm_core::time::Span;

use super::defect::Defect;
use super::layout::Layout;

/// The part of a schedule that one episode takes. On a real farm the next episode begins as soon as the farm has
/// recovered, so only the offsets within an episode are real time.
pub const EPISODE: Span = Span::seconds(20);
/// Episodes of one farm: about a minute and a half.
const EPISODES: u64 = 12;

/// What one farm consists of, and what happens to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub layout: Layout,
    pub schedule: Schedule,
    pub defect: Option<Defect>,
    /// If only some faults of the seed are injected, their positions in its schedule.
    only: Option<Vec<usize>>,
}

impl Plan {
    /// A farm without faults, for schedules that are written by hand.
    pub fn quiet(layout: Layout) -> Self {
        let schedule = Schedule::quiet(0, layout.members.nodes(), Span(EPISODE.0 * EPISODES));
        Self {
            layout,
            schedule: Schedule { profile: Profile::Standard, ..schedule },
            defect: None,
            only: None,
        }
    }

    /// Adds a fault that begins `ms` milliseconds into `episode`.
    pub fn at(self, episode: u64, ms: u64, fault: Fault) -> Self {
        Self { schedule: self.schedule.at(episode * EPISODE.as_millis() + ms, fault), ..self }
    }

    pub fn with(self, defect: Defect) -> Self {
        Self { defect: Some(defect), ..self }
    }

    pub fn random(seed: u64, released: Option<&Path>) -> Self {
        let layout = Layout::of_seed(seed, released);
        let (nodes, servers) = (layout.members.nodes(), layout.members.servers());
        let mut draw =
            Draw { rng: fastrand::Rng::with_seed(seed), nodes, servers, is_mixed: layout.released.is_some() };
        let mut plan = Self::quiet(layout);
        plan.schedule.seed = seed;
        for episode in 0..EPISODES {
            plan = draw.episode().into_iter().fold(plan, |plan, (ms, fault)| plan.at(episode, ms, fault));
        }
        plan
    }

    /// The same plan with only the faults at these positions in the schedule of its seed.
    pub fn only(&self, wanted: &[usize]) -> Self {
        let kept = self.positions().into_iter().enumerate().filter(|(_, position)| wanted.contains(position));
        let (indices, positions): (Vec<usize>, Vec<usize>) = kept.unzip();
        Self { schedule: self.schedule.only(&indices), only: Some(positions), ..self.clone() }
    }

    /// The positions of its faults in the schedule of its seed.
    pub fn positions(&self) -> Vec<usize> {
        self.only.clone().unwrap_or_else(|| (0..self.schedule.faults.len()).collect())
    }

    /// The command that runs a generated plan again.
    pub fn command(&self) -> String {
        let only = self.only.iter().flatten().map(usize::to_string).collect::<Vec<_>>().join(",");
        let only = if self.only.is_some() { format!(" --only {only}") } else { String::new() };
        let released =
            self.layout.released.as_ref().map(|program| format!(" --released {}", program.display()));
        format!("farm-chaos repeat {}{}{only}", self.schedule.seed, released.unwrap_or_default())
    }

    /// The faults, grouped by episode.
    pub fn episodes(&self) -> impl Iterator<Item = &[(RealTime, Fault)]> {
        self.schedule.faults.chunk_by(|(a, _), (b, _)| a.0 / EPISODE.0 == b.0 / EPISODE.0)
    }

    /// Whether any fault of a real machine satisfies `wanted`.
    pub fn has(&self, wanted: impl Fn(RealFault) -> bool) -> bool {
        self.schedule.faults.iter().any(|(_, fault)| matches!(fault, Fault::Real(_, real) if wanted(*real)))
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Schedule { seed, faults, .. } = &self.schedule;
        writeln!(f, "seed {seed}: {}; m0 is node1", self.layout)?;
        self.positions().iter().zip(faults).try_for_each(|(position, (at, fault))| {
            let (episode, ms) = (at.0 / EPISODE.0, Span(at.0 % EPISODE.0).as_millis());
            writeln!(f, "{position:>3}  episode {episode:>2} + {ms:>4} ms  {fault}")
        })
    }
}

struct Draw {
    rng: fastrand::Rng,
    nodes: usize,
    servers: usize,
    /// In a farm of two versions, procedures are more frequent, and each is an upgrade or a downgrade.
    is_mixed: bool,
}

impl Draw {
    /// The numbers are offsets in milliseconds.
    fn episode(&mut self) -> Vec<(u64, Fault)> {
        let one_in = if self.is_mixed { 3 } else { 6 };
        let mut faults =
            if self.rng.u8(0..one_in) == 0 { self.busy_procedure() } else { self.overlapping_faults() };
        faults.sort_by_key(|(ms, _)| *ms);
        faults
    }

    /// A procedure, while an application fails and the configuration changes. No other node fails, because a procedure may
    /// then refuse to continue.
    fn busy_procedure(&mut self) -> Vec<(u64, Fault)> {
        vec![
            (0, Fault::Real(self.server_or_leader(), RealFault::Operate(self.procedure()))),
            (self.rng.u64(0..2_000), Fault::Real(self.server(), RealFault::KillApplication)),
            (self.rng.u64(0..2_000), self.change()),
        ]
    }

    fn overlapping_faults(&mut self) -> Vec<(u64, Fault)> {
        let mut faults = vec![(0, self.fault())];
        for _ in 0..self.rng.u8(1..6) {
            faults.push((self.rng.u64(0..2_000), self.fault()));
        }
        if self.rng.bool() {
            faults.push((self.rng.u64(0..1_000), self.load()));
        }
        faults
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(0..choices.len())]
    }

    fn server(&mut self) -> Target {
        Target::Machine(self.rng.usize(0..self.servers))
    }

    /// The leader of a recovered farm is a server too.
    fn server_or_leader(&mut self) -> Target {
        if self.rng.u8(0..3) == 0 { Target::Leader } else { self.server() }
    }

    /// Any node, also a witness.
    fn target(&mut self) -> Target {
        if self.rng.u8(0..3) == 0 { Target::Leader } else { Target::Machine(self.rng.usize(0..self.nodes)) }
    }

    /// Some end within a lease of 500 ms, most outlast it, and a few outlast the 10 s after which a voter is removed.
    fn span(&mut self) -> Span {
        Span::millis(match self.rng.u8(0..40) {
            0..=9 => self.rng.u64(50..600),
            10..=38 => self.rng.u64(600..3_000),
            _ => self.rng.u64(10_000..13_000),
        })
    }

    fn fault(&mut self) -> Fault {
        match self.rng.u8(0..20) {
            0..=2 => Fault::Pause(self.target(), Threads::All, self.span()),
            3..=4 => Fault::Restart(self.target(), self.span()),
            5 => Fault::Reboot(self.target(), self.span()),
            6 => Fault::SlowDisk(self.target(), Span::millis(self.rng.u64(20..1_000)), self.span()),
            7..=13 => self.network_fault(),
            14..=16 => Fault::Real(self.target(), self.machine_fault()),
            _ => Fault::Real(self.server_or_leader(), self.server_fault()),
        }
    }

    fn network_fault(&mut self) -> Fault {
        let from = self.rng.usize(0..self.nodes);
        let to = Target::Machine((from + self.rng.usize(1..self.nodes)) % self.nodes);
        let traffic = self.pick(&[Traffic::ALL, Traffic::LEASES, Traffic::TCP]);
        let (from, lasts) = (Target::Machine(from), self.span());
        match self.rng.u8(0..7) {
            0..=1 => Fault::Cut { from, to, traffic, lasts },
            2..=3 => Fault::Isolate(self.target(), lasts),
            4 => Fault::Split(self.rng.u32(1..(1 << self.nodes) - 1), lasts),
            5 => Fault::Slow { from, to, traffic, extra: Span::millis(self.rng.u64(20..700)), lasts },
            _ => {
                let jitter = Span::millis(self.rng.u64(0..200));
                Fault::Noise { loss: self.rng.u8(0..40), twice: self.rng.u8(0..30), jitter, lasts }
            }
        }
    }

    fn machine_fault(&mut self) -> RealFault {
        match self.rng.u8(0..5) {
            0 => RealFault::Starve(self.span()),
            1 => RealFault::Unplug(self.span()),
            2 => RealFault::Flap(self.span()),
            3 => RealFault::FullDisk(self.span()),
            _ => RealFault::FailDisk(self.span()),
        }
    }

    /// A witness has no filter and no application, and libfaketime fails when the lab drops its privileges.
    fn server_fault(&mut self) -> RealFault {
        match self.rng.u8(0..6) {
            0 => RealFault::JumpClock(self.pick(&[-86_400, -300, -2, 2, 300, 86_400]), self.span()),
            1 => RealFault::RaceClock(self.rng.u8(2..=10), self.span()),
            2 => RealFault::DetachFilter,
            3 => RealFault::DeletePins,
            4 => RealFault::FlushRules,
            _ => RealFault::KillApplication,
        }
    }

    fn load(&mut self) -> Fault {
        match self.rng.u8(0..4) {
            0 => Fault::Real(self.server_or_leader(), RealFault::Browse(Span::seconds(2))),
            _ => self.change(),
        }
    }

    fn change(&mut self) -> Fault {
        match self.rng.u8(0..3) {
            0 => Fault::Touch,
            _ => Fault::Weight(self.server(), self.pick(&[30, 100, 250])),
        }
    }

    fn procedure(&mut self) -> Procedure {
        use Procedure::{Rejoin, Replace, Restart, Revert, Stop, SwitchVersion};
        if self.is_mixed { SwitchVersion } else { self.pick(&[Stop, Restart, Rejoin, Replace, Revert]) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_node_fails_during_a_procedure() {
        let is_procedure = |fault: &Fault| matches!(fault, Fault::Real(_, RealFault::Operate(_)));
        let is_harmless = |fault: &Fault| {
            matches!(fault, Fault::Real(_, RealFault::KillApplication) | Fault::Weight(..) | Fault::Touch)
        };
        let plans: Vec<Plan> = (0..50).map(|seed| Plan::random(seed, None)).collect();
        let busy = plans.iter().flat_map(Plan::episodes).filter(|episode| is_procedure(&episode[0].1));
        let beside: Vec<&Fault> = busy.flat_map(|episode| &episode[1..]).map(|(_, fault)| fault).collect();
        assert!(!beside.is_empty() && beside.iter().copied().all(is_harmless), "{beside:?}");
    }
}
