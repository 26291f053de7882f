//! Commands on all keys, which read them page by page.
//!
//! SCAN goes through the keys in their order. A cursor is a number, so it cannot contain the last key: it is a hash of
//! that key, and the node remembers the key itself ([`Cursors`]). A node that does not know a cursor, because another node
//! gave it, looks for the key with this hash. If that key is gone, the scan begins again: keys may come twice, as clients
//! of SCAN expect, but none is left out.

use super::command::KeyspaceCommand;
use super::error::Error;
use super::glob;
use super::resp::reply::{OK, Reply};
use bytes::Bytes;
use fastrand::Rng;
use std::collections::{BTreeMap, VecDeque};
use synod_client::tasks::Task as _;
use synod_client::tasks::count::Count;
use synod_client::tasks::removal::Removal;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::query::{PAGE_KEYS_MAX, next_key};
use synod_proto::kv::{Answer, Done, Entry, Page, Query, Range, RangeContent};
use synod_proto::wire::{RequestOp, Served};

/// Most bytes of keys in the answer of KEYS.
const KEYS_BYTES_MAX: usize = 64 << 20;
/// Most cursors that a node remembers.
const CURSORS_MAX: usize = 4096;
/// Cursors have 53 bits, because some clients, such as node-redis 4, keep them in a double.
const CURSOR_MASK: u64 = (1 << 53) - 1;

/// A command under way.
#[derive(Debug)]
pub struct Task {
    way: Way,
}

#[derive(Debug)]
enum Way {
    Scan(Scan),
    Keys(Keys),
    Count(Box<Count>),
    Random(Random),
    Flush(Removal),
}

#[derive(Debug)]
struct Scan {
    /// What is left of the keys that may match.
    range: Range,
    pattern: Option<Bytes>,
    /// The hash of a key that must be found first.
    sought: Option<u64>,
    limit: u32,
    found: Option<Found>,
}

/// The answer of SCAN.
#[derive(Debug, Default)]
struct Found {
    keys: Vec<Bytes>,
    /// The key after which the next page begins; `None`: this was the last one.
    last: Option<Bytes>,
}

#[derive(Debug)]
struct Keys {
    query: Option<Query>,
    pattern: Bytes,
    keys: Vec<Bytes>,
    bytes: usize,
}

#[derive(Debug)]
struct Random {
    query: Option<Query>,
    rng: Rng,
    /// Number of keys so far.
    seen: u64,
    chosen: Option<Bytes>,
}

/// The last keys of the latest pages of SCAN, by their cursors.
#[derive(Debug, Default)]
pub struct Cursors {
    keys: BTreeMap<u64, Bytes>,
    /// The oldest comes first.
    order: VecDeque<u64>,
}

/// An answer that belongs to another request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unexpected;

impl Task {
    /// Begins a command. `seed`: for RANDOMKEY.
    pub fn new(command: &KeyspaceCommand, cursors: &Cursors, seed: u64) -> Task {
        let way = match command {
            KeyspaceCommand::Scan {
                cursor,
                pattern,
                count,
                is_other_type,
            } => Way::Scan(Scan::new(*cursor, pattern.clone(), *count, *is_other_type, cursors)),
            KeyspaceCommand::Keys { pattern } => Way::Keys(Keys {
                query: Some(Query::Range(keys_like(pattern))),
                pattern: pattern.clone(),
                keys: Vec::new(),
                bytes: 0,
            }),
            KeyspaceCommand::DbSize => Way::Count(Box::new(Count::new(Range::default()))),
            KeyspaceCommand::RandomKey => Way::Random(Random {
                query: Some(Query::Range(keys_like(b""))),
                rng: Rng::with_seed(seed),
                seen: 0,
                chosen: None,
            }),
            KeyspaceCommand::Flush => Way::Flush(Removal::new(Range::default())),
        };
        Task { way }
    }

    /// The next request; `None`: the command has its reply.
    pub fn next_op(&self) -> Option<RequestOp> {
        let query = match &self.way {
            Way::Scan(scan) => scan.next_query(),
            Way::Keys(keys) => keys.query.clone(),
            Way::Random(random) => random.query.clone(),
            Way::Count(count) => return count.next_op(),
            Way::Flush(removal) => return removal.next_op(),
        };
        query.map(RequestOp::Query)
    }

    /// Handles the answer to the last request.
    ///
    /// # Errors
    /// [`Unexpected`].
    pub fn receive(&mut self, served: Served) -> Result<(), Unexpected> {
        match &mut self.way {
            Way::Scan(scan) => scan.receive(page_of(served)?),
            Way::Keys(keys) => keys.receive(page_of(served)?),
            Way::Random(random) => random.receive(page_of(served)?),
            Way::Count(count) => count.receive(served).map_err(|_| Unexpected)?,
            Way::Flush(removal) => removal.receive(served).map_err(|_| Unexpected)?,
        }
        Ok(())
    }

    /// Bytes of the keys in memory.
    pub fn held_bytes(&self) -> usize {
        match &self.way {
            Way::Keys(keys) => keys.bytes,
            Way::Scan(_) | Way::Count(_) | Way::Random(_) | Way::Flush(_) => 0,
        }
    }

    /// Whether keys may have been removed.
    pub fn has_changed_keys(&self) -> bool {
        matches!(self.way, Way::Flush(_))
    }

