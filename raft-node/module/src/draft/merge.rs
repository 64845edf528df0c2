//! Combines the changes that two people made to the same revision.

use std::collections::BTreeSet;

use super::lines::{Hunk, hunks, lines};
use crate::files::{File, Files};

/// The result of [`merge`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Merged {
    /// The files with the changes of both.
    pub files: Files,
    /// The paths in which one of their changes was dropped, because it collides with one of ours.
    pub collisions: Vec<String>,
}

/// Adds to `ours` what `theirs` changed since `base`. Where both changed the same lines, ours stay.
#[must_use]
pub fn merge(base: &Files, ours: &Files, theirs: &Files) -> Merged {
    let mut merged = Merged::default();
    for path in ours.0.keys().chain(theirs.0.keys()).collect::<BTreeSet<_>>() {
        let (file, collides) = match [base, ours, theirs].map(|files| files.0.get(path)) {
            [base, ours, theirs] if ours == base || ours == theirs => (theirs.cloned(), false),
            [base, ours, theirs] if theirs == base => (ours.cloned(), false),
            [Some(base), Some(ours), Some(theirs)] => {
                let (file, collides) = merge_file(base, ours, theirs);
                (Some(file), collides)
            }
            [_, ours, _] => (ours.cloned(), true),
        };
        merged.files.0.extend(file.map(|file| (path.clone(), file)));
        merged.collisions.extend(collides.then(|| path.clone()));
    }
    merged
}

fn merge_file(base: &File, ours: &File, theirs: &File) -> (File, bool) {
    let executable = if ours.executable == base.executable { theirs.executable } else { ours.executable };
    let [Some(base), Some(our_text), Some(their_text)] = [base, ours, theirs].map(File::as_text) else {
        return (ours.clone(), true);
    };
    let mut changes = hunks(base, our_text);
    let (dropped, taken): (Vec<_>, Vec<_>) = hunks(base, their_text)
        .into_iter()
        .filter(|theirs| !changes.contains(theirs))
        .partition(|theirs| changes.iter().any(|ours| collide(ours, theirs)));
    changes.extend(taken);
    changes.sort_by_key(|hunk| hunk.start);
    let mut lines = lines(base);
    for hunk in changes.into_iter().rev() {
        lines.splice(hunk.range(), hunk.added);
    }
    (File { bytes: lines.concat().into(), executable }, !dropped.is_empty())
}

fn collide(a: &Hunk<'_>, b: &Hunk<'_>) -> bool {
    // Nothing can follow a last line that has no line break.
    let covers = |first: &Hunk<'_>, second: &Hunk<'_>| {
        let is_open = first.added.last().is_some_and(|line| !line.ends_with('\n'));
        first.range().contains(&second.start) || (is_open && first.start < second.start)
    };
    a.start == b.start || covers(a, b) || covers(b, a)
}
