//! The application of a standby module runs on two servers only while the daemon of the earlier one cannot stop it.

use farm_chaos::coverage::Situation;
use farm_chaos::invariant::Property;
use farm_chaos::nemesis::{Fault, RealFault};
use farm_lab::Place;

use super::Judgement;
use crate::real::history::{Episode, History, Period};

pub(super) fn judge(history: &History, judgement: &mut Judgement) {
    let runs = &history.standby_runs;
    judgement
        .cover(Situation::StandbyTookOver, runs.windows(2).filter(|pair| pair[0].0 != pair[1].0).count());
    for (earlier, later, both) in overlaps(runs) {
        let excuses = |episode: &Episode| {
            let mut faults =
                episode.faults.iter().filter(|injected| injected.impact.victims.contains(&earlier));
            episode.period.contains(both.from)
                && episode.period.contains(both.until)
                && faults.any(|injected| stops_daemon(&injected.fault))
        };
        if !history.episodes.iter().any(excuses) {
            let fact =
                format!("the standby application ran on {earlier} and on {later} for {:?}", both.length());
            judgement.violated(history, Property::Exclusive, both.from, fact);
        }
    }
}

/// The server that started first, the other one, and when both ran. `runs` are in the order of their starts.
fn overlaps(runs: &[(Place, Period)]) -> Vec<(Place, Place, Period)> {
    let pairs = runs
        .iter()
        .enumerate()
        .flat_map(|(at, first)| runs[at + 1..].iter().map(move |second| (first, second)));
    let together = pairs.filter(|((a, first), (b, second))| a != b && second.from < first.until);
    together
        .map(|((a, first), (b, second))| {
            (*a, *b, Period { from: second.from, until: first.until.min(second.until) })
        })
        .collect()
}

/// Whether the daemon may be dead or unable to act. No fault of the network does that.
fn stops_daemon(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Pause(..)
            | Fault::Restart(..)
            | Fault::SlowDisk(..)
            | Fault::Real(_, RealFault::Starve(_) | RealFault::FullDisk(_) | RealFault::FailDisk(_))
    )
}

#[cfg(test)]
mod tests {
    use farm_lab::witness::BootTime;

    use super::*;

    #[test]
    fn a_run_overlaps_with_any_later_one_that_starts_before_its_end() {
        let period = |from, until| Period { from: BootTime(from), until: BootTime(until) };
        let [one, two] = [1, 2].map(Place::Node);
        assert_eq!(overlaps(&[(one, period(0, 5)), (two, period(5, 9))]), []);
        let runs = [(one, period(0, 8)), (two, period(2, 3)), (two, period(6, 9))];
        assert_eq!(overlaps(&runs), [(one, two, period(2, 3)), (one, two, period(6, 8))]);
    }
}
