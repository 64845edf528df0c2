//! The state of the tie-break, for status and metrics.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use farm_core::Fact;
use farm_core::tiebreak::decide::Phase;

/// How a tie-break can end: this node continues alone, or does not, or its peer responds again.
const RESULTS: [&str; 3] = [WON, LOST, OVER];
pub(super) const WON: &str = "won";
pub(super) const LOST: &str = "lost";
pub(super) const OVER: &str = "over";

/// The current phase of the tie-break, and past results.
#[derive(Debug)]
pub struct TieBreakStatus {
    /// The current phase.
    pub phase: tokio::sync::watch::Sender<Phase>,
    trouble: Mutex<Option<Fact>>,
    counts: Mutex<BTreeMap<&'static str, u64>>,
    /// The router that a self-test is using. The mutex is held while the other routers are claimed.
    pub(crate) test: tokio::sync::Mutex<Option<IpAddr>>,
}

impl Default for TieBreakStatus {
    fn default() -> Self {
        Self {
            phase: tokio::sync::watch::Sender::new(Phase::Together),
            trouble: Mutex::default(),
            test: tokio::sync::Mutex::default(),
            counts: RESULTS.map(|result| (result, 0)).into_iter().collect::<BTreeMap<_, _>>().into(),
        }
    }
}

impl TieBreakStatus {
    /// The phase in one word, with the reason for a loss.
    #[must_use]
    pub fn summary(&self) -> String {
        match *self.phase.borrow() {
            Phase::Together => "together".into(),
            Phase::Claiming { .. } | Phase::Recording { .. } => "contest".into(),
            Phase::Alone => "alone".into(),
            Phase::Spent { loss, .. } => format!("lost: {}", loss.text()),
        }
    }

    /// Whether a tie-break is in progress.
    pub(super) fn in_progress(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Claiming { .. } | Phase::Recording { .. })
    }

    pub(super) fn set_trouble(&self, trouble: Option<Fact>) {
        *lock(&self.trouble) = trouble;
    }

    pub(super) fn count(&self, result: &'static str) {
        *lock(&self.counts).entry(result).or_default() += 1;
    }

    /// The number of tie-breaks since the daemon started, by result ([`RESULTS`]).
    #[must_use]
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        lock(&self.counts).clone()
    }

    /// Why no router can be asked.
    #[must_use]
    pub fn trouble(&self) -> Option<Fact> {
        lock(&self.trouble).clone()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Every change is one step, so a panic cannot leave the value inconsistent.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
