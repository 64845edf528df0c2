//! Which servers this one reaches as a client would.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use farm_core::Fact;
use farm_core::service::Standings;
use farm_core::time::BootTime;
use farm_proto::v1;

/// The latest probe results of this server, shared with the API.
#[derive(Debug, Default)]
pub struct ProbeResults {
    probes: Mutex<ProbeReport>,
    standings: Mutex<Standings>,
    services: Mutex<(v1::ServiceReport, BootTime)>,
    routing: Mutex<Option<v1::RoutedReport>>,
}

/// Which servers this one reaches.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProbeReport {
    /// The result as it is sent to other nodes; `None` before the first round.
    pub reach: Option<v1::Reach>,
    /// The servers that do not answer, and on which link.
    pub unreached: Vec<v1::Unreached>,
    /// When the oldest unanswered probe of each server was sent, as Unix time in ms. The server may not count as lost yet.
    pub unanswered_since: HashMap<u64, u64>,
    /// What is wrong with its own service network, or empty.
    pub down: Fact,
}

impl ProbeResults {
    /// Returns the latest results.
    #[must_use]
    pub fn get(&self) -> ProbeReport {
        self.lock().clone()
    }

    /// Replaces the results.
    pub fn put(&self, report: ProbeReport) {
        *self.lock() = report;
    }

    /// Returns the latest check of this server's own services.
    #[must_use]
    pub fn services(&self) -> v1::ServiceReport {
        let (mut report, at) = self.services.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let routing = self.routing.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let age_ms = farm_lease::now().since(at).as_millis();
        report.faults.iter_mut().for_each(|fault| fault.since_ms += age_ms);
        v1::ServiceReport { age_ms, routing, ..report }
    }

    /// Replaces the latest check of the routed addresses.
    pub fn put_routing(&self, report: Option<v1::RoutedReport>) {
        *self.routing.lock().unwrap_or_else(PoisonError::into_inner) = report;
    }

    /// Replaces that check by one whose counters were read `at` that time.
    pub fn put_services(&self, report: v1::ServiceReport, at: BootTime) {
        *self.services.lock().unwrap_or_else(PoisonError::into_inner) = (report, at);
    }

    /// Returns what the renewals say about this server's own clients.
    #[must_use]
    pub fn standings(&self) -> Standings {
        *self.standings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces it.
    pub fn put_standings(&self, standings: Standings) {
        *self.standings.lock().unwrap_or_else(PoisonError::into_inner) = standings;
    }

    fn lock(&self) -> MutexGuard<'_, ProbeReport> {
        // The value is replaced as a whole, so a panic cannot leave it inconsistent.
        self.probes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
