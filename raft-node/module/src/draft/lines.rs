//! Compares two texts line by line.

use core::ops::Range;

use similar::DiffTag;
use similar::algorithms::{Capture, DiffHook, Replace, myers};

/// Limit on the work of a comparison, in pairs of lines. A larger difference is reported as one hunk.
const PAIRS: usize = 1 << 20;

/// Consecutive lines that are replaced. Lines include their line break.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hunk<'a> {
    /// The number of lines before it in the old text.
    pub start: usize,
    /// The lines of the old text.
    pub removed: Vec<&'a str>,
    /// The lines of the new text.
    pub added: Vec<&'a str>,
}

impl Hunk<'_> {
    pub(super) fn range(&self) -> Range<usize> {
        self.start..self.start + self.removed.len()
    }
}

pub(super) fn lines(text: &str) -> Vec<&str> {
    text.split_inclusive('\n').collect()
}

/// The changes that turn `old` into `new`, from top to bottom.
#[must_use]
pub fn hunks<'a>(old: &'a str, new: &'a str) -> Vec<Hunk<'a>> {
    let (old, new) = (lines(old), lines(new));
    let head = old.iter().zip(&new).take_while(|(a, b)| a == b).count();
    let tail = old[head..].iter().rev().zip(new[head..].iter().rev()).take_while(|(a, b)| a == b).count();
    let (removed, added) = (head..old.len() - tail, head..new.len() - tail);
    let mut changes = Replace::new(Capture::new());
    let Ok(()) = if (removed.len() + 1).saturating_mul(added.len() + 1) > PAIRS {
        changes.replace(head, removed.len(), head, added.len()).and_then(|()| changes.finish())
    } else {
        myers::diff(&mut changes, &old, removed, &new, added)
    };
    let changes = changes.into_inner().into_ops().into_iter().filter(|change| change.tag() != DiffTag::Equal);
    let hunk = |(_, removed, added): (_, Range<usize>, Range<usize>)| Hunk {
        start: removed.start,
        removed: old[removed].into(),
        added: new[added].into(),
    };
    changes.map(|change| hunk(change.as_tag_tuple())).collect()
}
