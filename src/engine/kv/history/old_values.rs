//! The recent changes with what they have replaced. Like `changes`, it is local to a node, and no write depends on it.
//!
//! A record is one change of a key, with the state that the key had before it. Records are ordered by revision and then
//! by key, and are allocated and dropped in whole chunks.
//!
//! `history-lists-what-it-shows`: Every change after the oldest revision that the node can show has a record. No record
//! has the new value: that is in the map, or in the record of the key's next change. A record's *link* points to that
//! next record. Setting links would slow every write, so they are set only when a reader asks ([`History::link`]).
//!
//! Not here: reading them (`reads::old_read`, `reads::past`).

use crate::kv::data::mark::Mark;
use crate::kv::data::paged::PagedString;
use crate::kv::data::stored::Stored;
use crate::kv::data::string_ref::StringRef;
use crate::kv::tables::ordered_map::Keyed;
use bytes::Bytes;
use std::collections::VecDeque;

/// The default of `--history-bytes` on a node with enough memory.
pub(crate) const HISTORY_BYTES: usize = crate::memory_shares::Share::History.bytes(None);
/// A chunk ends at this size, or at this fraction of a small budget.
const CHUNK_BYTES: usize = 32 << 10;
const CHUNKS_MIN: usize = 16;

/// The records of a node.
#[derive(Clone, Debug, Default)]
pub(in crate::kv) struct History {
    /// Oldest first. None is empty.
    sealed: VecDeque<Chunk>,
    open: Chunk,
    /// Memory of `sealed`.
    sealed_bytes: usize,
    budget_bytes: usize,
    /// Every change after this revision is here.
    complete_after: u64,
    /// The time of the last change up to that revision; 0: it has none.
    complete_unix_ms: u64,
    /// The memory that the searches of old reads may borrow, in bytes; `None`: only the budget limits them.
    pub(in crate::kv) search_room_bytes: Option<usize>,
    /// Where [`History::link`] continues: the position of the first record that it has not processed yet.
    unlinked: (u64, Vec<u8>),
}

/// A change of a key, without its values.
#[derive(Clone, Copy, Debug)]
pub(in crate::kv) struct Event {
    pub(in crate::kv) revision: u64,
    pub(in crate::kv) mark: Mark,
    pub(in crate::kv) kind: EventKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kv) enum EventKind {
    Set,
    Removal,
}

/// How a state of a key expires, in a form that stays valid when log time stands still or the lease ends.
#[derive(Clone, Copy, Debug)]
pub(in crate::kv) enum Term<'a> {
    Never,
    /// At this Unix time in milliseconds.
    Date(u64),
    /// With the lease that has this [serial](crate::kv::store::leases::Lease::serial) and id.
    Lease(u64, &'a [u8]),
}

/// One state of a key, now or in the past.
#[derive(Clone, Copy, Debug)]
pub(in crate::kv) struct Version<'a> {
    /// Empty for a collection.
    pub(in crate::kv) string: StringRef<'a>,
    /// The kind of the collection; `None`: the key holds a string.
    pub(in crate::kv) collection: Option<u8>,
    pub(in crate::kv) created: u64,
    pub(in crate::kv) version: u64,
    pub(in crate::kv) mark: Mark,
    pub(in crate::kv) term: Term<'a>,
}

#[derive(Clone, Debug, Default)]
struct Chunk {
    heads: Vec<Head>,
    /// Each key, followed by its term, and by its value if that is small.
    text: Vec<u8>,
    /// Larger values, taken over from the map.
    shared: Vec<Bytes>,
    paged: Vec<PagedString>,
    bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Head {
    revision: u64,
    mark: Mark,
    /// The revision of the key's next change; 0: there is none, or it is not linked yet.
    link: u64,
    /// These three are of the state that has ended.
    created: u64,
    version: u64,
    old_mark: Mark,
    /// The offset of the key in the chunk's text. It fits 16 bits, because a record begins below [`CHUNK_BYTES`].
    offset: u16,
    key_bytes: u16,
    /// The length of the encoded term: 0 for [`Term::Never`], otherwise its date or serial, plus the id for a lease.
    term_bytes: u16,
    value: Kept,
    kind: EventKind,
}

#[derive(Clone, Copy, Debug)]
enum Kept {
    Absent,
    Text { bytes: u16 },
    Shared { index: u16 },
    Paged { index: u16 },
    Collection { kind: u8 },
}

/// One change of a key.
#[derive(Clone, Copy, Debug)]
pub(in crate::kv) struct Record<'a> {
    chunk: &'a Chunk,
    head: &'a Head,
}

