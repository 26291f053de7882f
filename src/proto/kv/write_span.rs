//! Where a write begins and ends among the revisions, and the ranges that a write has emptied at once.
//!
//! Not here: what a node keeps of them (`synod_engine::kv`).

use super::query::Range;
use bytes::Bytes;

/// The revisions of one write. Most writes have one. A Redis write takes another after every 1,024 keys or 2 MiB, and the
/// store is never in the state between two of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteSpan {
    /// Its first revision. The state before the write is that of the revision before this one.
    pub first: u64,
    /// Its last revision.
    pub last: u64,
    /// Whether it consists of independent commands that each change one key, as a pipeline may.
    pub is_divisible: bool,
}

/// A range whose keys have all become absent at once, by a flush or a large delete of a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Emptied {
    /// The first revision at which the keys are absent. The changes of this revision come after that.
    pub revision: u64,
    /// The first key; empty: no lower bound.
    pub start: Bytes,
    /// The key after the last one; empty: no upper bound.
    pub end: Bytes,
}

impl WriteSpan {
    /// A write with one revision.
    pub fn single(revision: u64) -> WriteSpan {
        WriteSpan { first: revision, last: revision, is_divisible: false }
    }

    /// The write that has `revision`. `listed` must be in order, and may leave out the [single](WriteSpan::single) ones.
    pub fn among(listed: &[WriteSpan], revision: u64) -> WriteSpan {
        let next = listed.get(listed.partition_point(|write| write.last < revision));
        next.copied().filter(|write| write.contains(revision)).unwrap_or(WriteSpan::single(revision))
    }

    /// Whether `revision` is one of its own.
    pub fn contains(self, revision: u64) -> bool {
        (self.first..=self.last).contains(&revision)
    }

    /// Whether the changes up to `revision` include a part of this write, but not all of it.
    pub fn is_cut_by(self, revision: u64) -> bool {
        (self.first..self.last).contains(&revision)
    }
}

impl Emptied {
    /// Whether `key` is in the emptied range.
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= &*self.start && (self.end.is_empty() || key < &*self.end)
    }

    /// The part that lies within `range`; `None`: there is none.
    pub fn within(&self, range: &Range) -> Option<Emptied> {
        let start = (&self.start).max(&range.start).clone();
        let ends = [&self.end, &range.end].into_iter().filter(|end| !end.is_empty());
        let end = ends.min().cloned().unwrap_or_default();
        (end.is_empty() || start < end).then_some(Emptied { revision: self.revision, start, end })
    }

    /// About how much memory it takes.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Emptied>() + self.start.len() + self.end.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn emptied_range_is_clipped() {
        let emptied =
            |start: &'static str, end: &'static str| Emptied { revision: 1, start: start.into(), end: end.into() };

        assert_eq!(emptied("", "").within(&Range::of_prefix("a")), Some(emptied("a", "b")));
        assert_eq!(emptied("ab", "").within(&Range::of_prefix("a")), Some(emptied("ab", "b")));
        assert_eq!(emptied("b", "").within(&Range::default()), Some(emptied("b", "")));
        assert_eq!(emptied("b", "c").within(&Range::of_prefix("a")), None);
    }
}
