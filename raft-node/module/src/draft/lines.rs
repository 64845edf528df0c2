//! Compares two texts line by line.

use core::ops::Range;

/// Limit on the table of a comparison, which then has 2 MiB. A larger difference is reported as one hunk.
const CELLS: usize = 1 << 20;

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
    let (old, new) = (&old[head..old.len() - tail], &new[head..new.len() - tail]);
    let (mut hunks, mut next) = (Vec::new(), (0, 0));
    for (i, j) in common(old, new).into_iter().chain([(old.len(), new.len())]) {
        if (i, j) != next {
            hunks.push(Hunk {
                start: head + next.0,
                removed: old[next.0..i].into(),
                added: new[next.1..j].into(),
            });
        }
        next = (i + 1, j + 1);
    }
    hunks
}

/// The positions of a longest common subsequence.
fn common(old: &[&str], new: &[&str]) -> Vec<(usize, usize)> {
    let width = new.len() + 1;
    let cells = width.saturating_mul(old.len() + 1);
    if cells > CELLS {
        return Vec::new();
    }
    let mut lengths = vec![0_u16; cells];
    for (i, a) in old.iter().enumerate().rev() {
        for (j, b) in new.iter().enumerate().rev() {
            let at = i * width + j;
            lengths[at] =
                if a == b { lengths[at + width + 1] + 1 } else { lengths[at + width].max(lengths[at + 1]) };
        }
    }
    let (mut pairs, mut i, mut j) = (Vec::new(), 0, 0);
    while i < old.len() && j < new.len() {
        if old[i] == new[j] {
            pairs.push((i, j));
            (i, j) = (i + 1, j + 1);
        } else if lengths[(i + 1) * width + j] >= lengths[i * width + j + 1] {
            i += 1;
        } else {
            j += 1;
        }
    }
    pairs
}
