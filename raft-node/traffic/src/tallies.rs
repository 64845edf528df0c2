//! Reads the filter's counters of services and peers. The filter counts by position in its table, and positions change
//! with the configuration, so the totals are kept here.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use farm_common::tally::{PeerCounts, ServiceCounts, Tally};
use farm_core::id::{Epoch, NodeId};
use farm_core::model::ServiceKey;
use farm_core::state::ClusterState;
use farm_core::table::{CounterIndices, counter_indices};

/// Counts for each service and each peer.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// What this node has accepted.
    pub services: BTreeMap<ServiceKey, ServiceCounts>,
    /// What it has forwarded and received.
    pub peers: BTreeMap<NodeId, PeerCounts>,
}

/// The totals since the daemon started.
#[derive(Default)]
pub struct Tallies(Mutex<Sampled>);

#[derive(Default)]
struct Sampled {
    epoch: Epoch,
    indices: CounterIndices,
    last: Option<(Instant, Box<Tally>)>,
    totals: Counts,
    /// The time that the totals cover.
    measured: Duration,
    refused: BTreeMap<ServiceKey, u64>,
}

impl Tallies {
    /// The totals at the last sample.
    #[must_use]
    pub fn totals(&self) -> Counts {
        self.lock().totals.clone()
    }

    /// The totals, and the time that they cover. It stands still while there is no filter.
    #[must_use]
    pub fn measured(&self) -> (Counts, Duration) {
        let sampled = self.lock();
        (sampled.totals.clone(), sampled.measured)
    }

    /// The attempts that this node has refused. The filter cannot count them, because it sees no answers.
    #[must_use]
    pub fn refused(&self, service: &ServiceKey) -> u64 {
        self.lock().refused.get(service).copied().unwrap_or(0)
    }

    /// Adds attempts that arrived while the port was closed or blocked.
    pub fn count_refused(&self, service: ServiceKey, attempts: u64) {
        *self.lock().refused.entry(service).or_default() += attempts;
    }

    /// Returns the increase since the last sample; `None` if there was none, or if positions have changed since.
    pub(crate) fn advance(&self, state: &ClusterState, me: NodeId, tally: Tally) -> Option<Counts> {
        let mut sampled = self.lock();
        let Sampled { epoch, indices, last, totals, measured, refused } = &mut *sampled;
        let now = Instant::now();
        let before = last.replace((now, Box::new(tally)));
        if *epoch != state.epoch {
            *epoch = state.epoch;
            let current = counter_indices(state, me).unwrap_or_default();
            if current != *indices {
                totals.services.retain(|key, _| current.services.contains_key(key));
                refused.retain(|key, _| current.services.contains_key(key));
                totals.peers.retain(|id, _| current.peers.contains_key(id));
                *indices = current;
                return None;
            }
        }
        let ((then, before), mut increase) = (before?, Counts::default());
        *measured += now.duration_since(then);
        // A filter that was attached again starts at zero, so differences saturate.
        for (key, index) in &indices.services {
            let index = usize::from(*index);
            let more = tally.services[index].zip(before.services[index], u64::saturating_sub);
            let total = totals.services.entry(*key).or_default();
            *total = total.zip(more, u64::saturating_add);
            increase.services.insert(*key, more);
        }
        for (id, index) in &indices.peers {
            let index = usize::from(*index);
            let more = tally.peers.get(index)?.zip(before.peers[index], u64::saturating_sub);
            let total = totals.peers.entry(*id).or_default();
            *total = total.zip(more, u64::saturating_add);
            increase.peers.insert(*id, more);
        }
        Some(increase)
    }

    fn lock(&self) -> MutexGuard<'_, Sampled> {
        // A panic loses one sample at most.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
