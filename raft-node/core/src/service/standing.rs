//! When a server offers to give up the clients of a module, and when it takes them again.

use std::collections::BTreeMap;

use super::{Fault, ServiceWatch};
use crate::model::ServiceKey;
use crate::time::{BootTime, Span};

/// The first pause before a server that has given up its clients gets them again. Each further failure doubles it.
pub const FIRST_PAUSE: Span = Span::seconds(10);
/// The longest pause is 2^5 = 32 times the first.
const DOUBLINGS_MAX: u32 = 5;
/// Failures are forgotten after this time without one.
const FORGIVEN: Span = Span::seconds(600);
/// After its own failure, a server waits so long before it takes the clients of another. If all have failed alike, the others
/// recover within that time too.
const RECOVERY: Span = Span::seconds(3);

/// A retry that has neither failed nor completed a connection ends after this time, because no client is calling.
const RETRY_MAX: Span = Span::seconds(15);

/// What a server says about its modules with each renewal. Each bit stands for the module with that slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Standings {
    /// It fails their clients, pauses after that, or would refuse them.
    pub failing: u32,
    /// It could take the clients of another server.
    pub sound: u32,
}

impl Standings {
    /// Adds the module with this slot.
    pub fn insert(&mut self, slot: u8, failing: bool, sound: bool) {
        self.failing |= bit(slot) * u32::from(failing);
        self.sound |= bit(slot) * u32::from(sound && !failing);
    }

    /// Whether it fails the clients of the module with this slot.
    #[must_use]
    pub fn is_failing(self, slot: u8) -> bool {
        self.failing & bit(slot) != 0
    }

    /// Whether it could take more of them.
    #[must_use]
    pub fn is_sound(self, slot: u8) -> bool {
        self.sound & bit(slot) != 0
    }
}

fn bit(slot: u8) -> u32 {
    const _: () = assert!(farm_common::layout::MODULES <= u32::BITS as usize);
    1_u32.checked_shl(slot.into()).unwrap_or(0)
}

/// One module on this server.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Standing {
    /// The service that fails, why, and since when.
    failure: Option<(ServiceKey, Fault, BootTime)>,
    retry_at: BootTime,
    /// The service that is tried again, and since when.
    retried: Option<(ServiceKey, BootTime)>,
    failures: u32,
    /// When it last had a failure.
    last: BootTime,
    /// It is known to turn all clients away.
    refuses: bool,
    owns: bool,
}

impl Standing {
    /// Takes the services of the module, and whether this server owns any of its buckets. A local obstacle outlasts the
    /// pause, because a retry could only fail more clients.
    pub fn update(
        &mut self,
        now: BootTime,
        services: &BTreeMap<ServiceKey, &ServiceWatch>,
        owns: bool,
        has_application: bool,
    ) {
        let was_known = self.has_known_fault();
        let is_known = |watch: &ServiceWatch| was_known || watch.fault(now, has_application).is_some();
        self.refuses = services.values().any(|watch| watch.refuses(now) && is_known(watch));
        self.owns = owns;
        let mut confirmed = services.iter().filter(|(_, watch)| owns && watch.should_give_up(now));
        let found = confirmed
            .find_map(|(key, watch)| watch.fault(now, false).map(|(fault, since)| (*key, fault, since)));
        if found.is_some() && self.failure.is_none() {
            self.failures = if now.since(self.last) < FORGIVEN { self.failures } else { 0 };
            // The server sees when an obstacle is removed, and must not go on reporting it.
            let is_blind = found.is_some_and(|(_, fault, _)| fault == Fault::Unanswered);
            let doublings = if is_blind { self.failures.min(DOUBLINGS_MAX) } else { 0 };
            self.retry_at = now + Span(FIRST_PAUSE.0 << doublings);
            self.failures = self.failures.saturating_add(1);
        }
        let is_obstructed =
            |key: &ServiceKey| services.get(key).is_some_and(|watch| watch.obstacle(now).is_some());
        let pauses = !owns && now < self.retry_at;
        let unanswered = self.failure.filter(|(_, fault, _)| *fault == Fault::Unanswered);
        self.failure = found.or(self.failure.filter(|(key, ..)| pauses || is_obstructed(key)));
        self.retried = unanswered.map(|(key, ..)| (key, now)).or(self.retried).filter(|(key, since)| {
            let is_unproven = services.get(key).is_some_and(|watch| watch.completed_at < *since);
            self.failure.is_none() && is_unproven && now.since(*since) < RETRY_MAX
        });
        if self.failure.is_some() {
            self.last = now;
        }
    }

    /// Takes that the services are not checked, because the module is closed or the server is in maintenance. A failing server
    /// stays out until its next check, because clients would arrive before that.
    pub fn close(&mut self) {
        *self = Self { refuses: self.has_known_fault(), ..Self::default() };
    }

    fn has_known_fault(&self) -> bool {
        self.refuses || self.failure.is_some()
    }

    /// Whether other servers should have the clients. An owner keeps them until they are seen to fail.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.failure.is_some() || (self.refuses && !self.owns)
    }

    /// Whether its last failure is long enough ago.
    #[must_use]
    pub fn has_recovered(&self, now: BootTime) -> bool {
        self.failures == 0 || now.since(self.last) >= RECOVERY
    }

    /// The service that gets clients again after a failure, although nothing shows yet that it works, and since when.
    #[must_use]
    pub fn retried(&self) -> Option<(ServiceKey, BootTime)> {
        self.retried
    }

    /// Why this server offers to give up its clients, and since when.
    #[must_use]
    pub fn failure(&self) -> Option<(ServiceKey, Fault, BootTime)> {
        self.failure
    }
}
