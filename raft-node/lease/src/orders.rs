//! The interface between the lease thread and the rest of the daemon.
//!
//! Orders go to the thread through a bounded queue, and a byte on a socket pair wakes it. Results return through
//! another bounded queue and a few atomics. Callers may wait for the thread, but it never waits for them.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::time::Duration;

use farm_auth::LeaseKeys;
use farm_common::image::Image;
use farm_core::command::Command;
use farm_core::electors::Electors;
use farm_core::id::{ClusterId, EntryId, Epoch, Generation, Incarnation, NodeId};
use farm_core::lease::{AppliedFences, Ask, Expiry, Heard, Timing};
use farm_core::reach::Reach;
use farm_core::restart::Restarts;
use farm_core::run::Mark;
use farm_core::time::{BootTime, Span};
use farm_dataplane::clock::boot_now;
use farm_dataplane::sink::TableSink;
use farm_telemetry::histogram::SharedHistogram;
use tokio::sync::{mpsc as tokio_mpsc, oneshot};

use crate::datagram::RenewalExtras;
use crate::paths::Paths;
use crate::round_trips::RoundTrips;
use crate::{PeerWatch, queue};

/// Orders that may wait: a burst of appended Moves plus a few tables. Senders block beyond it.
pub const ORDERS_MAX: usize = 256;
/// Observations that may wait for the driver: a second of renewals of 32 nodes at 25 ms. Older ones are superseded anyway.
pub const OBSERVATIONS_MAX: usize = 1280;

/// Where each member's lease port is, per network.
pub type Routes = BTreeMap<NodeId, BTreeMap<String, SocketAddr>>;

/// Reports what this node's store holds. It must not block.
pub type StoreMark = Box<dyn Fn() -> Mark + Send + Sync>;

/// The identity of this node. It is set once, when the node is a member.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// This node.
    pub me: NodeId,
    /// This run of the daemon.
    pub incarnation: Incarnation,
}

/// The part of the replicated state that leases depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseState {
    /// The nodes that grant leases.
    pub electors: Electors,
    /// The lease addresses of all members.
    pub routes: Routes,
    /// Lease duration and renewal interval.
    pub timing: Timing,
    /// Fences of the applied state.
    pub fences: AppliedFences,
    /// The cluster's generation.
    pub generation: Generation,
    /// Longest lease that the profiles ever allowed (L8).
    pub bound: Span,
    /// Planned restarts, which allow longer leases.
    pub restarts: Restarts,
}

/// An order to the thread.
pub enum Order {
    /// The node became a member: start to renew, and to grant with these fences.
    Begin(Box<LeaseState>),
    /// This node has decided to continue alone in this generation, which may not be in the state yet. Lower ones are
    /// obsolete.
    Generation(Generation),
    /// The applied state changed.
    State(Box<LeaseState>),
    /// The roster changed.
    Keys(LeaseKeys),
    /// The filter was attached or adopted: write to it from now on.
    Filter(Box<dyn TableSink>),
    /// Any table that the previous run left in the filter has been adopted, and the state has reached its epoch. This
    /// run continues that lease. No deadline is written before this order.
    Inherited,
    /// Peers have checked and accepted this run of the store, so this node may grant leases.
    StoreVerified,
    /// A leader is known, so this node may request leases even if it inherited none.
    LeaderKnown,
    /// Publish this table: flip, grace period, and only then report its epoch.
    Publish(Image),
    /// This epoch needs no change of the filter, and counts as applied.
    Idle(Epoch),
    /// An entry is durable in this node's log; its fences hold before the append is acknowledged.
    Appended {
        /// The entry.
        entry: EntryId,
        /// The nodes that lose buckets, each with the target epoch.
        fences: Vec<(NodeId, Epoch)>,
        /// The command, if applying it changes which leases may be granted.
        leases: Option<Box<Command>>,
        /// Signalled when the fences are installed.
        done: mpsc::SyncSender<()>,
    },
    /// The log was truncated after this index.
    Truncated(u64),
    /// A snapshot is durable and stands for the log: its fences hold before it is acknowledged.
    Installed {
        /// Fences of the snapshot.
        fences: AppliedFences,
        /// Signalled when the fences are installed.
        done: mpsc::SyncSender<()>,
    },
    /// Sets or removes the tie-break's watch of the other voter. The previous watch is sent back, because closing its
    /// sockets can block in the kernel.
    Watch(Option<Box<dyn PeerWatch>>, oneshot::Sender<Option<Box<dyn PeerWatch>>>),
    /// The tie-break's decision is durable.
    Recorded,
    /// The tie-break's decision is not recorded: it was refused or withdrawn.
    Refused,
    /// Asks when the last grant below the fence of an entry expires.
    Expiry(Ask, oneshot::Sender<Expiry>),
    /// The nodes that this node can reach. Sent with every renewal from now on.
    Reach(Reach),
    /// Whether this node can serve clients. Without a filter it reports that it holds no lease, and is assigned no
    /// clients.
    Able(bool),
    /// Close (`true`) or reopen the filter: the guard is missing, or the filter was found detached.
    Shut(bool),
    /// Close the filter and stop the thread.
    End,
}

