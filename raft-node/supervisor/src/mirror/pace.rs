//! Delays steps that fail or have no effect, without delaying the reaction to a new situation.

use std::time::Duration;

use farm_core::mirror::{Entry, Observation, Reason, Side, Step, Wish};
use tokio::time::Instant;

/// The first retry is quick, because an engine may refuse a step while it is still changing its state.
const FIRST_DELAY: Duration = Duration::from_millis(100);
/// Limit on the delay after failures. A failing step may be expensive, such as moving the data in.
const FAILURE_DELAY_MAX: Duration = Duration::from_secs(30);
/// Limit on the delay of a step that succeeds and is needed again, such as a connection that the peer refuses.
const REPEAT_DELAY_MAX: Duration = Duration::from_secs(1);

/// The wish, whether the engine is frozen, the primary, and the handover.
type Situation = (Wish, bool, Option<(Side, Option<Reason>)>);

/// Exponential back-off for the steps of one mirror.
#[derive(Default)]
pub(super) struct Pace {
    situation: Option<Situation>,
    /// The last step, how often it was taken in a row, and when it may be taken again.
    last: Option<(Step, u32, Instant)>,
    failures: u32,
    retry_at: Option<Instant>,
}

impl Pace {
    /// Ends the back-off if the situation has changed.
    pub fn observe(&mut self, seen: &Observation) {
        let record = seen.ledger.and_then(|ledger| ledger.trusted());
        let situation =
            (seen.wish, seen.engine.frozen, record.map(|record| (record.primary, record.handover)));
        if self.situation.replace(situation) != Some(situation) {
            self.retry_at = None;
        }
    }

    /// The end of the back-off after a failure, unless it is over.
    pub fn retry_at(&self) -> Option<Instant> {
        self.retry_at.filter(|at| *at > Instant::now())
    }

    /// When `step` may be taken, unless that is now. A failure never delays a report, which may let the peer take over.
    pub fn delays(&self, step: Step) -> Option<Instant> {
        let reports = matches!(step, Step::Propose(proposal) if matches!(proposal.entry, Entry::Report(_)));
        let repeated = self.last.filter(|(last, _, at)| *last == step && *at > Instant::now());
        repeated.map(|(_, _, at)| at).max(self.retry_at().filter(|_| !reports))
    }

    pub fn taken(&mut self, step: Step) {
        let count =
            self.last.filter(|(last, ..)| *last == step).map_or(1, |(_, count, _)| count.saturating_add(1));
        self.last = Some((step, count, after(count, REPEAT_DELAY_MAX)));
    }

    /// Returns the number of failures in a row.
    pub fn failed(&mut self) -> u32 {
        self.failures = self.failures.saturating_add(1);
        self.retry_at = Some(after(self.failures, FAILURE_DELAY_MAX));
        self.failures
    }

    pub fn recovered(&mut self) {
        (self.failures, self.retry_at) = (0, None);
    }
}

fn after(attempts: u32, limit: Duration) -> Instant {
    Instant::now() + FIRST_DELAY.saturating_mul(2_u32.saturating_pow(attempts - 1)).min(limit)
}
