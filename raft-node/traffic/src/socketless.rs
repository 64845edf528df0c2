//! Services that this node serves although no socket of its network namespace does: published by a container, forwarded
//! to a virtual machine, or not running. The filter remembers their flows, which no socket shows.
//!
//! Detected by asking the kernel for listening sockets (sock_diag), and for connections that remain: an application that
//! ends accepts no new ones, but its old ones are here. A listener on the same port here, such as a container runtime's
//! user-space proxy, gets no client if the address is translated before it ([`crate::translations`]).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use farm_common::flow::protocol;
use farm_common::layout::MAP_IDENTITY;
use farm_common::memory::Stage;
use farm_core::code::EventCode;
use farm_core::connections::Connections;
use farm_core::id::NodeId;
use farm_core::model::{Protocol, ServiceKey, VirtualIp};
use farm_core::state::{ClusterState, Snapshot};
use farm_core::{Fact, fact};
use farm_dataplane::memory::{Memory, Remembered, Service};
use farm_host::sockets::SockDiag;
use farm_lease::LeaseHandle;
use farm_telemetry::journal::Journal;
use tokio::sync::watch;

use crate::desired::carried;
use crate::translations::Translations;

/// Interval between scans. Applications start and stop at any time, and the filter learns a flow from its next frame.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The port of the key for ranges.
const RANGES: u16 = farm_common::memory::ServiceKey::RANGES;

/// Why a scan failed.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.to_fact())]
pub enum SocketlessError {
    /// The sockets cannot be listed.
    #[error(transparent)]
    Sockets(#[from] farm_host::Error),
    /// The filter's memory cannot be used.
    Memory(#[from] std::io::Error),
}

impl SocketlessError {
    /// The message, with its code and values.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        match self {
            Self::Memory(error) => {
                fact!("flows_not_remembered", "the filter cannot remember connections: {error}", error)
            }
            Self::Sockets(error) => error.to_fact(),
        }
    }
}

/// The result of the last scan, shared with other tasks.
#[derive(Debug)]
pub struct SocketlessServices {
    /// What the firewall rules say about the services.
    pub translations: Translations,
    pins: PathBuf,
    last_scan: Mutex<LastScan>,
}

#[derive(Debug, Default)]
struct LastScan {
    services: BTreeSet<Service>,
    trouble: Option<Fact>,
}

impl SocketlessServices {
    /// Starts empty. The filter that is pinned at `pins` keeps the flows that it remembers.
    #[must_use]
    pub fn new(pins: PathBuf) -> Self {
        Self { translations: Translations::default(), pins, last_scan: Mutex::default() }
    }

    /// Whether no socket of this node serves it.
    #[must_use]
    pub fn has(&self, service: &Service) -> bool {
        self.last_scan().services.contains(service)
    }

    /// Whether a filter exists. It is created with the first virtual IP.
    fn has_filter(&self) -> bool {
        self.pins.join(MAP_IDENTITY).exists()
    }

    /// The error of the last scan. While scans fail, the flows of such services end when their bucket moves.
    #[must_use]
    pub fn trouble(&self) -> Option<Fact> {
        self.last_scan().trouble.clone()
    }

    /// The flows that the filter remembers for them. It does not see that a closed port refuses a client, so a service
    /// counts only if a rule may translate it, or if a client has got beyond its SYN.
    ///
    /// # Errors
    /// If the maps cannot be read.
    pub fn flows(&self) -> std::io::Result<BTreeSet<Remembered>> {
        if self.last_scan().services.is_empty() {
            return Ok(BTreeSet::new());
        }
        let mut flows = Memory::open(&self.pins)?.flows()?;
        let has_connected =
            |flow: &&Remembered| flow.service.protocol == protocol::TCP && flow.stage != Stage::Opening;
        let answering: BTreeSet<Service> =
            flows.iter().filter(has_connected).map(|flow| flow.service).collect();
        let closed = &self.translations.untranslated() - &answering;
        flows.retain(|flow| !closed.contains(&flow.service));
        Ok(flows)
    }

    /// Visits all flows that the filter remembers, without keeping them.
    pub(crate) fn visit(&self, visit: impl FnMut(Remembered)) -> std::io::Result<()> {
        if self.last_scan().services.is_empty() {
            return Ok(());
        }
        Memory::open(&self.pins)?.visit(visit)
    }

