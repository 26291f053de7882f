//! A `RENAME` or `LMOVE` has moved elements from one key to another. If the first key cannot get them back, the second must
//! keep them. The history does not name commands, so any revision that has changed both keys counts as such a move.

use std::collections::{BTreeMap, BTreeSet};

/// The revisions that may have taken elements from a collection which does not come back.
#[derive(Default)]
pub(super) struct Stranded {
    revisions: BTreeSet<u64>,
    /// For each revision, those that have next changed one of its collections, and so may have moved the elements on.
    onward: BTreeMap<u64, BTreeSet<u64>>,
}

impl Stranded {
    /// Notes that `next` has changed a collection which `revision` had written.
    pub(super) fn link(&mut self, revision: u64, next: u64) {
        self.onward.entry(revision).or_default().insert(next);
    }

    /// Takes the undone revisions of a collection that is skipped.
    pub(super) fn add(&mut self, revisions: &[u64]) {
        let mut open = revisions.to_vec();
        while let Some(revision) = open.pop() {
            if self.revisions.insert(revision) {
                open.extend(self.onward.get(&revision).into_iter().flatten());
            }
        }
    }

    pub(super) fn contains(&self, revision: u64) -> bool {
        self.revisions.contains(&revision)
    }
}