/// A renewal that this node's elector received.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The sender.
    pub node: NodeId,
    /// The content of the renewal, and its arrival time.
    pub heard: Heard,
    /// The data that was sent along with it.
    pub aside: RenewalExtras,
}

/// Latest observations by node.
pub type LastRenewals = Arc<Mutex<BTreeMap<NodeId, Observation>>>;

/// Histogram bounds for lease margins, in seconds: fine in the range of the profile `fast`, coarse in that of
/// `virtual`. The first bucket counts expired leases.
const MARGINS: [f64; 16] =
    [0.0, 0.01, 0.02, 0.03, 0.04, 0.05, 0.06, 0.075, 0.1, 0.2, 0.3, 0.4, 0.5, 1.0, 1.5, 2.0];

/// What the thread publishes about itself.
#[derive(Debug)]
pub struct LeaseReadings {
    /// Boot-clock deadline of this node's lease, ns.
    pub deadline: AtomicU64,
    /// Epoch of the filter, after the grace period.
    pub applied: AtomicU64,
    /// What was left (deadline minus now) each time a grant extended the lease.
    pub margins: SharedHistogram<{ MARGINS.len() }>,
    /// How often the lease had already expired when a grant arrived.
    pub lapses: AtomicU64,
    /// Grants received.
    pub grants: AtomicU64,
    /// Datagrams that were refused: malformed, forged, foreign.
    pub refused: AtomicU64,
    /// The networks on which datagrams of each peer arrive.
    pub paths: Paths,
    /// How long the electors take to answer.
    pub round_trips: RoundTrips,
}

impl Default for LeaseReadings {
    fn default() -> Self {
        Self {
            deadline: AtomicU64::new(0),
            applied: AtomicU64::new(0),
            margins: SharedHistogram::new(&MARGINS),
            lapses: AtomicU64::new(0),
            grants: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            paths: Paths::default(),
            round_trips: RoundTrips::default(),
        }
    }
}

/// The deadline until which a server that continued alone may serve without reacquiring the tie-break lock. After it,
/// another server may start alone, if that is enabled. A server that was frozen past the deadline sees this before it
/// does anything else.
#[derive(Debug, Default)]
pub struct Licence(AtomicU64);

impl Licence {
    /// Sets the deadline. `None` means no limit, because no other server could have started.
    pub fn set(&self, end: Option<BootTime>) {
        self.0.store(end.map_or(0, |end| end.0.max(1)), Ordering::Release);
    }

    /// The deadline, if there is one.
    #[must_use]
    pub fn end(&self) -> Option<BootTime> {
        let end = self.0.load(Ordering::Acquire);
        (end != 0).then_some(BootTime(end))
    }

