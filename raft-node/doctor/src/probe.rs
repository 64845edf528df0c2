//! Looks at the machine and at the way to the other nodes, and changes nothing.

mod clock;
mod machine;
mod network;

use std::time::Duration;

use farm_core::{Fact, fact};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

pub use network::{Peer, carried, chains_to_open, port_open, round_trip, service_rules};

use crate::{Facts, Link, Looked, Pair, Plan, measure};

/// How long stalls are looked for.
const WATCH: Duration = Duration::from_secs(1);
/// Durable writes that are tried.
const WRITES: usize = 20;
/// No probe of the machine takes longer, unless the machine hangs.
const LIMIT: Duration = Duration::from_secs(5);

/// To load the filter takes some seconds on a slow machine. A node that examines another one waits longer than this.
const LOAD_LIMIT: Duration = Duration::from_secs(15);

/// Everything about this machine; what is known of the others is added to it.
pub async fn look(plan: &Plan, pairs: Vec<Pair>) -> Facts {
    let directory = plan.data_dir.clone();
    let priority = plan.priority;
    let (stall, sync, links, firewall, mtus, (filter, clock)) = tokio::join!(
        within(fact!("the_scheduler", "the scheduler"), move || measure::longest_realtime_stall(
            WATCH, priority
        )
        .map_err(words)),
        within(fact!("the_disk", "the disk"), move || {
            measure::durable_writes(machine::existing(&directory), WRITES).map_err(words)
        }),
        links(plan),
        network::firewall(plan),
        network::mtus(plan),
        own_filter(),
    );
    Facts {
        kernel: machine::kernel(),
        filter,
        clock,
        clock_source: clock::source(),
        slew: clock::slew(),
        stall,
        realtime_share: machine::realtime_share(),
        missing: machine::missing_capabilities(),
        lockable: machine::lockable(),
        disk: machine::disk(&plan.data_dir),
        sync,
        mtus,
        links,
        firewall,
        pairs,
        clients: None,
        lease: plan.lease,
        serves: plan.serves,
        data_dir: plan.data_dir.clone(),
        mode: plan.mode,
    }
}

fn words(error: std::io::Error) -> Fact {
    Fact::of_error(&error)
}

/// What blocks, in a thread of its own. Where the machine hangs the thread stays until it does no more.
async fn within<T: Send + 'static>(
    what: Fact,
    work: impl FnOnce() -> Looked<T> + Send + 'static,
) -> Looked<T> {
    within_limit(LIMIT, what, work).await
}

async fn within_limit<T: Send + 'static>(
    limit: Duration,
    what: Fact,
    work: impl FnOnce() -> Looked<T> + Send + 'static,
) -> Looked<T> {
    match timeout(limit, spawn_blocking(work)).await {
        Ok(Ok(looked)) => looked,
        Ok(Err(_)) => Err(fact!("doctor_probe_failed", "the probe failed")),
        Err(_) => Err(fact!(
            "doctor_probe_timed_out",
            "{what} did not answer within {seconds} s",
            what,
            seconds = limit.as_secs()
        )),
    }
}

/// Whether the kernel takes the filter, and reads the same clock.
async fn own_filter() -> (Looked<Result<bool, Fact>>, Looked<Result<(), Fact>>) {
    let filter =
        || Ok(farm_dataplane::attach::rehearse().and_then(|loaded| loaded.jitted()).map_err(Fact::foreign));
    let clock = || Ok(farm_dataplane::clock::refuse_time_namespace().map_err(Fact::foreign));
    tokio::join!(
        within_limit(LOAD_LIMIT, fact!("the_kernel", "the kernel"), filter),
        within(fact!("the_kernel", "the kernel"), clock)
    )
}

async fn links(plan: &Plan) -> Vec<Link> {
    let mut links = Vec::new();
    for (device, filter) in &plan.links {
        let (name, pins, mode) = (filter.clone(), plan.pin_dir.clone(), plan.mode);
        let inspect = move || farm_dataplane::attach::inspect(&pins, &name, mode).map_err(Fact::foreign);
        let inspected = within(fact!("the_kernel", "the kernel"), inspect).await;
        let arp = farm_host::sysctl::in_force(device).map_err(|error| error.to_fact());
        links.push(Link { device: device.clone(), filter: filter.clone(), inspected, arp });
    }
    links
}
