//! Whether the routers of the tie-break answer this node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use farm_core::code::EventCode;
use farm_core::model::Role;
use farm_core::resource::{Damping, Health, Resource, Verdict};
use farm_core::state::ClusterState;
use farm_core::tiebreak::{Mac, TieBreak};
use farm_core::time::UnixTime;
use farm_core::{Fact, fact};
use farm_host::{Netlink, check, neighbour};
use farm_proto::v1;
use farm_supervisor::verdict;
use farm_telemetry::journal::now_ms;
use futures::future::join_all;

use super::TieBreaker;
use super::decide::link_to;

/// One packet may be lost.
const DAMPING: Damping = Damping { rise: 1, fall: 2 };

/// The health of each router.
#[derive(Debug, Default)]
pub struct Routers {
    health: Mutex<BTreeMap<IpAddr, Resource>>,
    is_one_replaced: AtomicBool,
}

impl Routers {
    /// The routers that do not answer.
    #[must_use]
    pub fn silent(&self) -> Vec<v1::SilentRouter> {
        let silent = |(router, found): (&IpAddr, &Resource)| {
            let since_ms = found.since().0;
            (found.health() == Health::Down)
                .then(|| v1::SilentRouter { router: router.to_string(), since_ms })
        };
        self.lock().iter().filter_map(silent).collect()
    }

    /// The last time at which one of the reachable routers started to answer.
    #[must_use]
    pub fn last_back(&self) -> UnixTime {
        let all = self.lock();
        let back = all.values().filter(|found| found.health() == Health::Up).map(Resource::since);
        back.max().unwrap_or_default()
    }

    /// Whether a router in use had another MAC address than the pinned one at its last ping. It answers pings, but no claims.
    #[must_use]
    pub fn is_one_replaced(&self) -> bool {
        self.is_one_replaced.load(Ordering::Relaxed)
    }

    /// Forgets all but `routers`.
    pub fn keep(&self, routers: &[IpAddr]) {
        self.lock().retain(|router, _| routers.contains(router));
    }

    /// Records the result of a ping. Returns `Err` with the reason if `router` has just become unreachable, and `Ok` if
    /// it answers again.
    pub fn judge(&self, router: IpAddr, verdict: Verdict) -> Option<Result<(), Fact>> {
        let now = UnixTime(now_ms());
        let mut all = self.lock();
        let found = all.entry(router).or_insert_with(|| Resource::new(now));
        let was_silent = found.health() == Health::Down;
        let changed = found.judge(verdict, DAMPING, now);
        match found.health() {
            Health::Down if changed => Some(Err(found.why().clone())),
            Health::Up if was_silent => Some(Ok(())),
            Health::Init | Health::Up | Health::Down | Health::Unknown => None,
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, Resource>> {
        // Every change is one step, so a panic cannot leave the map inconsistent.
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Interval between pings.
const PING_EVERY: Duration = Duration::from_secs(5);
/// A router on the link answers at once.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Whether the kernel has learned another MAC address for `router`. The pings keep its entry current.
async fn is_replaced((router, pinned): (IpAddr, Mac)) -> bool {
    let (Ok(netlink), Ok((ifindex, _))) = (Netlink::open(), link_to(router).await) else { return false };
    matches!(neighbour::lookup(&netlink, ifindex, router).await, Ok(Some(found)) if found.mac != pinned)
}

impl TieBreaker {
    /// Pings the routers periodically, while they would decide between this node and another one. Ends with Raft.
    pub async fn ping_routers(self: Arc<Self>) {
        let mut states = self.cluster.states();
        let serves =
            |s: &ClusterState| s.nodes.get(&self.cluster.me()).is_some_and(|me| me.role == Role::Server);
        let tied =
            |state: &ClusterState| state.tied().is_some_and(|nodes| nodes.contains(&self.cluster.me()));
        let asks = |state: &ClusterState| state.tie_break.is_some() && serves(state) && tied(state);
        loop {
            if !asks(&self.cluster.snapshot().state) {
                self.routers.keep(&[]);
            }
            let Ok(state) = states.wait_for(|s| asks(&s.state)).await.map(|s| s.clone()) else { return };
            let routers: Vec<IpAddr> =
                state.state.tie_break.iter().flat_map(|t| t.routers.keys().copied()).collect();
            self.routers.keep(&routers);
            join_all(routers.into_iter().map(|router| self.ping_router(router))).await;
            let pinned = state.state.tie_break.iter().flat_map(TieBreak::fit);
            let replaced = join_all(Vec::from_iter(pinned).into_iter().map(is_replaced)).await;
            self.routers.is_one_replaced.store(replaced.contains(&true), Ordering::Relaxed);
            tokio::time::sleep(PING_EVERY).await;
        }
    }

    async fn ping_router(&self, router: IpAddr) {
        let found = check::ping(router, ANSWER_WITHIN).await;
        match self.routers.judge(router, verdict(found)) {
            Some(Err(why)) => self.journal.note(
                EventCode::RouterSilent,
                fact!("router_unusable", "{why}: the tie-break cannot use this router now", why),
            ),
            Some(Ok(())) => self.journal.note(
                EventCode::RouterAnswers,
                fact!("router_answers", "{router} answers again: the tie-break can use it", router),
            ),
            None => {}
        }
    }
}
