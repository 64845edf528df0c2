//! Measures how evenly connections are spread over this node's buckets. Balancing moves whole buckets, so it cannot split
//! one that many clients share.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use farm_core::connections::Connection;
use farm_core::id::NodeId;
use farm_core::model::{BUCKETS, Criterion, Module, ModuleName, Protocol};
use farm_core::state::{ClusterState, Snapshot};
use farm_core::table::bucket_of;
use farm_dataplane::memory::Remembered;
use farm_host::sockets::SockDiag;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::{SocketlessServices, census};

/// Shortest pause between two counts. Monitoring does not scrape more often.
const COUNT_EVERY: Duration = Duration::from_secs(15);
/// Counting uses at most 1/N of a core. It is costly, because the kernel walks all sockets.
const COUNT_SHARE: u32 = 100;

/// Connections of one module in the buckets that this node owns.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Spread {
    /// The total.
    pub connections: u64,
    /// The number in the fullest bucket.
    pub fullest: u64,
}

/// The last count, by module.
#[derive(Debug, Default)]
pub struct Spreads {
    counted: Mutex<BTreeMap<ModuleName, Spread>>,
    /// When a request may cause the next count.
    next_recount: tokio::sync::Mutex<Option<Instant>>,
}

impl Spreads {
    /// The spread of one module; `None` before the first count.
    #[must_use]
    pub fn of(&self, module: &ModuleName) -> Option<Spread> {
        self.lock().get(module).copied()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<ModuleName, Spread>> {
        // The map is replaced atomically, so a panic cannot leave it inconsistent.
        self.counted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts now, unless frequent requests would take too much processor time. Empty if the kernel cannot be asked.
    pub async fn recount(
        &self,
        me: NodeId,
        snapshot: Arc<Snapshot>,
        socketless: &SocketlessServices,
    ) -> BTreeMap<ModuleName, Spread> {
        let mut next = self.next_recount.lock().await;
        let start = Instant::now();
        if next.is_none_or(|next| next <= start) {
            let Ok(counted) = count(me, snapshot, socketless).await else { return BTreeMap::new() };
            *self.lock() = counted;
            *next = Some(start + start.elapsed() * COUNT_SHARE);
        }
        self.lock().clone()
    }

    /// Counts periodically until the state's sender is gone.
    pub async fn run(
        self: Arc<Self>,
        me: NodeId,
        state: watch::Receiver<Arc<Snapshot>>,
        socketless: Arc<SocketlessServices>,
    ) {
        while state.has_changed().is_ok() {
            let start = Instant::now();
            let snapshot = state.borrow().clone();
            match count(me, snapshot, &socketless).await {
                Ok(counted) => *self.lock() = counted,
                Err(error) => tracing::warn!(%error, "cannot count connections"),
            }
            tokio::time::sleep(COUNT_EVERY.max(start.elapsed() * COUNT_SHARE)).await;
        }
    }
}

async fn count(
    me: NodeId,
    snapshot: Arc<Snapshot>,
    socketless: &SocketlessServices,
) -> Result<BTreeMap<ModuleName, Spread>, farm_host::Error> {
    let flows = socketless.flows().unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot list the connections that the filter remembers");
        Default::default()
    });
    let vips = |transport: Protocol| -> BTreeSet<IpAddr> {
        let services = snapshot.state.modules.values().flat_map(|module| module.services.keys());
        services.filter(|key| key.1 == transport).map(|key| key.0.ip).collect()
    };
    let (tcp_vips, udp_vips) = (vips(Protocol::Tcp), vips(Protocol::Udp));
    let mut udp = Vec::new();
    if !udp_vips.is_empty() {
        udp = SockDiag::open()?.connections(Protocol::Udp, |at| udp_vips.contains(&at.ip())).await?;
    }
    let counting = tokio::task::spawn_blocking(move || {
        let mut counter = Counter::new(me, &snapshot.state, flows);
        udp.iter().for_each(|socket| counter.socket(Protocol::Udp, socket.local, socket.remote));
        if !tcp_vips.is_empty() {
            farm_host::established::visit(|Connection { service, client }| {
                if tcp_vips.contains(&service.ip()) {
                    counter.socket(Protocol::Tcp, service, client);
                }
            })?;
        }
        Ok(counter.finish())
    });
    // The task is cancelled only when the daemon stops.
    counting.await.unwrap_or_else(|_| Ok(BTreeMap::new()))
}

/// Counts connections by bucket. It keeps none of them, because a server may have 100,000.
struct Counter<'a> {
    me: NodeId,
    state: &'a ClusterState,
    /// The remembered flows whose socket has not been counted.
    flows: BTreeSet<Remembered>,
    /// The modules and criteria of each local address. Most connections share a few.
    services: BTreeMap<(Protocol, SocketAddr), Vec<(&'a ModuleName, Criterion)>>,
    counts: BTreeMap<&'a ModuleName, Vec<u64>>,
}

impl<'a> Counter<'a> {
    fn new(me: NodeId, state: &'a ClusterState, flows: BTreeSet<Remembered>) -> Self {
        Self { me, state, flows, services: BTreeMap::new(), counts: BTreeMap::new() }
    }

    fn socket(&mut self, transport: Protocol, local: SocketAddr, client: SocketAddr) {
        // Just after an application has started, the filter also remembers connections that have a socket.
        census::remove_flow(&mut self.flows, transport, local, client);
        self.add(transport, local, client);
    }

    fn add(&mut self, transport: Protocol, local: SocketAddr, client: SocketAddr) {
        let state = self.state;
        let services = self.services.entry((transport, local)).or_insert_with(|| {
            let of =
                |(name, module)| census::criteria(module, transport, local).into_iter().zip(repeat(name));
            state.modules.iter().flat_map(of).map(|(by, name)| (name, by)).collect()
        });
        for (name, by) in services {
            self.counts.entry(name).or_insert_with(|| vec![0; BUCKETS])
                [bucket_of(state, client, *by).index()] += 1;
        }
    }

    fn finish(mut self) -> BTreeMap<ModuleName, Spread> {
        for flow in std::mem::take(&mut self.flows) {
            self.add(census::transport(&flow), flow.service.at, flow.client);
        }
        let of = |(name, module): (&ModuleName, &Module)| {
            let counts = self.counts.get(name).map_or(&[][..], Vec::as_slice);
            (name.clone(), spread(module, self.me, counts))
        };
        self.state.modules.iter().map(of).collect()
    }
}

/// Computes the spread from the number of connections in each bucket.
fn spread(module: &Module, me: NodeId, counts: &[u64]) -> Spread {
    let buckets = module.assignment.iter().zip(counts);
    let owned = buckets.filter(|(bucket, _)| bucket.current == Some(me)).map(|(_, count)| *count);
    Spread { connections: owned.clone().sum(), fullest: owned.max().unwrap_or(0) }
}

#[cfg(test)]
mod tests {
    use farm_core::model::ModuleKind;

    use super::*;

    #[test]
    fn only_owned_buckets_are_counted() {
        let me = NodeId(1);
        let mut module = Module::new(ModuleKind::Farm, 0, BUCKETS);
        for bucket in [3, 4] {
            module.assignment[bucket].current = Some(me);
        }
        module.assignment[5].current = Some(NodeId(2));
        let counted = spread(&module, me, &[0, 0, 0, 1, 2, 3, 1]);
        assert_eq!(counted, Spread { connections: 3, fullest: 2 });
        assert_eq!(spread(&module, me, &[]), Spread::default());
    }
}
