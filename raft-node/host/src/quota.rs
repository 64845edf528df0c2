//! Limits the connections of a listener, in total and for each address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Counts open connections. Clones share the count.
#[derive(Clone, Debug)]
pub struct Quota {
    total: usize,
    per_address: usize,
    open: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
}

/// One connection of a [`Quota`], until it is dropped.
#[derive(Debug)]
pub struct Slot {
    quota: Quota,
    from: IpAddr,
}

impl Quota {
    /// Allows `total` connections, of which one address may have `per_address`.
    #[must_use]
    pub fn new(total: usize, per_address: usize) -> Self {
        Self { total, per_address, open: Arc::default() }
    }

    /// Counts a connection; `None` if it exceeds a limit.
    #[must_use]
    pub fn take(&self, from: IpAddr) -> Option<Slot> {
        let mut open = self.lock();
        if open.get(&from).is_some_and(|count| *count >= self.per_address)
            || open.values().sum::<usize>() >= self.total
        {
            return None;
        }
        *open.entry(from).or_default() += 1;
        Some(Slot { quota: self.clone(), from })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, usize>> {
        // Nothing panics while the lock is held.
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut open = self.quota.lock();
        if let Some(count) = open.remove(&self.from).filter(|count| *count > 1) {
            open.insert(self.from, count - 1);
        }
    }
}