    /// The reply, after the last request.
    pub fn into_reply(self, cursors: &mut Cursors) -> Reply {
        match self.way {
            Way::Scan(scan) => scan.into_reply(cursors),
            Way::Keys(keys) if keys.bytes > KEYS_BYTES_MAX => Error::new("ERR the keys exceed 64 MiB: use SCAN").into(),
            Way::Keys(keys) => bulks(keys.keys),
            Way::Count(count) => {
                let keys = count.into_count().map_or(0, |(keys, _)| keys);
                Reply::Number(i64::try_from(keys).unwrap_or(i64::MAX))
            }
            Way::Random(random) => Reply::optional(random.chosen),
            Way::Flush(_) => OK,
        }
    }
}

impl Scan {
    fn new(cursor: u64, pattern: Option<Bytes>, count: u32, is_other_type: bool, cursors: &Cursors) -> Scan {
        let mut scan = Scan {
            range: keys_like(pattern.as_deref().unwrap_or_default()),
            pattern,
            sought: None,
            limit: count.min(PAGE_KEYS_MAX as u32),
            found: is_other_type.then(Found::default),
        };
        // Version 0.2.0 gives cursors with more bits of the same hash.
        let cursor = cursor & CURSOR_MASK;
        // A key outside the range is from another scan, perhaps of another user, and must have no effect.
        match cursors.keys.get(&cursor).filter(|last| scan.range.contains(last)) {
            _ if cursor == 0 => {}
            Some(last) => scan.go_on_after(last),
            None => scan.sought = Some(cursor),
        }
        scan
    }

    fn go_on_after(&mut self, last: &[u8]) {
        self.sought = None;
        match next_key(last) {
            none if none.is_empty() => self.found = Some(Found::default()),
            next => self.range.start = next.max(self.range.start.clone()),
        }
    }

    fn next_query(&self) -> Option<Query> {
        if self.found.is_some() {
            return None;
        }
        let limit = if self.sought.is_some() { 0 } else { self.limit };
        let range = self.range.clone();
        Some(Query::Range(Range { limit, ..range }))
    }

    fn receive(&mut self, page: Page) {
        if let Some(sought) = self.sought {
            return self.seek(sought, &page);
        }
        let is_last = page.next.is_none() && page.count < self.limit.into();
        let mut keys: Vec<Bytes> = page.entries.into_iter().map(|entry| entry.key).collect();
        let last = keys.last().filter(|_| !is_last).cloned();
        if let Some(pattern) = &self.pattern {
            keys.retain(|key| glob::matches(pattern, key));
        }
        self.found = Some(Found { keys, last });
    }

    /// Looks for the key after which another node has ended its page.
    fn seek(&mut self, sought: u64, page: &Page) {
        let is_sought = |entry: &&Entry| cursor_of(&entry.key) == sought;
        if let Some(last) = page.entries.iter().find(is_sought) {
            return self.go_on_after(&last.key);
        }
        match &page.next {
            Some(next) => self.range.start = next.clone(),
            None => {
                self.sought = None;
                self.range = keys_like(self.pattern.as_deref().unwrap_or_default());
            }
        }
    }

    fn into_reply(self, cursors: &mut Cursors) -> Reply {
        let Found { keys, last } = self.found.unwrap_or_default();
        let cursor = last.map_or(0, |last| cursors.remember(last));
        Reply::Array(vec![Reply::text(cursor.to_string()), bulks(keys)])
    }
}

impl Keys {
    fn receive(&mut self, page: Page) {
        let next = self.query.take().and_then(|query| query.after(&page));
        for Entry { key, .. } in page.entries {
            if glob::matches(&self.pattern, &key) {
                self.bytes += key.len() + size_of::<Bytes>();
                self.keys.push(key);
            }
        }
        self.query = next.filter(|_| self.bytes <= KEYS_BYTES_MAX);
    }
}

impl Random {
    /// Each key replaces the one that was chosen so far with a probability that makes all equally likely.
    fn receive(&mut self, page: Page) {
        self.query = self.query.take().and_then(|query| query.after(&page));
        for Entry { key, .. } in page.entries {
            self.seen += 1;
            if self.rng.u64(0..self.seen) == 0 {
                self.chosen = Some(key);
            }
        }
    }
}

impl Cursors {
    /// The cursor for the page after this key.
    fn remember(&mut self, last: Bytes) -> u64 {
        let cursor = cursor_of(&last);
        if self.keys.insert(cursor, last).is_none() {
            self.order.push_back(cursor);
        }
        if self.order.len() > CURSORS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.keys.remove(&oldest);
        }
        cursor
    }
}

/// The range of all keys that may match a pattern.
pub(super) fn keys_like(pattern: &[u8]) -> Range {
    let mut prefix = glob::prefix(pattern);
    prefix.truncate(KEY_BYTES_MAX);
    Range {
        content: RangeContent::Keys,
        ..Range::of_prefix(prefix)
    }
}

fn page_of(served: Served) -> Result<Page, Unexpected> {
    match served {
        Served::Done(Done {
            answer: Answer::Page(page),
            ..
        }) => Ok(*page),
        _ => Err(Unexpected),
    }
}

fn bulks(keys: Vec<Bytes>) -> Reply {
    Reply::Array(keys.into_iter().map(Reply::Bulk).collect())
}

/// The cursor after this key, the same on every node (FNV-1a).
fn cursor_of(key: &[u8]) -> u64 {
    let hash = key.iter().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    ((hash >> 1) & CURSOR_MASK).max(1)
}
