//! What a watch has received, until the program reads it: change by change, or write by write.

use std::collections::VecDeque;
use synod_proto::kv::{Emptied, KeyChange, KeyChanges, WriteSpan};

/// All that one write has changed in a watched range. Apply `emptied` first, and then `changes`. A copy of the range then
/// has the state of the store at `revision`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WholeWrite {
    /// The last revision of the write. Another watch can continue after it.
    pub revision: u64,
    /// The ranges that a flush or a large delete of a prefix has emptied. Later writes may still list deletes of their keys.
    pub emptied: Vec<Emptied>,
    /// The changes of single keys, in order.
    pub changes: Vec<KeyChange>,
}

/// The unread part of the lists of one watch.
#[derive(Debug, Default)]
pub(crate) struct Unread {
    changes: VecDeque<KeyChange>,
    emptied: VecDeque<Emptied>,
    /// The listed writes of the unread changes, and of the change that was read last.
    writes: VecDeque<WriteSpan>,
    /// The memory of `changes` and `emptied`.
    bytes: usize,
    /// All changes up to this revision were received.
    received: u64,
    /// What [`Unread::pop_write`] has gathered of a write whose end has not arrived. It does not count in `bytes`, because a
    /// watch that paused for it would never get the end.
    partial: Option<WholeWrite>,
}

impl Unread {
    /// For a watch that begins after `revision`.
    pub(crate) fn after(revision: u64) -> Unread {
        Unread { received: revision, ..Unread::default() }
    }

    pub(crate) fn received(&self) -> u64 {
        self.received
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether there is no further change to read.
    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Every change up to this revision was read.
    pub(crate) fn revision(&self) -> u64 {
        self.changes.front().map_or(self.received, |next| next.revision - 1)
    }

    pub(crate) fn push(&mut self, list: KeyChanges) {
        for write in &list.writes {
            let is_new = self.writes.back().is_none_or(|last| last.last < write.first);
            if is_new && list.has_news_of(*write) {
                self.writes.push_back(*write);
            }
        }

        self.received = list.revision;
        self.bytes += list.memory_bytes();
        self.changes.extend(list.changes);
        self.emptied.extend(list.emptied);
    }

    /// The next change.
    pub(crate) fn pop(&mut self) -> Option<KeyChange> {
        let change = self.changes.pop_front()?;
        self.bytes -= change.memory_bytes();
        while self.writes.pop_front_if(|write| write.last < change.revision).is_some() {}
        Some(change)
    }

    /// The write that has `revision`, which must be that of an unread change, or of the one that was read last.
    pub(crate) fn write_of(&self, revision: u64) -> WriteSpan {
        let next = self.writes.get(self.writes.partition_point(|write| write.last < revision));
        next.copied().filter(|write| write.contains(revision)).unwrap_or(WriteSpan::single(revision))
    }

    /// The next write, if all of it was received.
    pub(crate) fn pop_write(&mut self) -> Option<WholeWrite> {
        let mut write = self.partial.take().or_else(|| self.begin_write())?;
        while let Some(emptied) = self.emptied.pop_front_if(|next| next.revision <= write.revision) {
            self.bytes -= emptied.memory_bytes();
            write.emptied.push(emptied);
        }
        while self.changes.front().is_some_and(|next| next.revision <= write.revision) {
            write.changes.extend(self.pop());
        }

        if self.received < write.revision {
            self.partial = Some(write);
            return None;
        }
        Some(write)
    }

    fn begin_write(&self) -> Option<WholeWrite> {
        let changed_at = self.changes.front().map(|next| next.revision);
        let emptied_at = self.emptied.front().map(|next| next.revision);
        let first = changed_at.into_iter().chain(emptied_at).min()?;
        Some(WholeWrite { revision: self.write_of(first).last, emptied: Vec::new(), changes: Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: WriteSpan = WriteSpan { first: 5, last: 7, is_divisible: false };

    fn list(revision: u64, changed_at: &[u64]) -> KeyChanges {
        let change = |revision: &u64| KeyChange { revision: *revision, key: "k".into(), value: None };
        let changes = changed_at.iter().map(change).collect();
        KeyChanges { revision, changes, writes: [LARGE].into(), ..KeyChanges::default() }
    }

    fn outline(write: Option<WholeWrite>) -> Option<(u64, usize, usize)> {
        write.map(|write| (write.revision, write.emptied.len(), write.changes.len()))
    }

    #[test]
    fn write_waits_for_its_end() {
        let mut unread = Unread::after(3);
        unread.push(list(5, &[4, 5]));
        assert_eq!(outline(unread.pop_write()), Some((4, 0, 1)));
        assert_eq!((unread.pop_write(), unread.bytes()), (None, 0));

        unread.push(list(6, &[6]));
        assert_eq!(unread.pop_write(), None);

        let emptied = [Emptied { revision: 8, start: "a".into(), end: "b".into() }].into();
        unread.push(KeyChanges { emptied, ..list(9, &[9]) });
        let rest = [(); 4].map(|()| outline(unread.pop_write()));
        assert_eq!(rest, [Some((7, 0, 2)), Some((8, 1, 0)), Some((9, 0, 1)), None]);
        assert_eq!(unread.bytes(), 0);
    }
}
