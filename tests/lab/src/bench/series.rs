//! Many runs of one fault, and the figures that they make.

use std::time::Duration;

use anyhow::Result;

use super::Stage;
use super::case::Case;
use super::cluster::Cluster;
use super::failover::{self, CLIENTS, Sample};
use super::figure::{Budget, Figure};
use super::group::Group;
use crate::Fault;
use crate::names::Place;

/// A node that comes and goes waits longer each time before it gets buckets again, up to 32 s. A new lab has no past,
/// takes less, and each follower is a victim on it `RUNS_PER_VICTIM` times.
const RUNS_PER_VICTIM: usize = 2;

impl Stage<'_> {
    /// So many runs as are planned; in directed mode frames enter at the victim in every second one.
    pub(super) fn failovers(&mut self, group: Group, cluster: Cluster, case: Case) -> Result<Vec<Figure>> {
        let count = self.plan.runs;
        let (mut samples, mut complaints) = (Vec::new(), Vec::new());
        for run in 0..count {
            if run.is_multiple_of(RUNS_PER_VICTIM * cluster.followers()) {
                self.clear()?;
            }
            self.say(&format!("{group}: run {} of {count}", run + 1));
            let lab = self.lab(cluster, group.mode(), case.fault == Fault::KillApplication)?;
            match failover::run(lab, cluster, case, run) {
                Ok(found) => samples.extend(found),
                Err(e) => {
                    self.gave_up(group, &e)?;
                    complaints.push(format!("run {}: {e:#}", run + 1));
                }
            }
        }
        Ok(figures(group, (cluster, case), &samples, complaints))
    }
}

/// Runs of one machine of clients.
#[derive(Clone, Copy)]
struct Kind {
    from: Place,
    enters: Enters,
}

/// Where the frames of the clients enter.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Enters {
    /// Wherever they do: all runs.
    Anywhere,
    /// At the victim.
    Dies,
    /// At a survivor.
    Lives,
}

impl Enters {
    const ALL: [Self; 3] = [Self::Anywhere, Self::Dies, Self::Lives];

    fn holds(self, sample: &Sample) -> bool {
        match self {
            Self::Anywhere => true,
            Self::Dies => sample.entry == Some(true),
            Self::Lives => sample.entry == Some(false),
        }
    }

    /// As part of a figure's name.
    fn part(self) -> &'static str {
        match self {
            Self::Anywhere => "",
            Self::Dies => "entry-dies/",
            Self::Lives => "entry-lives/",
        }
    }
}

/// For each machine of clients what its clients noticed, in all runs and for each place where its frames entered.
fn figures(group: Group, what: (Cluster, Case), samples: &[Sample], complaints: Vec<String>) -> Vec<Figure> {
    let kinds = CLIENTS.into_iter().flat_map(|from| Enters::ALL.map(|enters| Kind { from, enters }));
    let mut figures: Vec<Figure> = kinds.flat_map(|kind| figures_of(group, what, kind, samples)).collect();
    figures.extend(wholeness(group, what.0, samples));
    if !complaints.is_empty() {
        let failed = Figure::of(
            group,
            "failed-runs",
            "runs without a sample",
            "runs",
            &[Some(complaints.len() as f64)],
        );
        figures.push(Figure { complaints, ..failed.within(Budget::NONE_AT_ALL) });
    }
    figures
}

/// How soon a pair would survive the next loss; of each run one sample will do.
fn wholeness(group: Group, cluster: Cluster, samples: &[Sample]) -> Option<Figure> {
    cluster.name()?;
    let runs = samples.iter().filter(|sample| sample.from == CLIENTS[0]);
    let ms: Vec<_> = runs.map(|sample| Some(sample.whole.as_secs_f64() * 1e3)).collect();
    let measured = "from the plugging in of the victim's cable until it has its share of the buckets again, both vote, \
                    and the next loss would be survived";
    Some(Figure::of(group, "whole-again", measured, "ms", &ms))
}

