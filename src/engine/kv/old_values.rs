//! What recent changes have replaced or removed. Like `changes`, it is local to a node, and no write depends on it.
//!
//! A record is one state of a key, which lasted from its version until the revision that ended it. Creating a key ends
//! no state, and needs no record. Records are ordered by that revision and then by key, which is the order of all changes.
//!
//! They are allocated and dropped in whole chunks.
//!
//! Not here: reading them (`old_read`).

use super::command::ValueRef;
use super::stored::Stored;
use bytes::Bytes;
use std::collections::VecDeque;
use synod_proto::kv::history::KeyState;

/// The default of `--history-bytes` on a node with enough memory.
pub const HISTORY_BYTES: usize = crate::memory_shares::Share::History.bytes(None);
/// A chunk ends at this size, or at this fraction of a small budget.
const CHUNK_BYTES: usize = 32 << 10;
const CHUNKS_MIN: usize = 16;

/// The records of a node.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// Oldest first. None is empty.
    sealed: VecDeque<Chunk>,
    open: Chunk,
    /// Memory of `sealed`.
    sealed_bytes: usize,
    budget_bytes: usize,
    /// Every state that ended after this revision is here.
    complete_after: u64,
}

#[derive(Clone, Debug, Default)]
struct Chunk {
    heads: Vec<Head>,
    /// Each key, followed by its value if that is small.
    text: Vec<u8>,
    /// Larger values, taken over from the map.
    shared: Vec<Bytes>,
    bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Head {
    ended: u64,
    created: u64,
    version: u64,
    /// Of the key in the chunk's text. It fits, because a record begins below [`CHUNK_BYTES`].
    offset: u16,
    key_bytes: u16,
    value: Kept,
    is_recreated: bool,
}

#[derive(Clone, Copy, Debug)]
enum Kept {
    Text { bytes: u16 },
    Shared { index: u16 },
    Collection { kind: u8 },
}

/// One past state of a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'a> {
    chunk: &'a Chunk,
    head: &'a Head,
}

impl<'a> Record<'a> {
    /// The revision that ended the state, and its key.
    pub(super) fn position(self) -> (u64, &'a [u8]) {
        (self.head.ended, &self.chunk.text[self.head.offset.into()..][..self.head.key_bytes.into()])
    }

    pub(super) fn version(self) -> u64 {
        self.head.version
    }

    /// Whether the revision that ended it removed the key and created it again.
    pub(super) fn is_recreated(self) -> bool {
        self.head.is_recreated
    }

    pub(super) fn state(self) -> KeyState<'a> {
        let Head { created, version, offset, key_bytes, value, .. } = *self.head;
        let (value, collection) = match value {
            Kept::Text { bytes } => (&self.chunk.text[(offset + key_bytes).into()..][..bytes.into()], None),
            Kept::Shared { index } => (&self.chunk.shared[usize::from(index)][..], None),
            Kept::Collection { kind } => (&[][..], Some(kind)),
        };
        KeyState { value: ValueRef { value, created, version }, collection }
    }
}

impl History {
    /// Drops all records, and begins after this revision.
    pub(super) fn begin_after(&mut self, revision: u64) {
        *self = History { complete_after: revision, budget_bytes: self.budget_bytes, ..History::default() };
    }

    /// The lowest revision that a store at `revision` can show.
    pub(super) fn oldest(&self, revision: u64) -> u64 {
        if self.budget_bytes == 0 { revision } else { self.complete_after }
    }

    pub(super) fn bytes(&self) -> usize {
        self.sealed_bytes + self.open.bytes
    }

    pub(super) fn set_budget(&mut self, bytes: usize) {
        self.budget_bytes = bytes;
        self.trim();
    }

    /// Revision `ended` replaces or removes `old`.
    #[inline]
    pub(super) fn push(&mut self, ended: u64, key: &[u8], old: &Stored, is_recreated: bool) {
        if self.budget_bytes == 0 {
            self.complete_after = ended;
            return;
        }
        let open = &mut self.open;
        let (offset, key_bytes, string) = (open.text.len() as u16, key.len() as u16, old.value());
        open.text.extend_from_slice(key);
        let value = match (old.kind(), old.shared_value()) {
            (Some(kind), _) => Kept::Collection { kind },
            (None, Some(shared)) => {
                open.shared.push(shared.clone());
                open.bytes += 2 * size_of::<Bytes>(); // with its reference count
                Kept::Shared { index: open.shared.len() as u16 - 1 }
            }
            (None, None) => {
                open.text.extend_from_slice(string);
                Kept::Text { bytes: string.len() as u16 }
            }
        };
        let (created, version) = (old.created(), old.version());
        open.heads.push(Head { ended, created, version, offset, key_bytes, value, is_recreated });
        open.bytes += size_of::<Head>() + key.len() + string.len();
        if self.is_open_full() || self.bytes() > self.budget_bytes {
            self.trim();
        }
    }

    fn is_open_full(&self) -> bool {
        self.open.bytes > CHUNK_BYTES.min(self.budget_bytes / CHUNKS_MIN)
    }

    /// Seals a full chunk, and drops the oldest ones until the rest is within the budget.
    #[cold]
    fn trim(&mut self) {
        if self.is_open_full() {
            // The next records are probably like these.
            let (heads, text) = (Vec::with_capacity(self.open.heads.len()), Vec::with_capacity(self.open.text.len()));
            let mut full = std::mem::replace(&mut self.open, Chunk { heads, text, ..Chunk::default() });
            full.heads.shrink_to_fit();
            full.text.shrink_to_fit();
            full.bytes += size_of::<Chunk>();
            self.sealed_bytes += full.bytes;
            self.sealed.push_back(full);
        }
        while self.bytes() > self.budget_bytes {
            let oldest = self.sealed.pop_front().expect("the open chunk alone is within the budget");
            self.sealed_bytes -= oldest.bytes;
            self.complete_after = oldest.heads[oldest.heads.len() - 1].ended;
        }
    }

    /// The records from this [position](Record::position) on.
    pub(super) fn since<'a>(&'a self, position: (u64, &[u8])) -> impl Iterator<Item = Record<'a>> + use<'a> {
        let is_before = |chunk: &Chunk, head: &Head| Record { chunk, head }.position() < position;
        let first = self.sealed.partition_point(|chunk| is_before(chunk, &chunk.heads[chunk.heads.len() - 1]));
        let chunk = self.sealed.get(first).unwrap_or(&self.open);
        let mut skipped = chunk.heads.partition_point(|head| is_before(chunk, head));
        self.sealed.range(first..).chain([&self.open]).flat_map(move |chunk| {
            chunk.heads[std::mem::take(&mut skipped)..].iter().map(move |head| Record { chunk, head })
        })
    }

    /// The state of `key` that this revision ended; `None`: the key was absent, or the record is dropped.
    pub(super) fn ended_by(&self, revision: u64, key: &[u8]) -> Option<Record<'_>> {
        self.since((revision, key)).next().filter(|record| record.position() == (revision, key))
    }
}
