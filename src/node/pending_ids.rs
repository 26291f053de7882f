//! A set of ids that need attention, such as connections to read or write. Adding is frequent, and all are taken at
//! once.
//!
//! Adding is a push without a look-up, so an id may be added twice. Taking sorts and removes duplicates. The id of a
//! closed connection finds nothing in the [`super::slab`], so ids are never removed singly.

/// Ids that were added since the last [`PendingIds::take`].
#[derive(Debug, Default)]
pub(crate) struct PendingIds {
    noted: Vec<u64>,
}

impl PendingIds {
    /// Whether no id is pending.
    pub(crate) fn is_empty(&self) -> bool {
        self.noted.is_empty()
    }

    /// Number of pending ids, with duplicates.
    pub(crate) fn len(&self) -> usize {
        self.noted.len()
    }

    /// Adds an id. It may be pending already.
    pub(crate) fn note(&mut self, number: u64) {
        self.noted.push(number);
    }

    /// Moves all pending ids to `into`, ascending and without duplicates. The memory of `into` is reused.
    pub(crate) fn take(&mut self, into: &mut Vec<u64>) {
        into.clear();
        std::mem::swap(&mut self.noted, into);
        into.sort_unstable();
        into.dedup();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_noted_is_taken_once_each_and_ascending() {
        let mut marks = PendingIds::default();
        let mut taken = vec![99];
        for number in [7, 7, 3, 7, 1] {
            marks.note(number);
        }
        for id in [3, 5] {
            marks.note(id);
        }
        marks.take(&mut taken);
        assert_eq!(taken, [1, 3, 5, 7]);
        assert!(marks.is_empty());
        marks.note(2);
        marks.take(&mut taken);
        assert_eq!(taken, [2], "nothing stays from before");
    }
}
