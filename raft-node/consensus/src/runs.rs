//! Detects stores that were copied, restored from a backup or reverted with their virtual machine. Such a store has
//! lost votes and entries. Under its old id it could vote twice, or elect a leader that lacks acknowledged entries.
//!
//! Each start of a store begins a *run*, with the next number (persisted before it is sent) and a random nonce. Every
//! message carries both. A store is a copy if its number is below the highest seen for its id, or equal with another
//! nonce.
//!
//! That does not detect a store that was reverted to a point within its last run. So every lease renewal also carries
//! the store's durable, committed extent, and every message the extent at the start of the run. A store that starts
//! with less than it was known to hold has been reverted.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use farm_core::id::NodeId;
use farm_core::run::{Extent, Mark, Run};
use farm_core::state::Snapshot;
use farm_proto::v1;
use farm_store::LogStore;
use prost::Message;
use tokio::sync::watch;

use crate::store::{durable, term_of};

/// Record: the number of this store's last run (`farm.v1.StoreRun`).
const RUN: &str = "run";
/// Record: the newest run seen of each member (`farm.v1.StoreRuns`).
const SEEN: &str = "runs seen";

/// Stands for the machine on which a store runs.
pub type MachineHash = [u8; 32];

/// The machine of the last run of `disk`; `None` if an earlier version made that run.
#[must_use]
pub fn last_machine(disk: &dyn LogStore) -> Option<MachineHash> {
    v1::StoreRun::decode(disk.meta(RUN)?).ok()?.machine.as_ref().try_into().ok()
}

/// The run and the growing extent of the local store, as reported to peers. Clones share it.
#[derive(Clone, Debug)]
pub struct OwnStore {
    run: Run,
    began: Extent,
    term: Arc<AtomicU64>,
    index: Arc<AtomicU64>,
}

impl OwnStore {
    /// Starts tracking `run`, whose store initially holds `began`.
    #[must_use]
    pub fn new(run: Run, began: Extent) -> Self {
        Self { run, began, term: Arc::default(), index: Arc::default() }
    }

    /// Records that a vote of `term` is durable.
    pub(crate) fn record_vote(&self, term: u64) {
        self.term.fetch_max(term, Ordering::Relaxed);
    }

    /// Records that all entries up to `index` are committed and durable, so they are never truncated.
    pub(crate) fn record_committed(&self, index: u64) {
        self.index.fetch_max(index, Ordering::Relaxed);
    }

    /// The current values, for a message.
    #[must_use]
    pub fn mark(&self) -> Mark {
        let holds =
            Extent { term: self.term.load(Ordering::Relaxed), index: self.index.load(Ordering::Relaxed) };
        Mark { run: self.run, began: self.began, holds }
    }
}

/// The extent of a store that is being opened, up to its last entry.
fn extent(disk: &dyn LogStore) -> io::Result<Extent> {
    Ok(Extent { term: term_of(disk)?, index: disk.bounds().end().unwrap_or_default() })
}

/// What this node knows about a member's store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct KnownStore {
    /// Its newest run.
    run: Run,
    /// A lower bound of its extent.
    holds: Extent,
    /// A run that was rejected because its store held less than `holds`.
    rejected: Option<Run>,
}

/// This node's run, and the newest known run of each member. Empty on a node without a store.
#[derive(Clone, Debug)]
pub struct Runs {
    own: Option<OwnStore>,
    seen: watch::Sender<BTreeMap<NodeId, KnownStore>>,
}

impl Default for Runs {
    fn default() -> Self {
        Self { own: None, seen: watch::Sender::new(BTreeMap::new()) }
    }
}

