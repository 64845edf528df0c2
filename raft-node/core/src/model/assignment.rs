//! The states of a module's buckets.

use core::fmt;
use core::ops::{Deref, DerefMut};
use std::sync::Arc;

use crate::id::{EntryId, Epoch, NodeId};

/// The step of a bucket's open change. The table in docs/protocol.md says what each node does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Phase {
    /// No change is open.
    Stable,
    /// The new owner learns of the change; the previous one accepts everything.
    Prepare,
    /// The previous owner bounces new flows to the new one.
    Move,
    /// A second Move came before the evidence for the first: no node forwards or accepts new flows.
    MoveClosed,
    /// The new owner accepts new flows; established ones stay with the previous owner.
    Activate,
}

/// A node that lost a bucket. There is no evidence yet that it has stopped accepting.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Pending {
    /// The node.
    pub node: NodeId,
    /// Target epoch of its Move.
    pub epoch: Epoch,
    /// The Move.
    pub entry: EntryId,
}

/// State of one bucket.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct BucketState {
    /// Owner, or in an open change the one it goes to (C). None: no node may own it.
    pub current: Option<NodeId>,
    /// In an open change the owner it comes from (P).
    pub previous: Option<NodeId>,
    /// Step of the change.
    pub phase: Phase,
    /// Epoch of the last step.
    pub changed: Epoch,
    /// Former owners for which evidence is missing (only in Move and MoveClosed), sorted by node.
    pub pending: Vec<Pending>,
}

/// One state per bucket. Copies share their memory until one of them changes, because the buckets are nearly all of the
/// replicated state, which is copied for every entry of the log and every dry run.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Assignment(Arc<[BucketState]>);

impl fmt::Debug for Assignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl Deref for Assignment {
    type Target = [BucketState];

    fn deref(&self) -> &[BucketState] {
        &self.0
    }
}

impl DerefMut for Assignment {
    fn deref_mut(&mut self) -> &mut [BucketState] {
        Arc::make_mut(&mut self.0)
    }
}

impl From<Vec<BucketState>> for Assignment {
    fn from(buckets: Vec<BucketState>) -> Self {
        Self(buckets.into())
    }
}

impl FromIterator<BucketState> for Assignment {
    fn from_iter<I: IntoIterator<Item = BucketState>>(buckets: I) -> Self {
        Self(buckets.into_iter().collect())
    }
}

impl<'a> IntoIterator for &'a Assignment {
    type Item = &'a BucketState;
    type IntoIter = core::slice::Iter<'a, BucketState>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

impl<'a> IntoIterator for &'a mut Assignment {
    type Item = &'a mut BucketState;
    type IntoIter = core::slice::IterMut<'a, BucketState>;

    fn into_iter(self) -> Self::IntoIter {
        Arc::make_mut(&mut self.0).iter_mut()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_shares_its_buckets_until_it_changes() {
        let original = Assignment::from(vec![BucketState::UNOWNED; 2]);
        let mut copy = original.clone();
        assert_eq!(copy.as_ptr(), original.as_ptr());
        copy[1].current = Some(NodeId(1));
        assert_eq!((original[1].current, copy[1].current), (None, Some(NodeId(1))));
    }
}