    /// Forgets the flows of `connections`. Blocks.
    ///
    /// # Errors
    /// If the maps cannot be opened.
    pub fn forget(&self, connections: &Connections) -> std::io::Result<()> {
        let mut memory = Memory::open(&self.pins)?;
        for connection in connections.iter() {
            memory.forget(&Service { at: connection.service, protocol: protocol::TCP }, connection.client);
        }
        Ok(())
    }

    /// Finds the services in `served` that have no socket here, and makes the filter remember their flows. Returns the
    /// services that lost their sockets, and those that regained one.
    async fn scan(&self, served: &BTreeSet<Service>) -> Result<[BTreeSet<Service>; 2], SocketlessError> {
        let mut now = without_socket(served).await?;
        let listed = Memory::open(&self.pins)?.listed_among(served)?;
        let translated = self.translations.among(&(served - &now), &listed).await?;
        now.extend(translated);
        Memory::open(&self.pins)?.remember(&now)?;
        let before = std::mem::replace(&mut self.last_scan().services, now.clone());
        Ok([&now - &before, &(&before - &now) & served])
    }

    fn last_scan(&self) -> MutexGuard<'_, LastScan> {
        // Each change is one assignment, so a panic cannot leave the value inconsistent.
        self.last_scan.lock().unwrap_or_else(PoisonError::into_inner)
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
        // A state that is older than the active table is stale.
        let known = applied.0 > 0 && state_now.epoch >= applied;
        if known && !served.is_empty() && socketless.has_filter() {
            let scanned = socketless.scan(&served).await;
            report_scan(&journal, &socketless, scanned);
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            changed = state.changed() => if changed.is_err() { return },
        }
    }
}

fn report_scan(
    journal: &Journal,
    socketless: &SocketlessServices,
    scanned: Result<[BTreeSet<Service>; 2], SocketlessError>,
) {
    let trouble = scanned.as_ref().err().map(SocketlessError::to_fact);
    let former = std::mem::replace(&mut socketless.last_scan().trouble, trouble.clone());
    if let Some(text) = trouble.filter(|text| former.as_ref() != Some(text)) {
        journal.note_about(EventCode::SocketsUnknown, "filter", text, "");
    }
    let [gone, here] = scanned.unwrap_or_default();
    let note = |kind, services: BTreeSet<Service>, text: Fact| {
        services
            .iter()
            .for_each(|service| drop(journal.note_about(kind, &service.to_string(), text.clone(), "")));
    };
    note(
        EventCode::SocketsElsewhere,
        gone,
        fact!(
            "sockets_elsewhere",
            "no socket on this node serves it, so the filter remembers its connections"
        ),
    );
    note(
        EventCode::SocketsHere,
        here,
        fact!("sockets_here", "sockets on this node serve it, and show its connections"),
    );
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
    // A range has ports without a listener at all times.
    let idle = served
        .iter()
        .filter(|service| service.at.port() != RANGES && !has_socket(service))
        .copied()
        .collect();
    without_connection(&mut diag, idle).await
}

/// Of the `idle` services, which have no listener, returns those without a connection. This makes the kernel walk all
/// sockets.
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

/// Whether a socket at `bound` serves `service`. A wildcard address covers its whole family. The IPv6 wildcard also covers
/// IPv4 unless `IPV6_V6ONLY` is set, which is not visible here.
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
    here.copied().map(service).collect()
}

/// The filter's key for a service. All ranges of an address and a protocol share one.
#[must_use]
pub fn service((vip, transport, ports): ServiceKey) -> Service {
    let protocol = match transport {
        Protocol::Tcp => protocol::TCP,
        Protocol::Udp => protocol::UDP,
    };
    Service { at: SocketAddr::new(vip.ip, ports.single().unwrap_or(RANGES)), protocol }
}

#[cfg(test)]
mod tests {
    fn covers(bound: &str, service: &str) -> bool {
        super::covers(bound.parse().unwrap(), service.parse().unwrap())
    }

    #[test]
    fn a_listener_covers_matching_addresses() {
        assert!(covers("10.0.0.1:80", "10.0.0.1:80"));
        assert!(covers("0.0.0.0:80", "10.0.0.1:80"));
        assert!(covers("[::]:80", "10.0.0.1:80"));
        assert!(covers("[::]:80", "[fd00::1]:80"));
        assert!(!covers("0.0.0.0:80", "[fd00::1]:80"));
        assert!(!covers("10.0.0.2:80", "10.0.0.1:80"));
        assert!(!covers("0.0.0.0:81", "10.0.0.1:80"));
    }
}