impl Runs {
    /// Begins the next run of the store of `me`, on `machine`. Returns it together with all known runs.
    ///
    /// # Errors
    /// The store cannot be read or written, or there is no randomness.
    pub async fn begin(
        me: NodeId,
        machine: MachineHash,
        disk: &Arc<dyn LogStore>,
    ) -> io::Result<(OwnStore, Self)> {
        let unreadable = |e| io::Error::new(io::ErrorKind::InvalidData, e);
        let last = disk.meta(RUN).map(v1::StoreRun::decode).transpose().map_err(unreadable)?;
        let number = last.unwrap_or_default().number + 1;
        let record = v1::StoreRun { number, machine: machine.to_vec().into(), ..v1::StoreRun::default() };
        durable(|done| disk.put_meta(RUN, record.encode_to_vec().into(), done)).await?;
        let run = Run { number, nonce: u64::from_le_bytes(farm_host::random()?) };
        let own = OwnStore::new(run, extent(&**disk)?);
        let seen = disk.meta(SEEN).map(v1::StoreRuns::decode).transpose().map_err(unreadable)?;
        let other = |r: v1::StoreRun| {
            let run = Run { number: r.number, nonce: r.nonce };
            (
                NodeId(r.node),
                KnownStore { run, holds: Extent { term: r.term, index: r.index }, rejected: None },
            )
        };
        let mut seen: BTreeMap<NodeId, KnownStore> =
            seen.unwrap_or_default().runs.into_iter().map(other).collect();
        seen.insert(me, KnownStore { run, holds: Extent::default(), rejected: None });
        Ok((own.clone(), Self { own: Some(own), seen: watch::Sender::new(seen) }))
    }

    /// The local store, if there is one.
    #[must_use]
    pub fn own(&self) -> Option<&OwnStore> {
        self.own.as_ref()
    }

    /// Whether to accept `run` of `node`, which started with the extent `began`. A newer run is remembered. For this
    /// node's id, only its current run is accepted. Without `began`, the extent is not checked.
    #[must_use]
    pub fn admits(&self, me: Option<NodeId>, node: NodeId, run: Run, began: Option<Extent>) -> bool {
        let mut admitted = false;
        self.seen.send_if_modified(|seen| {
            let Some(known) = seen.get_mut(&node) else {
                admitted = me != Some(node);
                if admitted {
                    seen.insert(node, KnownStore { run, holds: Extent::default(), rejected: None });
                }
                return admitted;
            };
            let newer = run.number > known.run.number && me != Some(node);
            if known.rejected == Some(run) || (newer && began.is_some_and(|began| !began.covers(known.holds)))
            {
                // Reject only this run, because the original store may be running elsewhere or start later.
                known.rejected = Some(run);
                return false;
            }
            admitted = newer || known.run == run;
            if newer {
                known.run = run;
            }
            newer
        });
        admitted
    }

    /// Like [`Runs::admits`], but also records the extent in `mark`. It is persisted when the next new run is seen.
    pub fn hear(&self, me: Option<NodeId>, node: NodeId, mark: &Mark) -> bool {
        if !self.admits(me, node, mark.run, Some(mark.began)) {
            return false;
        }
        self.seen.send_if_modified(|seen| {
            if let Some(known) = seen.get_mut(&node) {
                known.holds = known.holds.or_more(mark.holds);
            }
            false
        });
        true
    }

    /// Rejects the current run of `node`, because its store lost acknowledged data while it was running.
    pub(crate) fn reject_run(&self, node: NodeId) {
        self.seen.send_if_modified(|seen| {
            if let Some(known) = seen.get_mut(&node) {
                known.rejected = Some(known.run);
            }
            false
        });
    }

    /// The rejected run of `node`, if any.
    #[must_use]
    pub fn lacking(&self, node: NodeId) -> Option<Run> {
        self.seen.borrow().get(&node).and_then(|seen| seen.rejected)
    }

    /// The newest known run of `node`.
    #[must_use]
    pub fn newest(&self, node: NodeId) -> Option<Run> {
        self.seen.borrow().get(&node).map(|seen| seen.run)
    }

