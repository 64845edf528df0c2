//! What people were told by this node, and who could not be reached.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use farm_core::notice::Open;
use farm_proto::v1;
use farm_wire::condition;

use crate::channels::Delivery;

/// What this node has told people.
#[derive(Debug, Default)]
pub struct Notified {
    open: Mutex<Vec<Open>>,
    trouble: Mutex<BTreeMap<&'static str, String>>,
}

impl Notified {
    /// What this node has told as open.
    #[must_use]
    pub fn open(&self) -> Vec<Open> {
        lock(&self.open).clone()
    }

    /// From now on these are open.
    pub fn put(&self, open: Vec<Open>) {
        *lock(&self.open) = open;
    }

    /// The condition of `node` if its last message did not reach all recipients.
    #[must_use]
    pub fn conditions(&self, node: &str) -> Vec<v1::Condition> {
        let failed: Vec<_> = lock(&self.trouble).iter().map(|(way, why)| format!("{way}: {why}")).collect();
        if failed.is_empty() {
            return Vec::new();
        }
        let cause = format!("a notification from {node} did not reach all recipients: {}", failed.join("; "));
        vec![condition("notify_failed", node, cause, "farmctl notify test")]
    }

    /// Keeps what came of a message; what is news of it.
    pub fn keep(&self, said: &[Delivery]) -> Vec<String> {
        let mut trouble = lock(&self.trouble);
        let news = said.iter().filter_map(|(way, told)| match told {
            Ok(()) => trouble.remove(way).and(None),
            Err(missed) => {
                let known = trouble.insert(way, missed.why.clone());
                (known.as_ref() != Some(&missed.why)).then(|| format!("{way}: {}", missed.why))
            }
        });
        news.collect()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Every change is one step.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