    /// Whether the deadline has passed.
    #[must_use]
    pub fn is_over(&self, now: BootTime) -> bool {
        self.end().is_some_and(|end| end < now)
    }
}

/// A handle to the lease thread. Clones share it.
#[derive(Clone)]
pub struct LeaseHandle {
    orders: queue::Sender<Order>,
    wake: Arc<UnixStream>,
    /// The thread's status and counters.
    pub readings: Arc<LeaseReadings>,
    /// Set once the store is open. The thread sends the store's mark with every renewal.
    pub store: Arc<OnceLock<StoreMark>>,
    /// The thread stops renewing when this expires.
    pub licence: Arc<Licence>,
}

/// The thread's end of the queues.
pub(crate) struct ThreadEnd {
    pub orders: queue::Receiver<Order>,
    pub wake: UnixStream,
    pub readings: Arc<LeaseReadings>,
    pub store: Arc<OnceLock<StoreMark>>,
    pub licence: Arc<Licence>,
    pub observations: tokio_mpsc::Sender<Observation>,
}

/// Makes the queues.
pub(crate) fn queues() -> std::io::Result<(LeaseHandle, ThreadEnd, tokio_mpsc::Receiver<Observation>)> {
    let (orders, receiver) = queue::bounded(ORDERS_MAX);
    let (observations, observed) = tokio_mpsc::channel(OBSERVATIONS_MAX);
    let (wake, woken) = UnixStream::pair()?;
    wake.set_nonblocking(true)?;
    woken.set_nonblocking(true)?;
    let readings = Arc::<LeaseReadings>::default();
    let store = Arc::<OnceLock<StoreMark>>::default();
    let licence = Arc::<Licence>::default();
    let end = ThreadEnd {
        orders: receiver,
        wake: woken,
        readings: readings.clone(),
        store: store.clone(),
        licence: licence.clone(),
        observations,
    };
    Ok((LeaseHandle { orders, wake: Arc::new(wake), readings, store, licence }, end, observed))
}

impl LeaseHandle {
    /// Sends an order. Blocks while the queue is full; the thread empties it within microseconds.
    pub fn give(&self, mut order: Order) {
        while let Err(refused) = self.orders.try_send(order) {
            order = refused;
            self.wake();
            std::thread::sleep(Duration::from_millis(1));
        }
        self.wake();
    }

    /// Installs the fences of a durable entry; returns when they hold.
    pub fn fence(&self, entry: EntryId, fences: Vec<(NodeId, Epoch)>, leases: Option<Command>) {
        let (done, wait) = mpsc::sync_channel(1);
        self.give(Order::Appended { entry, fences, leases: leases.map(Box::new), done });
        // An error means the thread has ended, and with it all granting.
        let _ = wait.recv();
    }

    /// Installs the fences of a durable snapshot; returns when they hold.
    pub fn install(&self, fences: AppliedFences) {
        let (done, wait) = mpsc::sync_channel(1);
        self.give(Order::Installed { fences, done });
        // As above.
        let _ = wait.recv();
    }

    /// Asks the elector of this node for an expiry report.
    pub async fn expiry(&self, ask: Ask) -> Option<Expiry> {
        let (reply, answer) = oneshot::channel();
        self.give(Order::Expiry(ask, reply));
        answer.await.ok()
    }

    /// Boot-clock deadline of this node's lease in ns; 0 = none.
    #[must_use]
    pub fn deadline(&self) -> u64 {
        self.readings.deadline.load(Ordering::Relaxed)
    }

    /// Whether this node has a lease now.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.deadline() > boot_now()
    }

    /// Epoch that the filter works with.
    #[must_use]
    pub fn applied(&self) -> Epoch {
        Epoch(self.readings.applied.load(Ordering::Acquire))
    }

    fn wake(&self) {
        // A full socket means that the thread is being woken already.
        let _ = (&*self.wake).write(&[1]);
    }
}