impl<'a> Record<'a> {
    /// The revision of the change, and its key.
    pub(in crate::kv) fn position(self) -> (u64, &'a [u8]) {
        (self.head.revision, &self.chunk.text[self.head.offset.into()..][..self.head.key_bytes.into()])
    }

    pub(in crate::kv) fn event(self) -> Event {
        Event { revision: self.head.revision, mark: self.head.mark, kind: self.head.kind }
    }

    /// The version that the change has ended; `None`: the key was absent.
    pub(in crate::kv) fn previous_version(self) -> Option<u64> {
        (!matches!(self.head.value, Kept::Absent)).then_some(self.head.version)
    }

    /// The revision of the key's next change, if that is linked.
    pub(in crate::kv) fn link(self) -> Option<u64> {
        Some(self.head.link).filter(|link| *link > 0)
    }

    /// The state that the change has ended; `None`: the key was absent.
    pub(in crate::kv) fn previous(self) -> Option<Version<'a>> {
        let Head { created, version, old_mark, offset, key_bytes, term_bytes, value, .. } = *self.head;
        let (term, rest) = self.chunk.text[(offset + key_bytes).into()..].split_at(term_bytes.into());
        let (string, collection) = match value {
            Kept::Absent => return None,
            Kept::Text { bytes } => (StringRef::Flat(&rest[..bytes.into()]), None),
            Kept::Shared { index } => (StringRef::Flat(&self.chunk.shared[usize::from(index)]), None),
            Kept::Paged { index } => (StringRef::Paged(&self.chunk.paged[usize::from(index)]), None),
            Kept::Collection { kind } => (StringRef::default(), Some(kind)),
        };

        let term = match term.split_first_chunk() {
            None => Term::Never,
            Some((date, [])) => Term::Date(u64::from_le_bytes(*date)),
            Some((serial, id)) => Term::Lease(u64::from_le_bytes(*serial), id),
        };
        Some(Version { string, collection, created, version, mark: old_mark, term })
    }
}

/// What [`History::push`] charges for a change that deletes `old`. One that replaces it takes no more.
pub(in crate::kv) fn record_bytes(old: &Stored, term: Term<'_>) -> usize {
    let term_bytes = match term {
        Term::Never => 0,
        Term::Date(_) => size_of::<u64>(),
        Term::Lease(_, id) => size_of::<u64>() + id.len(),
    };
    let value_bytes = match (old.shared_value(), old.string()) {
        (Some(shared), _) => 2 * size_of::<Bytes>() + shared.len(),
        (None, StringRef::Flat(string)) => string.len(),
        (None, StringRef::Paged(string)) => size_of::<PagedString>() + string.bytes_not_in(None),
    };
    size_of::<Head>() + old.key().len() + term_bytes + value_bytes
}

