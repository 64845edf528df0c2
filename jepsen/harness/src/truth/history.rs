//! What clients and the operator saw in one episode. Times are Unix time in ms, as in Farm's events.

use std::time::{SystemTime, UNIX_EPOCH};

use farm_lab::Place;
use serde::Serialize;
use serde_json::Value;

/// Missed attempts that are at most so far apart belong to one outage. If one of four clients is affected, a longer
/// gap is a chance of less than one in a million.
const GAP_MS: u64 = 2_000;

pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as u64)
}

/// A period, with both ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Stretch {
    pub from: u64,
    pub until: u64,
}

impl Stretch {
    pub fn contains(self, at: u64) -> bool {
        (self.from..=self.until).contains(&at)
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.from <= other.until && other.from <= self.until
    }

    pub fn length(self) -> u64 {
        self.until.saturating_sub(self.from)
    }
}

/// One request of a client.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Attempt {
    pub at: u64,
    /// It got its page without a delay.
    pub served: bool,
}

/// The colour that one node reported.
#[derive(Clone, Debug, Serialize)]
pub struct Sample {
    /// From the question to the answer.
    pub asked: Stretch,
    pub node: Place,
    pub colour: String,
}

/// What the operator was told while both troubles lasted.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Look {
    pub at: u64,
    /// `farmctl status --json`.
    pub status: Value,
    /// `farmctl why --json`.
    pub why: Value,
}

/// The next step that `farmctl status` printed.
#[derive(Clone, Debug, Serialize)]
pub struct Paste {
    pub next: String,
    /// What it printed, if it was a command of farmctl.
    pub output: Option<String>,
    /// From its end until the clients were served, or the time was up.
    pub waited: Stretch,
}

/// One episode.
#[derive(Clone, Debug, Default, Serialize)]
pub struct History {
    /// When each step began.
    pub steps: Vec<u64>,
    pub look: Look,
    pub paste: Option<Paste>,
    /// When both troubles were repaired.
    pub repaired: u64,
    /// Why the clients were not served again after that.
    pub stuck: Option<String>,
    /// What `farmctl why --json` said on each node afterwards, about the time of the look.
    pub records: Vec<(Place, Value)>,
    pub samples: Vec<Sample>,
    /// In order of time.
    pub attempts: Vec<Attempt>,
}

impl History {
    /// The periods in which some or all clients were not served.
    pub fn outages(&self) -> Vec<Stretch> {
        self.misses_within(GAP_MS)
    }

    /// The periods in which missed attempts were at most `gap` ms apart.
    pub fn misses_within(&self, gap: u64) -> Vec<Stretch> {
        let missed: Vec<Attempt> = self.attempts.iter().copied().filter(|attempt| !attempt.served).collect();
        missed.chunk_by(|a, b| b.at.saturating_sub(a.at) <= gap).map(stretch).collect()
    }

    /// The longest that `outage` can have been. Its clients call once in `round` ms, so they show neither end at once.
    pub fn at_most(&self, outage: Stretch, round: u64) -> Stretch {
        let missed = || self.attempts.iter().filter(|a| !a.served && outage.contains(a.at)).map(|a| a.at);
        let before = missed().map(|at| at.saturating_sub(round)).filter(|at| *at < outage.from).max();
        let after = missed().map(|at| at + round).filter(|at| *at > outage.until).min();
        Stretch { from: before.unwrap_or(outage.from), until: after.unwrap_or(outage.until) }
    }

    /// The periods in which no client was served.
    pub fn blackouts(&self) -> Vec<Stretch> {
        self.attempts
            .chunk_by(|a, b| a.served == b.served)
            .filter(|run| !run[0].served)
            .map(stretch)
            .collect()
    }
}

fn stretch(run: &[Attempt]) -> Stretch {
    Stretch { from: run[0].at, until: run[run.len() - 1].at }
}

/// Whether clients called in `period`, and all of them were served.
pub fn all_served(attempts: &[Attempt], period: Stretch) -> bool {
    let within = || attempts.iter().filter(|attempt| period.contains(attempt.at));
    within().next().is_some() && within().all(|attempt| attempt.served)
}
