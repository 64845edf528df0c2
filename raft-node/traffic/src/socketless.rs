//! Services that this node serves although no socket of its network namespace does: published by a container, forwarded
//! to a virtual machine, or not running. The filter remembers their flows, which no socket shows.
//!
//! Detected by asking the kernel for listening sockets (sock_diag), and for connections that remain: an application that
//! ends accepts no new ones, but its old ones are here. A listener on the same port here, such as a container runtime's
//! user-space proxy, hides what address translation redirects before it; so do connections from before the translation
//! began, until the last of them has ended.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use farm_common::flow::protocol;
use farm_common::layout::MAP_IDENTITY;
use farm_core::id::NodeId;
use farm_core::model::{Protocol, VirtualIp};
use farm_core::state::{ClusterState, Snapshot};
use farm_dataplane::memory::{Memory, Remembered, Service};
use farm_host::sockets::SockDiag;
use farm_lease::LeaseHandle;
use farm_telemetry::journal::Journal;
use tokio::sync::watch;

use crate::desired::carried;

/// Pause between two looks: applications start and end at any time, and a flow is known from its next frame on.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Why nothing is known of such services.
#[derive(Debug, thiserror::Error)]
pub enum SocketlessError {
    /// The sockets cannot be listed.
    #[error(transparent)]
    Sockets(#[from] farm_host::Error),
    /// The filter's memory cannot be used.
    #[error("the filter cannot remember connections: {0}")]
    Memory(#[from] std::io::Error),
}

/// What was seen last, for others.
#[derive(Debug)]
pub struct SocketlessServices {
    pins: PathBuf,
    seen: Mutex<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    services: BTreeSet<Service>,
    trouble: Option<String>,
}

impl SocketlessServices {
    /// Nothing was seen yet; the filter with these pins keeps what it remembers.
    #[must_use]
    pub fn new(pins: PathBuf) -> Self {
        Self { pins, seen: Mutex::default() }
    }

    /// Whether no socket of this node serves it.
    #[must_use]
    pub fn has(&self, service: &Service) -> bool {
        self.seen().services.contains(service)
    }

    /// Whether there is a filter, which is made when the first virtual IP comes.
    fn has_filter(&self) -> bool {
        self.pins.join(MAP_IDENTITY).exists()
    }

    /// Why such services are not known, so that their flows end when their bucket moves.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        self.seen().trouble.clone()
    }

    /// The flows that the filter remembers for them.
    ///
    /// # Errors
    /// Where the kernel refuses to read its maps.
    pub fn flows(&self) -> std::io::Result<BTreeSet<Remembered>> {
        if self.seen().services.is_empty() {
            return Ok(BTreeSet::new());
        }
        Memory::open(&self.pins)?.flows()
    }

    /// Looks which of `served` have no socket here, and lets the filter remember the flows of those. What changed: those
    /// that have none any more, and those that have one again.
    async fn look(&self, served: &BTreeSet<Service>) -> Result<[BTreeSet<Service>; 2], SocketlessError> {
        let now = without_socket(served).await?;
        Memory::open(&self.pins)?.remember(&now)?;
        let before = std::mem::replace(&mut self.seen().services, now.clone());
        Ok([&now - &before, &(&before - &now) & served])
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        // Each change is one assignment.
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Checks periodically, while this node has a filter that follows the state.
pub async fn watch_sockets(
    me: NodeId,
    lease: LeaseHandle,
    mut state: watch::Receiver<Arc<Snapshot>>,
    socketless: Arc<SocketlessServices>,
    journal: Journal,
) {
    loop {
        let snapshot = state.borrow_and_update().clone();
        let (state_now, applied) = (&snapshot.state, lease.applied());
        let served = served(state_now, me);
        // A state from before the table in force knows less than the filter does.
        let known = applied.0 > 0 && state_now.epoch >= applied;
        if known && !served.is_empty() && socketless.has_filter() {
            let looked = socketless.look(&served).await;
            tell(&journal, &socketless, looked);
        }
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            changed = state.changed() => if changed.is_err() { return },
        }
    }
}

fn tell(
    journal: &Journal,
    socketless: &SocketlessServices,
    looked: Result<[BTreeSet<Service>; 2], SocketlessError>,
) {
    let trouble = looked.as_ref().err().map(ToString::to_string);
    let former = std::mem::replace(&mut socketless.seen().trouble, trouble.clone());
    if let Some(text) = trouble.filter(|text| former.as_ref() != Some(text)) {
        journal.note_about("sockets_unknown", "filter", text, "");
    }
    let [gone, here] = looked.unwrap_or_default();
    let note = |kind, services: BTreeSet<Service>, text: &str| {
        services.iter().for_each(|service| drop(journal.note_about(kind, &service.to_string(), text, "")));
    };
    note(
        "sockets_elsewhere",
        gone,
        "no socket on this node serves it, so the filter remembers its connections",
    );
    note("sockets_here", here, "sockets on this node serve it, and show its connections");
}

async fn without_socket(served: &BTreeSet<Service>) -> Result<BTreeSet<Service>, farm_host::Error> {
    let mut diag = SockDiag::open()?;
    let ports = |number: u8| served.iter().filter(|s| s.protocol == number).map(|s| s.at.port()).collect();
    let listeners = diag.listeners(&ports(protocol::TCP)).await?;
    let receivers = diag.receivers(&ports(protocol::UDP)).await?;
    let has_socket = |service: &Service| {
        let bound = if service.protocol == protocol::UDP { &receivers } else { &listeners };
        bound.iter().any(|at| covers(*at, service.at))
    };
    let idle = served.iter().filter(|service| !has_socket(service)).copied().collect();
    without_connection(&mut diag, idle).await
}

/// Those of `idle` without a listener that have no connection here either. The kernel walks all its sockets for it.
async fn without_connection(
    diag: &mut SockDiag,
    mut idle: BTreeSet<Service>,
) -> Result<BTreeSet<Service>, farm_host::Error> {
    let of_tcp = idle.iter().filter(|service| service.protocol == protocol::TCP);
    let sockets = diag.tcp(&of_tcp.map(|service| (service.at.ip(), service.at.port())).collect()).await?;
    for socket in sockets {
        idle.remove(&Service { at: socket.local, protocol: protocol::TCP });
    }
    Ok(idle)
}

/// A socket that is bound to no address serves all of its family; one of IPv6 those of IPv4 too, unless it was told not
/// to, which the kernel does not show here.
fn covers(bound: SocketAddr, service: SocketAddr) -> bool {
    let any = bound.ip().is_unspecified() && (bound.is_ipv6() || service.is_ipv4());
    bound.port() == service.port() && (any || bound.ip() == service.ip())
}

/// The services on virtual IPs that this node has on `lo`.
fn served(state: &ClusterState, me: NodeId) -> BTreeSet<Service> {
    let local: BTreeSet<VirtualIp> = carried(state, me, &BTreeSet::new())
        .into_iter()
        .filter(|(_, c)| c.local)
        .map(|(vip, _)| vip)
        .collect();
    let services = state.modules.values().flat_map(|module| module.services.keys());
    let here = services.filter(|(vip, ..)| local.contains(vip));
    here.map(|(vip, transport, port)| service(SocketAddr::new(vip.ip, *port), *transport)).collect()
}

/// As the filter names it.
#[must_use]
pub fn service(at: SocketAddr, transport: Protocol) -> Service {
    let protocol = match transport {
        Protocol::Tcp => protocol::TCP,
        Protocol::Udp => protocol::UDP,
    };
    Service { at, protocol }
}

#[cfg(test)]
mod tests {
    fn covers(bound: &str, service: &str) -> bool {
        super::covers(bound.parse().unwrap(), service.parse().unwrap())
    }

    #[test]
    fn a_listener_covers_what_it_gets() {
        assert!(covers("10.0.0.1:80", "10.0.0.1:80"));
        assert!(covers("0.0.0.0:80", "10.0.0.1:80"));
        assert!(covers("[::]:80", "10.0.0.1:80"));
        assert!(covers("[::]:80", "[fd00::1]:80"));
        assert!(!covers("0.0.0.0:80", "[fd00::1]:80"));
        assert!(!covers("10.0.0.2:80", "10.0.0.1:80"));
        assert!(!covers("0.0.0.0:81", "10.0.0.1:80"));
    }
}