impl Chunk {
    /// Stores the replaced state `old`: its revisions and mark in `head`, and its term and value in this chunk. What
    /// `next` shares with it is charged when that version ends (`pages-are-charged`).
    #[inline]
    fn keep(&mut self, head: &mut Head, old: &Stored, term: Term<'_>, next: Option<&PagedString>) {
        head.created = old.created();
        head.version = old.version();
        head.old_mark = old.mark();

        if let Term::Date(number) | Term::Lease(number, _) = term {
            let id = if let Term::Lease(_, id) = term { id } else { &[] };
            self.text.extend_from_slice(&number.to_le_bytes());
            self.text.extend_from_slice(id);
            head.term_bytes = (size_of::<u64>() + id.len()) as u16;
        }
        self.bytes += usize::from(head.term_bytes);

        head.value = match (old.kind(), old.shared_value(), old.string()) {
            (Some(kind), ..) => Kept::Collection { kind },
            (None, Some(shared), _) => {
                self.shared.push(shared.clone());
                self.bytes += 2 * size_of::<Bytes>(); // with its reference count
                if !next.is_some_and(|next| next.wraps(shared)) {
                    self.bytes += shared.len();
                }
                Kept::Shared { index: self.shared.len() as u16 - 1 }
            }
            (None, None, StringRef::Flat(string)) => {
                self.text.extend_from_slice(string);
                self.bytes += string.len();
                Kept::Text { bytes: string.len() as u16 }
            }
            (None, None, StringRef::Paged(string)) => {
                self.paged.push(string.clone());
                self.bytes += size_of::<PagedString>() + string.bytes_not_in(next);
                Kept::Paged { index: self.paged.len() as u16 - 1 }
            }
        };
    }
}

impl History {
    /// Drops all records, and begins after this revision, whose last change was at `unix_ms`.
    pub(in crate::kv) fn begin_after(&mut self, revision: u64, unix_ms: u64) {
        let budget_bytes = self.budget_bytes;
        *self = History { complete_after: revision, complete_unix_ms: unix_ms, budget_bytes, ..History::default() };
    }

    /// The lowest revision that a store at `revision` can show.
    pub(in crate::kv) fn oldest(&self, revision: u64) -> u64 {
        if self.budget_bytes == 0 { revision } else { self.complete_after }
    }

    pub(in crate::kv) fn bytes(&self) -> usize {
        self.sealed_bytes + self.open.bytes
    }

    /// New records of up to this size together are all kept. It is less than the budget, because the first of them may
    /// share a chunk with older ones, and each chunk has an overhead.
    pub(in crate::kv) fn capacity_bytes(&self) -> usize {
        let chunks_max = 1 + self.budget_bytes / self.chunk_bytes().max(size_of::<Head>());
        self.budget_bytes.saturating_sub(self.chunk_bytes() + chunks_max * size_of::<Chunk>())
    }

    pub(in crate::kv) fn budget_bytes(&self) -> usize {
        self.budget_bytes
    }

    pub(in crate::kv) fn set_budget(&mut self, bytes: usize) {
        self.budget_bytes = bytes;
        self.trim();
    }

