//! Lists one level of a hierarchy of keys, like the files and folders of one directory.
//!
//! The reads skip over each folder, so their cost depends on the size of the result and not on the number of keys.

use super::{Task, page_of};
use crate::outcome::Failure;
use bytes::Bytes;
use synod_proto::kv::query::{Entry, PAGE_KEYS_MAX, end_of_prefix, next_key};
use synod_proto::kv::{Query, Range, RangeContent};
use synod_proto::wire::{RequestOp, Served};

/// Keys in a read that may end within a folder. Those after the folder's first key are read in vain.
const READ_KEYS_MIN: u32 = 32;

/// One name in a level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Child {
    /// A key without the delimiter after the prefix.
    Key(Entry),
    /// What one or more keys begin with, up to and including their first delimiter after the prefix.
    Folder(Bytes),
}

impl Child {
    /// The key, or the folder's prefix.
    pub fn name(&self) -> &Bytes {
        match self {
            Child::Key(entry) => &entry.key,
            Child::Folder(prefix) => prefix,
        }
    }
}

/// Turns keys in ascending order into the children of a level.
#[derive(Clone, Debug)]
pub struct Folders {
    prefix_bytes: usize,
    delimiter: Bytes,
    last: Option<Bytes>,
}

impl Folders {
    /// For keys that share their first `prefix_bytes`. With an empty delimiter, there are no folders.
    pub fn new(prefix_bytes: usize, delimiter: Bytes) -> Folders {
        Folders { prefix_bytes, delimiter, last: None }
    }

    /// Whether a key is in the folder that [`Folders::child`] returned last. The caller leaves it out.
    pub fn is_listed(&self, key: &[u8]) -> bool {
        self.last.as_ref().is_some_and(|folder| key.starts_with(folder))
    }

    /// The child for the next key that is not listed yet.
    pub fn child(&mut self, entry: Entry) -> Child {
        if self.delimiter.is_empty() {
            return Child::Key(entry);
        }
        match (self.prefix_bytes..entry.key.len()).find(|at| entry.key[*at..].starts_with(&self.delimiter)) {
            Some(at) => Child::Folder(self.last.insert(entry.key.slice(..at + self.delimiter.len())).clone()),
            None => Child::Key(entry),
        }
    }

    /// Where to read on instead of at `next`: after its folder, if that is listed. `None`: nothing of `range` is left.
    pub fn skip(&self, next: Bytes, range: &Range) -> Option<Bytes> {
        let next = match &self.last {
            Some(folder) if next.starts_with(folder) => end_of_prefix(folder),
            _ => next,
        };
        Some(next).filter(|next| !next.is_empty() && range.contains(next))
    }
}

/// Reads a level in ascending order. Each read sees all earlier writes, but together they are not one snapshot.
#[derive(Clone, Debug)]
pub struct Level {
    /// The next read; `None`: the task is complete.
    range: Option<Range>,
    folders: Folders,
    /// How many more children are wanted.
    wanted: usize,
    children: Vec<Child>,
    revision: Option<u64>,
}

impl Level {
    /// The level directly below `prefix`, without values.
    pub fn of_prefix(prefix: Bytes, delimiter: Bytes) -> Level {
        let folders = Folders::new(prefix.len(), delimiter);
        Level::new(Range { content: RangeContent::Keys, ..Range::of_prefix(prefix) }, folders)
    }

    /// A level within `range`, whose limit counts children. Its `reverse` does not count.
    pub fn new(range: Range, folders: Folders) -> Level {
        let wanted = if range.limit == 0 { usize::MAX } else { range.limit as usize };
        let range = Some(Range { limit: READ_KEYS_MIN, reverse: false, ..range });
        Level { range, folders, wanted, children: Vec::new(), revision: None }
    }

    /// Takes the children that were read since the last call.
    pub fn take_children(&mut self) -> Vec<Child> {
        std::mem::take(&mut self.children)
    }

    /// The revision of the first read. A watch after it misses no change of the level.
    pub fn revision(&self) -> Option<u64> {
        self.revision
    }
}

impl Task for Level {
    fn next_op(&self) -> Option<RequestOp> {
        self.range.clone().map(|range| RequestOp::Query(Query::Range(range)))
    }

    fn receive(&mut self, served: Served) -> Result<(), Failure> {
        let (revision, page) = page_of(served)?;
        let Some(range) = self.range.take() else { return Ok(()) };
        self.revision.get_or_insert(revision);

        let is_full = page.entries.len() == range.limit as usize;
        let last = if is_full { page.entries.last() } else { None };
        let next = page.next.or_else(|| last.map(|entry| next_key(&entry.key)));

        let before = self.children.len();
        for entry in page.entries {
            if self.wanted > 0 && !self.folders.is_listed(&entry.key) {
                self.children.push(self.folders.child(entry));
                self.wanted -= 1;
            }
        }

        // Size the next read by how many keys of this one were useful. Keys inside a listed folder are read in vain.
        let limit = (2 * (self.children.len() - before)).min(PAGE_KEYS_MAX) as u32;
        let start = match next {
            Some(next) if self.wanted > 0 => self.folders.skip(next, &range),
            _ => None,
        };
        self.range = start.map(|start| Range { start, limit: limit.max(READ_KEYS_MIN), ..range });
        Ok(())
    }
}
