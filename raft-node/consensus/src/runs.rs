//! Which run of its store each member is in. A store that was copied, restored from a backup or reverted with its virtual
//! machine has forgotten votes and entries: as the member that it was it could elect a leader that lacks what was
//! acknowledged, or vote twice.
//!
//! Each start takes the next number, durable before anybody hears of it, and draws a nonce. Every message carries both. Who
//! shows a number below the highest that was seen of its id, or the same one with another nonce, is a copy.
//!
//! That does not tell a store that was reverted to a moment of its last run. So every renewal of a lease also says what the
//! store holds for good, and every message with what its run has begun: who begins with less than it was known to hold has
//! gone back in time.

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

/// What this node says of its own store. It grows while that runs; clones share it.
#[derive(Clone, Debug)]
pub struct OwnStore {
    run: Run,
    began: Extent,
    term: Arc<AtomicU64>,
    index: Arc<AtomicU64>,
}

impl OwnStore {
    /// `run` has begun, with so much.
    #[must_use]
    pub fn new(run: Run, began: Extent) -> Self {
        Self { run, began, term: Arc::default(), index: Arc::default() }
    }

    /// A vote of that term is on its disk.
    pub(crate) fn votes(&self, term: u64) {
        self.term.fetch_max(term, Ordering::Relaxed);
    }

    /// Up to `index` everything is agreed on and on its disk: it is never taken back.
    pub(crate) fn keeps(&self, index: u64) {
        self.index.fetch_max(index, Ordering::Relaxed);
    }

    /// All of it.
    #[must_use]
    pub fn mark(&self) -> Mark {
        let holds =
            Extent { term: self.term.load(Ordering::Relaxed), index: self.index.load(Ordering::Relaxed) };
        Mark { run: self.run, began: self.began, holds }
    }
}

/// Of a store that is being opened: up to its last entry.
fn extent(disk: &dyn LogStore) -> io::Result<Extent> {
    Ok(Extent { term: term_of(disk)?, index: disk.bounds().end().unwrap_or_default() })
}

/// What is known of another one's store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Seen {
    /// Its newest run.
    run: Run,
    /// The least that is in it.
    holds: Extent,
    /// A run that does not count: its store lacks some of that.
    lacks: Option<Run>,
}

/// The own run, and the newest that was seen of each member. Unknown and empty for who has no store.
#[derive(Clone, Debug)]
pub struct Runs {
    own: Option<OwnStore>,
    seen: watch::Sender<BTreeMap<NodeId, Seen>>,
}

impl Default for Runs {
    fn default() -> Self {
        Self { own: None, seen: watch::Sender::new(BTreeMap::new()) }
    }
}

impl Runs {
    /// Begins the next run of the store of `me`: that, and all runs.
    ///
    /// # Errors
    /// The store cannot be read or written, or there is no randomness.
    pub async fn begin(me: NodeId, disk: &Arc<dyn LogStore>) -> io::Result<(OwnStore, Self)> {
        let unreadable = |e| io::Error::new(io::ErrorKind::InvalidData, e);
        let last = disk.meta(RUN).map(v1::StoreRun::decode).transpose().map_err(unreadable)?;
        let number = last.unwrap_or_default().number + 1;
        let record = v1::StoreRun { number, ..v1::StoreRun::default() };
        durable(|done| disk.put_meta(RUN, record.encode_to_vec().into(), done)).await?;
        let run = Run { number, nonce: u64::from_le_bytes(farm_host::random()?) };
        let own = OwnStore::new(run, extent(&**disk)?);
        let seen = disk.meta(SEEN).map(v1::StoreRuns::decode).transpose().map_err(unreadable)?;
        let other = |r: v1::StoreRun| {
            let run = Run { number: r.number, nonce: r.nonce };
            (NodeId(r.node), Seen { run, holds: Extent { term: r.term, index: r.index }, lacks: None })
        };
        let mut seen: BTreeMap<NodeId, Seen> = seen.unwrap_or_default().runs.into_iter().map(other).collect();
        seen.insert(me, Seen { run, holds: Extent::default(), lacks: None });
        Ok((own.clone(), Self { own: Some(own), seen: watch::Sender::new(seen) }))
    }

    /// The own one.
    #[must_use]
    pub fn own(&self) -> Option<&OwnStore> {
        self.own.as_ref()
    }

    /// Whether `run` of `node`, which began with so much, may go on. A newer one is remembered; of the own id there is none but
    /// the own one. Who does not say with what it began is believed.
    #[must_use]
    pub fn admits(&self, me: Option<NodeId>, node: NodeId, run: Run, began: Option<Extent>) -> bool {
        let mut admitted = false;
        self.seen.send_if_modified(|seen| {
            let Some(known) = seen.get_mut(&node) else {
                admitted = me != Some(node);
                if admitted {
                    seen.insert(node, Seen { run, holds: Extent::default(), lacks: None });
                }
                return admitted;
            };
            let newer = run.number > known.run.number && me != Some(node);
            if known.lacks == Some(run) || (newer && began.is_some_and(|began| !began.covers(known.holds))) {
                // The original may go on, elsewhere or later.
                known.lacks = Some(run);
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

    /// As [`Runs::admits`], of a `node` that says what its store holds. It is written down with the next run that is seen.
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

    /// The store of `node` has lost what it had agreed to while it ran: nothing of that run counts any more.
    pub(crate) fn disown(&self, node: NodeId) {
        self.seen.send_if_modified(|seen| {
            if let Some(known) = seen.get_mut(&node) {
                known.lacks = Some(known.run);
            }
            false
        });
    }

    /// The run of `node` that does not count, if one was met.
    #[must_use]
    pub fn lacking(&self, node: NodeId) -> Option<Run> {
        self.seen.borrow().get(&node).and_then(|seen| seen.lacks)
    }

    /// The newest that was seen of `node`.
    #[must_use]
    pub fn newest(&self, node: NodeId) -> Option<Run> {
        self.seen.borrow().get(&node).map(|seen| seen.run)
    }

    /// Writes down what is seen of members, again and again, until Raft has ended. There is little room, and an id never comes
    /// back.
    pub(crate) async fn remember(self, disk: Arc<dyn LogStore>, state: watch::Receiver<Arc<Snapshot>>) {
        let mut seen = self.seen.subscribe();
        // Whoever can change it goes on elsewhere: this must not keep itself alive.
        drop(self);
        while seen.changed().await.is_ok() {
            let run = |(node, seen): (NodeId, Seen)| v1::StoreRun {
                node: node.0,
                number: seen.run.number,
                nonce: seen.run.nonce,
                term: seen.holds.term,
                index: seen.holds.index,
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
    fn a_run_goes_on_and_is_followed_by_a_later_one_only() {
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
    fn who_is_disowned_is_refused_and_told() {
        let runs = Runs::default();
        assert!(admits(&runs, 3, 7, FRESH));
        runs.disown(OTHER);
        assert!(!admits(&runs, 3, 7, FRESH));
        assert_eq!(runs.lacking(OTHER), Some(run(3, 7)));
    }

    #[test]
    fn nobody_else_is_this_node() {
        let own = run(5, 1);
        let seen = BTreeMap::from([(ME, Seen { run: own, holds: FRESH, lacks: None })]);
        let runs = Runs { own: Some(OwnStore::new(own, FRESH)), seen: watch::Sender::new(seen) };
        assert!(runs.admits(Some(ME), ME, own, None));
        assert!(!runs.admits(Some(ME), ME, run(6, 1), None) && !runs.admits(Some(ME), ME, run(4, 1), None));
    }
}
