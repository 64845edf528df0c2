//! Keeps the list of this server's connections up to date, within a share of the processor.

use std::sync::Arc;
use std::time::Duration;

use farm_consensus::Cluster;
use farm_core::code::EventCode;
use farm_core::connections::{Census, Connections, limit};
use farm_core::model::Role;
use farm_core::state::ClusterState;
use farm_core::{Fact, fact};
use farm_telemetry::journal::Journal;
use farm_traffic::HostView;
use nix::time::{ClockId, clock_gettime};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The shortest interval between two lists. It leaves 100 ms to build and send one, until a connection is 250 ms old.
const INTERVAL: Duration = Duration::from_millis(150);
/// The interval while no client sends, because the kernel also ends connections by itself.
const QUIET_INTERVAL: Duration = Duration::from_secs(10);
/// Up to this many connections, the age of the list matters more than its cost.
const FEW: usize = 5_000;
/// Listing uses at most 1/N of a core: with few connections, and with more. The kernel also walks the sockets in TIME_WAIT.
const SHARES: (u32, u32) = (5, 33);
/// The shortest time between two events about an incomplete list.
const REPORT_EVERY: Duration = Duration::from_secs(3_600);

/// The result of one look at the kernel's tables.
struct Listing {
    /// `None` if it is unchanged.
    list: Option<Connections>,
    /// Why it is incomplete.
    trouble: Option<Fact>,
    /// The time until the next one.
    interval: Duration,
}

/// Publishes this server's connections in `list`, until it is cancelled.
pub async fn list_connections(
    cluster: Cluster,
    host: Arc<HostView>,
    journal: Journal,
    list: watch::Sender<Arc<Connections>>,
) {
    let (mut activities, mut listed_at, mut reported_at) = ([None; 2], Instant::now(), None::<Instant>);
    loop {
        let (start, snapshot) = (Instant::now(), cluster.snapshot());
        let servers = snapshot.state.nodes.values().filter(|node| node.role == Role::Server).count();
        let (before, activity) = (list.borrow().clone(), host.activity().filter(|_| servers > 1));
        // A packet is counted before it opens a connection, so each change causes two lists.
        let is_active = activities != [activity; 2];
        activities = [activities[1], activity];
        let mut interval = INTERVAL;
        if is_active || (!before.is_empty() && start - listed_at >= QUIET_INTERVAL) {
            let host = host.clone();
            let listing = move || next_list(&host, &snapshot.state, &before, limit(servers));
            let Ok(listing) = tokio::task::spawn_blocking(listing).await else { return };
            (listed_at, interval) = (start, listing.interval);
            if let Some(next) = listing.list {
                list.send_replace(Arc::new(next));
            }
            if let Some(text) = listing.trouble
                && reported_at.is_none_or(|at| start - at >= REPORT_EVERY)
            {
                journal.note(EventCode::ConnectionsUnlisted, text);
                reported_at = Some(start);
            }
        }
        sleep_until(start + interval).await;
    }
}

fn next_list(host: &HostView, state: &ClusterState, before: &Connections, limit: usize) -> Listing {
    let start = processor_time();
    let mut census = Census::new(before, limit);
    let counted = host.count_connections(state, &mut census);
    let count = census.total();
    let trouble = match counted {
        Ok(()) => (count > limit).then(|| {
            fact!(
                "connections_over_limit",
                "this server has {count} open connections; if it fails, only the oldest {limit} are reset",
                count,
                limit
            )
        }),
        Err(cause) => {
            census.keep_all();
            Some(fact!(
                "connections_unlisted",
                "if this server fails, its connections are not reset: {cause}",
                cause
            ))
        }
    };
    let list = Some(census.finish()).filter(|list| list != before);
    let share = if count <= FEW { SHARES.0 } else { SHARES.1 };
    Listing { list, trouble, interval: INTERVAL.max(processor_time().saturating_sub(start) * share) }
}

/// Of this thread. Unlike the wall clock, it does not grow while others keep the machine busy.
fn processor_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from).unwrap_or_default()
}