fn figures_of(group: Group, (cluster, case): (Cluster, Case), kind: Kind, samples: &[Sample]) -> Vec<Figure> {
    let those: Vec<&Sample> =
        samples.iter().filter(|s| s.from == kind.from && kind.enters.holds(s)).collect();
    if those.is_empty() {
        return Vec::new();
    }
    let figure = |name: &str, what: &str, part: fn(&Sample) -> Option<Duration>| {
        let ms: Vec<_> = those.iter().map(|s| part(s).map(|d| d.as_secs_f64() * 1e3)).collect();
        Figure::of(group, &format!("{}/{}{name}", kind.from, kind.enters.part()), what, "ms", &ms)
    };
    let taken = figure(
        "taken-over",
        "from the fault to the first SYN-ACK on another node's cable for a client of the victim",
        |s| s.taken_over,
    );
    let victims =
        figure("gap", "longest time without an answer, clients of the victim, 250 SYNs per second", |s| {
            s.victims
        });
    let others = figure("gap-of-others", "the same for clients of the other nodes", |s| s.healthy);
    // The budget is for all runs together, wherever frames enter.
    let budget = cluster.budget().or(case.budget()).filter(|_| kind.enters == Enters::Anywhere);
    let bounded = |figure: Figure| match budget {
        Some(budget) => figure.within(budget),
        None => figure,
    };
    // Where the entry node dies with the leader, others are cut off until the survivors announce themselves.
    // A survivor that asks the router is closed meanwhile.
    let undisturbed = cluster != Cluster::Router && case == Case::LEADER_CUT && kind.enters != Enters::Dies;
    let others = if undisturbed { others.within(Budget::NONE_AT_ALL) } else { others };
    // What others notice depends on the entry node alone: both kinds together would say nothing.
    let mixed = kind.enters == Enters::Anywhere && those.iter().any(|s| s.entry.is_some());
    [bounded(taken), bounded(victims)].into_iter().chain((!mixed).then_some(others)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::Mode;

    fn sample(entry: Option<bool>, ms: u64) -> Sample {
        let time = Some(Duration::from_millis(ms));
        Sample {
            from: Place::Client,
            entry,
            taken_over: time,
            victims: time,
            healthy: Some(Duration::ZERO),
            whole: Duration::ZERO,
        }
    }

    fn leader_cut(mode: Mode, samples: &[Sample]) -> Vec<(String, Option<bool>)> {
        let what = (Cluster::Three, Case::LEADER_CUT);
        let group = Group::Failover(what.0, mode, what.1);
        let name = |f: &Figure| f.name.trim_start_matches(&format!("{group}/")).to_owned();
        figures(group, what, samples, Vec::new()).iter().map(|f| (name(f), f.met)).collect()
    }

    #[test]
    fn the_budget_is_for_all_runs_wherever_frames_enter() {
        let found = leader_cut(Mode::Directed, &[sample(Some(true), 350), sample(Some(false), 240)]);
        let expected = [
            ("client/taken-over", Some(true)),
            ("client/gap", Some(true)),
            ("client/entry-dies/taken-over", None),
            ("client/entry-dies/gap", None),
            ("client/entry-dies/gap-of-others", None),
            ("client/entry-lives/taken-over", None),
            ("client/entry-lives/gap", None),
            ("client/entry-lives/gap-of-others", Some(true)),
        ];
        assert_eq!(found, expected.map(|(name, met)| (name.to_owned(), met)));
        let missed = leader_cut(Mode::Directed, &[sample(Some(true), 450), sample(Some(false), 100)]);
        assert_eq!(missed[0].1, Some(false), "p99");
    }

    #[test]
    fn in_flood_mode_frames_enter_everywhere() {
        let found = leader_cut(Mode::Flood, &[sample(None, 240)]);
        let expected = ["client/taken-over", "client/gap", "client/gap-of-others"];
        assert_eq!(found, expected.map(|name| (name.to_owned(), Some(true))));
    }
}