    /// Notes a change of `key`. `old`: what it replaces or removes. `next`: the new string, if that is paged.
    #[inline]
    pub(in crate::kv) fn push(
        &mut self,
        Event { revision, mark, kind }: Event,
        key: &[u8],
        old: Option<(&Stored, Term<'_>)>,
        next: Option<&PagedString>,
    ) {
        if self.budget_bytes == 0 {
            self.complete_after = revision;
            self.complete_unix_ms = mark.unix_ms();
            return;
        }
        let open = &mut self.open;
        let mut head = Head {
            revision,
            mark,
            link: 0,
            created: 0,
            version: 0,
            old_mark: Mark::NONE,
            offset: open.text.len() as u16,
            key_bytes: key.len() as u16,
            term_bytes: 0,
            value: Kept::Absent,
            kind,
        };
        open.text.extend_from_slice(key);
        if let Some((old, term)) = old {
            open.keep(&mut head, old, term, next);
        }
        open.heads.push(head);
        open.bytes += size_of::<Head>() + key.len();
        if self.is_open_full() || self.bytes() > self.budget_bytes {
            self.trim();
        }
    }

    /// `pages-are-charged`: the string of `stored` is being split. If the version before it has the same bytes in one piece,
    /// its record is now what keeps them.
    pub(in crate::kv) fn charge_unsplit(&mut self, stored: &Stored) {
        let previous = self.record(stored.version(), stored.key()).and_then(Record::previous);
        if !previous.is_some_and(|previous| previous.string.is_same_unsplit(stored.string())) {
            return;
        }

        let bytes = stored.string().len();
        let (index, _) = self.partition(|record| record.position() < (stored.version(), stored.key()));
        match self.sealed.get_mut(index) {
            Some(chunk) => {
                chunk.bytes += bytes;
                self.sealed_bytes += bytes;
            }
            None => self.open.bytes += bytes,
        }
        self.trim();
    }

    fn chunk_bytes(&self) -> usize {
        CHUNK_BYTES.min(self.budget_bytes / CHUNKS_MIN)
    }

    fn is_open_full(&self) -> bool {
        self.open.bytes > self.chunk_bytes()
    }

    /// Seals a full chunk, and drops the oldest ones until the rest is within the budget.
    #[cold]
    fn trim(&mut self) {
        if self.is_open_full() {
            // The next records are probably like these, so the new chunk starts with the same sizes.
            let heads = Vec::with_capacity(self.open.heads.len());
            let text = Vec::with_capacity(self.open.text.len());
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
            let last = &oldest.heads[oldest.heads.len() - 1];
            self.complete_after = last.revision;
            self.complete_unix_ms = last.mark.unix_ms();
        }
    }

    /// The chunk and the index of the first record that `is_before` rejects, or else the end of the open chunk.
    fn partition(&self, is_before: impl Fn(Record<'_>) -> bool) -> (usize, usize) {
        let is_before = |chunk: &Chunk, head: &Head| is_before(Record { chunk, head });
        let first = self.sealed.partition_point(|chunk| is_before(chunk, &chunk.heads[chunk.heads.len() - 1]));
        let chunk = self.chunk(first);
        (first, chunk.heads.partition_point(|head| is_before(chunk, head)))
    }

    fn chunk(&self, index: usize) -> &Chunk {
        self.sealed.get(index).unwrap_or(&self.open)
    }

    /// The records from this [position](Record::position) on.
    pub(in crate::kv) fn since<'a>(&'a self, position: (u64, &[u8])) -> impl Iterator<Item = Record<'a>> + use<'a> {
        let (first, mut skipped) = self.partition(|record| record.position() < position);
        self.sealed.range(first..).chain([&self.open]).flat_map(move |chunk| {
            chunk.heads[std::mem::take(&mut skipped)..].iter().map(move |head| Record { chunk, head })
        })
    }

    /// The change of `key` in this revision; `None`: there was none, or the record is dropped.
    pub(in crate::kv) fn record(&self, revision: u64, key: &[u8]) -> Option<Record<'_>> {
        self.since((revision, key)).next().filter(|record| record.position() == (revision, key))
    }

    /// The time of the last change up to `unix_ms`, and the revision of the first change after it. A change without a time
    /// counts as 0. `None`: that part of the history is dropped.
    pub(in crate::kv) fn around(&self, unix_ms: u64) -> Option<(u64, Option<u64>)> {
        let (chunk, index) = self.partition(|record| record.head.mark.unix_ms() <= unix_ms);
        let heads = &self.chunk(chunk).heads;
        let last = heads[..index].last().or_else(|| self.sealed.get(chunk.checked_sub(1)?)?.heads.last());
        let last_ms = last.map_or(self.complete_unix_ms, |head| head.mark.unix_ms());
        (last_ms <= unix_ms).then(|| (last_ms, heads.get(index).map(|head| head.revision)))
    }

    /// Processes up to `records_max` more records. For each, it sets the link in the previous record of the same key.
    pub(in crate::kv) fn link(&mut self, records_max: usize) {
        let mut links = Vec::new();
        let mut last = None;
        for record in self.since((self.unlinked.0, &self.unlinked.1)).take(records_max) {
            let (revision, key) = record.position();
            last = Some((revision, key));
            // `version` is the revision of the key's previous change, whose record is gone if it is older than the
            // history.
            if record.head.version > self.complete_after {
                links.push((self.partition(|other| other.position() < (record.head.version, key)), revision));
            }
        }

        if let Some((revision, key)) = last {
            // The key followed by a zero byte is the next possible key, so the next call continues after this record.
            self.unlinked = (revision, [key, &[0]].concat());
        }
        for ((chunk, index), revision) in links {
            self.sealed.get_mut(chunk).unwrap_or(&mut self.open).heads[index].link = revision;
        }
    }
}
