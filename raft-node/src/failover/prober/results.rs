//! Which servers this one reaches as a client would.

use std::sync::{Mutex, MutexGuard, PoisonError};

use farm_proto::v1;

/// The last results of a server, for readers.
#[derive(Debug, Default)]
pub struct ProbeResults(Mutex<Seen>);

/// The servers that it reaches.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Seen {
    /// As the others are told; `None` until it asks.
    pub reach: Option<v1::Reach>,
    /// The servers that do not answer, and on which link.
    pub unreached: Vec<v1::Unreached>,
    /// What is wrong with its own service network, or empty.
    pub down: String,
}

impl ProbeResults {
    /// As of now.
    #[must_use]
    pub fn get(&self) -> Seen {
        self.lock().clone()
    }

    /// Replaces them.
    pub fn put(&self, seen: Seen) {
        *self.lock() = seen;
    }

    fn lock(&self) -> MutexGuard<'_, Seen> {
        // It is replaced as a whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
