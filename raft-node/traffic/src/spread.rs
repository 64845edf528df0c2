//! Measures how evenly connections are spread over this node's buckets. Balancing moves whole buckets, so it cannot split
//! one that many clients share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use farm_core::id::NodeId;
use farm_core::model::{BUCKETS, Module, ModuleName, Protocol};
use farm_core::state::{ClusterState, Snapshot};
use farm_host::sockets::SockDiag;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::socketless::service;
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
        state: &ClusterState,
        socketless: &SocketlessServices,
    ) -> BTreeMap<ModuleName, Spread> {
        let mut next = self.next_recount.lock().await;
        let start = Instant::now();
        if next.is_none_or(|next| next <= start) {
            let counted = async { count(&mut SockDiag::open()?, me, state, socketless).await };
            let Ok(counted) = counted.await else { return BTreeMap::new() };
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
        let mut diag = match SockDiag::open() {
            Ok(diag) => diag,
            Err(error) => return tracing::error!(%error, "connections are not counted"),
        };
        while state.has_changed().is_ok() {
            let start = Instant::now();
            let snapshot = state.borrow().clone();
            match count(&mut diag, me, &snapshot.state, &socketless).await {
                Ok(counted) => *self.lock() = counted,
                Err(error) => tracing::warn!(%error, "cannot count connections"),
            }
            tokio::time::sleep(COUNT_EVERY.max(start.elapsed() * COUNT_SHARE)).await;
        }
    }
}

async fn count(
    diag: &mut SockDiag,
    me: NodeId,
    state: &ClusterState,
    socketless: &SocketlessServices,
) -> Result<BTreeMap<ModuleName, Spread>, farm_host::Error> {
    let mut flows = socketless.flows().unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot list the connections that the filter remembers");
        Default::default()
    });
    let mut counted = BTreeMap::new();
    for (name, module) in &state.modules {
        let mut buckets: Vec<usize> = Vec::new();
        let (tcp, udp) = (census::tcp(diag, state, module).await?, census::udp(diag, state, module).await?);
        for (transport, sockets) in [(Protocol::Tcp, tcp), (Protocol::Udp, udp)] {
            // Just after an application has started, the filter also remembers connections that have a socket.
            let key = |at: std::net::SocketAddr| service((at.ip().into(), transport, at.port().into()));
            let known: BTreeSet<_> =
                sockets.iter().map(|(socket, _)| (key(socket.local), socket.remote)).collect();
            flows.retain(|flow| !known.contains(&(flow.service, flow.client)));
            buckets.extend(sockets.iter().map(|(_, bucket)| *bucket));
        }
        buckets.extend(census::remembered(&flows, state, module).iter().map(|(.., bucket)| *bucket));
        counted.insert(name.clone(), spread(module, me, &buckets));
    }
    Ok(counted)
}

/// Computes the spread. `buckets` has one element per connection.
fn spread(module: &Module, me: NodeId, buckets: &[usize]) -> Spread {
    let mut counts = vec![0; BUCKETS];
    for bucket in buckets.iter().filter(|b| module.assignment[**b].current == Some(me)) {
        counts[*bucket] += 1;
    }
    Spread { connections: counts.iter().sum(), fullest: counts.iter().copied().max().unwrap_or(0) }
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
        let counted = spread(&module, me, &[3, 4, 4, 5, 5, 5, 6]);
        assert_eq!(counted, Spread { connections: 3, fullest: 2 });
        assert_eq!(spread(&module, me, &[]), Spread::default());
    }
}
