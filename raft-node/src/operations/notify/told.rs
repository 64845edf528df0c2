//! Tracks the notifications that this node has sent, and the deliveries that failed.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use farm_core::code::ConditionCode;
use farm_core::notice::Open;
use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_wire::condition;

use crate::channels::Delivery;

/// The conditions that were reported, and the last failure of each channel.
#[derive(Debug, Default)]
pub struct Notified {
    open: Mutex<Vec<Open>>,
    failures: Mutex<BTreeMap<&'static str, Fact>>,
}

impl Notified {
    /// The conditions that this node has reported as open.
    #[must_use]
    pub fn open(&self) -> Vec<Open> {
        lock(&self.open).clone()
    }

    /// Replaces the list of open conditions.
    pub fn set_open(&self, open: Vec<Open>) {
        *lock(&self.open) = open;
    }

    /// Forgets everything, because the channels have changed.
    pub fn clear(&self) {
        lock(&self.open).clear();
        lock(&self.failures).clear();
    }

    /// The condition of `node` if its last message did not reach all recipients.
    #[must_use]
    pub fn conditions(&self, node: &str) -> Vec<v1::Condition> {
        let failed: Vec<_> = lock(&self.failures)
            .iter()
            .map(|(channel, why)| Fact::from(*channel).because(why.clone()))
            .collect();
        if failed.is_empty() {
            return Vec::new();
        }
        let cause = fact!(
            "notify_failed",
            "a notification from {node} did not reach all recipients: {failures}",
            node,
            failures = Fact::sequence(failed)
        );
        vec![condition(ConditionCode::NotifyFailed, node, cause, "farmctl notify test")]
    }

    /// Records the result of each channel. Returns the failures that are new or have changed.
    pub fn record_results(&self, deliveries: &[Delivery]) -> Vec<Fact> {
        let mut failures = lock(&self.failures);
        let new_failures = deliveries.iter().filter_map(|(channel, result)| match result {
            Ok(()) => failures.remove(channel).and(None),
            Err(missed) => {
                let known = failures.insert(channel, missed.why.clone());
                (known.as_ref() != Some(&missed.why))
                    .then(|| Fact::from(*channel).because(missed.why.clone()))
            }
        });
        new_failures.collect()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A poisoned lock is safe to use, because every update is a single step.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
