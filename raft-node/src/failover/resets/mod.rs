//! Resets the connections of a failed server, so that no client waits for it (docs/adr/0045).
//!
//! Each server lists its connections ([`list_connections`]), and sends the changes to all others ([`share_connections`]). When
//! a bucket has settled, its new owner makes the clients send a segment, which its kernel resets ([`Resets::run`]).

mod listing;
mod sharing;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use farm_consensus::Cluster;
use farm_core::code::EventCode;
use farm_core::connections::{Connection, Connections, Copies, Stranded};
use farm_core::fact;
use farm_core::id::{Epoch, NodeId};
use farm_core::lease::Timing;
use farm_host::tickle::Tickler;
use farm_lease::LeaseHandle;
use farm_proto::v1;
use farm_telemetry::journal::Journal;
use farm_traffic::SocketlessServices;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, sleep_until, timeout};

pub use self::listing::list_connections;
pub use self::sharing::share_connections;
use super::prober::ProbeResults;

/// When each client gets an ACK, in ms. They are repeated, because packets get lost. Linux answers one in 500 ms.
const ROUNDS: [u64; 5] = [0, 100, 650, 1_500, 3_500];
/// The sequence number grows by this from round to round, because a client does not answer one that is in its window.
const SEQUENCE_STEP: u32 = 0x3333_3333;
/// ACKs without a pause. The limit leaves room on the link for other traffic.
const BURST: usize = 128;
/// The pause between two bursts, and between two looks at the filter's epoch.
const PAUSE: Duration = Duration::from_millis(1);
/// Publishing a table takes one grace period. If it takes longer, the later rounds reach the clients.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(1);
/// Within this time, a server that serves has reported the last connections of its drain as closed.
const REPORTED_WITHIN: Duration = Duration::from_millis(400);

type SendAck = fn(&Tickler, Connection, u32) -> io::Result<()>;

/// This server's copies of the lists of the others.
#[derive(Clone, Default)]
pub struct Lists {
    copies: Arc<Mutex<Copies>>,
}

impl Lists {
    /// Applies an update from `node`. Returns whether it fits this server's copy, or `None` if it is malformed.
    #[must_use]
    pub fn receive(&self, node: NodeId, update: &v1::ConnectionsUpdate) -> Option<bool> {
        sharing::from_wire(update).map(|update| self.lock().update(node, update))
    }

    fn lock(&self) -> MutexGuard<'_, Copies> {
        // A wrong list only makes a client wait, or send one segment too many.
        self.copies.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Resets the clients of the buckets that this server has taken over.
#[derive(Clone)]
pub struct Resets {
    /// The agreed state.
    pub cluster: Cluster,
    /// The lease of this node.
    pub lease: LeaseHandle,
    /// The journal.
    pub journal: Journal,
    /// The connections of this server.
    pub own: watch::Receiver<Arc<Connections>>,
    /// Those of them that have no socket here.
    pub socketless: Arc<SocketlessServices>,
    /// The connections of the other servers.
    pub lists: Lists,
    /// Which of them this server reaches as a client would.
    pub probes: Arc<ProbeResults>,
}

impl Resets {
    /// Follows the state until Raft ends.
    pub async fn run(self) {
        let (mut states, mut running) = (self.cluster.states(), JoinSet::new());
        let mut stranded = Stranded::default();
        loop {
            let snapshot = states.borrow_and_update().clone();
            let holders = self.lists.lock().follow(&snapshot.state, self.cluster.me());
            for holder in holders {
                running.spawn(self.clone().reset(holder, snapshot.state.epoch));
            }
            let own = self.own.borrow().clone();
            let returned = stranded.follow(&snapshot.state, self.cluster.me(), &own);
            if !returned.is_empty() {
                running.spawn(self.clone().release(returned));
            }
            while running.try_join_next().is_some() {}
            if states.changed().await.is_err() {
                return;
            }
        }
    }

    async fn reset(self, holder: NodeId, epoch: Epoch) {
        let name = self.cluster.snapshot().state.name_of(holder);
        if self.serves(holder) {
            sleep(REPORTED_WITHIN).await;
        }
        // With an older table, the filter would forward the answers to the previous owner.
        let _ = timeout(PUBLISHED_WITHIN, self.published(epoch)).await;
        let connections = self.lists.lock().take(holder);
        if connections.is_empty() {
            return;
        }
        let count = connections.len();
        let text = fact!(
            "clients_reset",
            "resetting the connections that {name} no longer serves: {count}",
            name,
            count
        );
        self.journal.note_about(EventCode::ClientsReset, &name, text, "");
        if let Some(error) = self.tickle(connections, Tickler::send).await {
            let text = fact!(
                "clients_not_reset",
                "some clients may still wait for {name}, because no packet could be sent to them: {error}; check the routes, \
                 and the firewall's rules for outgoing packets",
                name,
                error
            );
            self.journal.note(EventCode::ClientsNotReset, text);
        }
    }

    /// Makes the clients reset this server's ends of the connections that they no longer have.
    async fn release(self, connections: Connections) {
        // Address translation would keep such an ACK from a container.
        let (socketless, flows) = (self.socketless.clone(), connections.clone());
        let failure = spawn_blocking(move || socketless.forget(&flows)).await.ok().and_then(Result::err);
        if let Some(error) = self.tickle(connections, Tickler::send_here).await.or(failure) {
            tracing::warn!(%error, "connections without a client may stay open");
        }
    }

    /// Sends all rounds, and returns an error of the last one.
    async fn tickle(&self, connections: Connections, send: SendAck) -> Option<io::Error> {
        let (start, connections) = (Instant::now(), Arc::new(connections));
        let (mut sequence, mut failure) = (0_u32, None);
        for at in ROUNDS {
            sleep_until(start + Duration::from_millis(at)).await;
            sequence = sequence.wrapping_add(SEQUENCE_STEP);
            let (lease, connections) = (self.lease.clone(), connections.clone());
            let round = move || send_round(&lease, &connections, sequence, send);
            failure = spawn_blocking(round).await.ok().flatten();
        }
        failure
    }

    /// Whether `node` answers probes, and is known to hold a lease. Only an elector knows the latter.
    fn serves(&self, node: NodeId) -> bool {
        let silence = Timing::of(self.cluster.snapshot().state.profile).silence();
        let heard = self.cluster.heard(node).filter(|heard| farm_lease::now().since(heard.at) < silence);
        heard.is_some_and(|heard| heard.leased)
            && self.probes.get().unreached.iter().all(|u| u.node != node.0)
    }

    async fn published(&self, epoch: Epoch) {
        while self.lease.applied() < epoch {
            sleep(PAUSE).await;
        }
    }
}

/// Calls `send` for each connection, and returns the last error. Blocks.
fn send_round(
    lease: &LeaseHandle,
    connections: &Connections,
    sequence: u32,
    send: SendAck,
) -> Option<io::Error> {
    let (mut rest, mut failure) = (connections.iter(), None);
    loop {
        let burst: Vec<Connection> = rest.by_ref().take(BURST).collect();
        // Without a lease, the filter would drop the answers.
        if burst.is_empty() || !lease.is_valid() {
            return failure;
        }
        for of_vip in burst.chunk_by(|a, b| a.service.ip() == b.service.ip()) {
            let error = match Tickler::open(of_vip[0].service.ip()) {
                Ok(tickler) => {
                    of_vip.iter().fold(None, |last, c| send(&tickler, *c, sequence).err().or(last))
                }
                Err(error) => Some(error),
            };
            failure = error.or(failure);
        }
        std::thread::sleep(PAUSE);
    }
}
