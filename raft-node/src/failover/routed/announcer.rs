//! Keeps routed addresses on the device that the routing daemon exports ([`farm_host::export`]), while this server may serve.
//! Their lifetime is the rest of the lease, so a daemon that freezes or dies withdraws them without doing anything.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use farm_core::reach::Reach;
use farm_core::routed::is_cut_off;
use farm_core::state::ClusterState;
use farm_core::time::BootTime;
use farm_host::{Error, Netlink, export};
use farm_traffic::{ANNOUNCE_EVERY, RoutingPart};
use farm_wire::Wire;
use tokio::time::{Instant, sleep};

use super::RoutedContext;

/// How long the table may be behind the state. Every change leaves it behind for some milliseconds.
const BEHIND_MAX: Duration = Duration::from_secs(1);
/// How often the device is checked, and switched on again.
const REOPEN_EVERY: Duration = Duration::from_secs(5);

struct Announcer {
    context: RoutedContext,
    /// The socket, the index of the device, and when that was opened.
    device: Option<(Netlink, u32, Instant)>,
    /// What this run has announced. The addresses of the run before a planned restart are left to expire.
    announced: BTreeSet<IpAddr>,
    /// When the table last had the newest epoch.
    current_at: Option<Instant>,
}

/// Runs until it is cancelled.
pub async fn announce_routes(context: RoutedContext) {
    let mut states = context.cluster.states();
    let mut announcer = Announcer { context, device: None, announced: BTreeSet::new(), current_at: None };
    loop {
        let snapshot = states.borrow_and_update().clone();
        let is_needed = snapshot.state.modules.values().any(|module| module.routed().next().is_some());
        let done = if is_needed { announcer.refresh(&snapshot.state).await } else { announcer.close().await };
        announcer
            .context
            .host
            .routing
            .set_trouble(RoutingPart::Announcement, done.err().map(|e| e.to_fact()));
        if is_needed {
            sleep(ANNOUNCE_EVERY).await;
        } else if states.changed().await.is_err() {
            return;
        }
    }
}

impl Announcer {
    fn wanted(&mut self, state: &ClusterState) -> BTreeSet<IpAddr> {
        let RoutedContext { cluster, lease, host, results, .. } = &self.context;
        if lease.applied() >= state.epoch {
            self.current_at = Some(Instant::now());
        }
        let is_current = self.current_at.is_some_and(|at| at.elapsed() < BEHIND_MAX);
        let may_serve = is_current && lease.is_valid() && host.sound() && !host.routing.is_stopping();
        let Some(node) = state.nodes.get(&cluster.me()).filter(|_| may_serve) else { return BTreeSet::new() };
        let own = results.get().reach.and_then(|reach| Reach::from_wire(reach).ok()).unwrap_or_default();
        let others: Vec<Reach> = state.nodes.keys().filter_map(|id| self.context.reach_of(*id)).collect();
        let mut wanted = BTreeSet::new();
        for module in state.modules.values() {
            for (vip, _) in
                module.routed().filter(|(vip, _)| host.carries(*vip) && state.announces(node, module, *vip))
            {
                let is_owner = module.assignment.iter().any(|bucket| bucket.current == Some(node.id));
                // An owner without a hop still serves those of its clients that arrive here.
                let forwards =
                    (host.routing.hop_mtu().is_some() || is_owner) && !is_cut_off(&own, &others, is_owner);
                if forwards || !module.needs_hop(vip) {
                    wanted.insert(vip.ip);
                }
            }
        }
        wanted
    }

    async fn refresh(&mut self, state: &ClusterState) -> Result<(), Error> {
        let wanted = self.wanted(state);
        if wanted.is_empty() && self.announced.is_empty() {
            return Ok(());
        }
        // After a failure the device is opened again. A node that stops has deleted it, and must not get it back.
        let (netlink, ifindex, opened_at) =
            match self.device.take().filter(|(.., at)| wanted.is_empty() || at.elapsed() < REOPEN_EVERY) {
                Some(device) => device,
                None => open().await?,
            };
        for ip in &self.announced - &wanted {
            export::withdraw(&netlink, ip).await?;
            self.announced.remove(&ip);
        }
        let left = BootTime(self.context.lease.deadline()).since(farm_lease::now());
        let seconds = u32::try_from(left.as_millis().div_ceil(1000).max(1)).unwrap_or(1);
        for ip in wanted {
            export::announce(&netlink, ifindex, ip, seconds).await?;
            self.announced.insert(ip);
            self.context.host.routing.note_announcement();
        }
        self.device = Some((netlink, ifindex, opened_at));
        Ok(())
    }

    async fn close(&mut self) -> Result<(), Error> {
        self.announced.clear();
        let Some((netlink, ..)) = self.device.take() else { return Ok(()) };
        export::close(&netlink).await
    }
}

async fn open() -> Result<(Netlink, u32, Instant), Error> {
    let netlink = Netlink::open()?;
    let ifindex = export::open(&netlink).await?;
    Ok((netlink, ifindex, Instant::now()))
}
