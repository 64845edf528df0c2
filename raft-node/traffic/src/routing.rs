//! What the tasks of routed addresses know about each other.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use farm_core::Fact;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use crate::HopSettings;

/// How often the lifetime of announced addresses is refreshed. The shortest lifetime is a second.
pub const ANNOUNCE_EVERY: Duration = Duration::from_millis(200);
const LINGER: Duration = Duration::from_nanos(farm_core::routed::LINGER.0);

/// A part of the host that routed addresses need.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RoutingPart {
    /// The device of the hop, with its filter.
    Device,
    /// Its rules and its peers.
    Rules,
    /// The device of announced addresses.
    Announcement,
}

#[derive(Default)]
struct Known {
    troubles: BTreeMap<RoutingPart, Fact>,
    hop_mtu: Option<u32>,
    announced_at: Option<Instant>,
    is_stopping: bool,
}

/// The state of the hop and of the announcements on this host.
pub struct RoutingView {
    /// The configuration of the hop.
    pub settings: HopSettings,
    /// The smallest MTU that another server has reported for the network of the hop.
    pub peers_mtu: watch::Sender<Option<u32>>,
    known: Mutex<Known>,
}

impl RoutingView {
    pub(crate) fn new(settings: HopSettings) -> Self {
        Self { settings, peers_mtu: watch::Sender::new(None), known: Mutex::default() }
    }

    /// Why parts of the host could not be set up.
    #[must_use]
    pub fn troubles(&self) -> Vec<Fact> {
        self.lock().troubles.values().cloned().collect()
    }

    /// Records or clears the failure of `part`.
    pub fn set_trouble(&self, part: RoutingPart, trouble: Option<Fact>) {
        let troubles = &mut self.lock().troubles;
        troubles.remove(&part);
        troubles.extend(trouble.map(|trouble| (part, trouble)));
    }

    pub(crate) fn has_trouble(&self, part: RoutingPart) -> bool {
        self.lock().troubles.contains_key(&part)
    }

    /// The MTU of this host in the network of the hop; `None` unless the hop is open.
    #[must_use]
    pub fn hop_mtu(&self) -> Option<u32> {
        self.lock().hop_mtu
    }

    pub(crate) fn set_hop_mtu(&self, mtu: Option<u32>) {
        self.lock().hop_mtu = mtu;
    }

    /// Records that addresses have just been announced.
    pub fn note_announcement(&self) {
        self.lock().announced_at = Some(Instant::now());
    }

    /// Whether the node is about to stop, and must announce nothing.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.lock().is_stopping
    }

    /// Ends all announcements.
    pub fn stop_announcing(&self) {
        self.lock().is_stopping = true;
    }

    /// Ends all announcements, and returns when routers have had time to follow.
    pub async fn withdraw(&self) {
        self.stop_announcing();
        let announced_at = self.lock().announced_at;
        if let Some(at) = announced_at {
            sleep_until(at + ANNOUNCE_EVERY + LINGER).await;
        }
    }

    /// Returns when the announced addresses have the lifetime of the current lease.
    pub async fn wait_for_refresh(&self) {
        let announced_at = self.lock().announced_at;
        if announced_at.is_some_and(|at| at.elapsed() < LINGER) {
            sleep(ANNOUNCE_EVERY * 2).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        // The fields are independent of each other, so a panic cannot leave them inconsistent.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