    /// Persists the known runs on every change, until Raft stops. Omits removed nodes, because space is limited and ids
    /// are never reused.
    pub(crate) async fn persist_changes(
        self,
        disk: Arc<dyn LogStore>,
        state: watch::Receiver<Arc<Snapshot>>,
    ) {
        let mut seen = self.seen.subscribe();
        // Drop this sender, or the loop would never end.
        drop(self);
        while seen.changed().await.is_ok() {
            let run = |(node, seen): (NodeId, KnownStore)| v1::StoreRun {
                node: node.0,
                number: seen.run.number,
                nonce: seen.run.nonce,
                term: seen.holds.term,
                index: seen.holds.index,
                ..v1::StoreRun::default()
            };
            let snapshot = state.borrow().clone();
            let left =
                |id: NodeId| id.0 <= snapshot.last_applied.index && !snapshot.state.nodes.contains_key(&id);
            let members = seen.borrow_and_update().clone().into_iter().filter(|(id, _)| !left(*id));
            let record = v1::StoreRuns { runs: members.map(run).collect() };
            if let Err(error) = durable(|done| disk.put_meta(SEEN, record.encode_to_vec().into(), done)).await
            {
                tracing::warn!(%error, "cannot save which runs of the members' stores are known");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);
    const FRESH: Extent = Extent { term: 0, index: 0 };

    fn run(number: u64, nonce: u64) -> Run {
        Run { number, nonce }
    }

    fn admits(runs: &Runs, number: u64, nonce: u64, began: Extent) -> bool {
        runs.admits(Some(ME), OTHER, run(number, nonce), Some(began))
    }

    #[test]
    fn only_the_current_or_a_later_run_is_admitted() {
        let runs = Runs::default();
        assert!(admits(&runs, 3, 7, FRESH) && admits(&runs, 3, 7, FRESH));
        assert!(!admits(&runs, 3, 8, FRESH), "the same number twice");
        assert!(!admits(&runs, 2, 7, FRESH), "an older store");
        assert!(admits(&runs, 4, 1, FRESH));
        assert!(!admits(&runs, 3, 7, FRESH), "the one before");
    }

    #[test]
    fn a_run_that_begins_with_less_than_the_store_held_is_refused_for_good() {
        let runs = Runs::default();
        let held = Extent { term: 4, index: 90 };
        let mark = |holds| Mark { run: run(3, 7), began: FRESH, holds };
        runs.hear(Some(ME), OTHER, &mark(held));
        runs.hear(Some(ME), OTHER, &mark(Extent { term: 4, index: 80 }));
        for (number, less) in [(4, Extent { term: 3, ..held }), (5, Extent { index: 89, ..held })] {
            assert!(!admits(&runs, number, 1, less), "{less} is less than {held}");
            assert!(!admits(&runs, number, 1, held), "it was refused");
            assert_eq!(runs.lacking(OTHER), Some(run(number, 1)), "whoever writes to it tells it");
            assert!(admits(&runs, 3, 7, FRESH), "the original goes on");
        }
        assert!(admits(&runs, 4, 2, held), "all is there, and perhaps more");
    }

    #[test]
    fn a_rejected_run_is_refused_and_reported() {
        let runs = Runs::default();
        assert!(admits(&runs, 3, 7, FRESH));
        runs.reject_run(OTHER);
        assert!(!admits(&runs, 3, 7, FRESH));
        assert_eq!(runs.lacking(OTHER), Some(run(3, 7)));
    }

    #[test]
    fn other_runs_with_this_nodes_id_are_refused() {
        let own = run(5, 1);
        let seen = BTreeMap::from([(ME, KnownStore { run: own, holds: FRESH, rejected: None })]);
        let runs = Runs { own: Some(OwnStore::new(own, FRESH)), seen: watch::Sender::new(seen) };
        assert!(runs.admits(Some(ME), ME, own, None));
        assert!(!runs.admits(Some(ME), ME, run(6, 1), None) && !runs.admits(Some(ME), ME, run(4, 1), None));
    }
}
