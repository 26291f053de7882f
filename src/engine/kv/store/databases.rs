//! The key prefixes that Redis clients see as databases: database n > 0 holds the keys that begin with `__dbN__:`.
//!
//! The store counts the keys of each, so that INFO, DBSIZE and a flush need not walk them.

use crate::kv::data::stored::Stored;
use bytes::Bytes;
use std::sync::LazyLock;
use synod_proto::kv::query::{end_of_prefix, next_key};

/// The number of databases.
pub const COUNT: u8 = 16;

/// The key with the libraries of Redis Functions. No database counts, lists or flushes it. Its beginning is that of the
/// prefixes, so that neither `--evict` nor a user's right covers it by accident.
pub const LIBRARIES: &[u8] = b"__db__:functions";

#[rustfmt::skip]
const PREFIXES: [&str; COUNT as usize] = [
    "", "__db1__:", "__db2__:", "__db3__:", "__db4__:", "__db5__:", "__db6__:", "__db7__:", "__db8__:", "__db9__:",
    "__db10__:", "__db11__:", "__db12__:", "__db13__:", "__db14__:", "__db15__:",
];

/// The keys of one database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyCount {
    /// All of them.
    pub keys: u64,
    /// Those with a TTL or a lease.
    pub expiring: u64,
}

impl KeyCount {
    pub(super) fn add(&mut self, stored: &Stored) {
        self.keys += 1;
        self.expiring += u64::from(stored.expiry().is_some());
    }

    pub(super) fn subtract(&mut self, part: KeyCount) {
        self.keys -= part.keys;
        self.expiring -= part.expiring;
    }
}

/// The keys of each database, by its number.
pub type KeyCounts = [KeyCount; COUNT as usize];

/// A range of keys that all have the same [`owner`].
#[derive(Debug)]
pub(super) struct Part {
    pub(super) owner: Option<u8>,
    pub(super) start: Bytes,
    /// The first key after the range; `None`: there is none.
    pub(super) end: Option<Bytes>,
}

/// The prefix of a database below [`COUNT`].
pub fn prefix(db: u8) -> &'static [u8] {
    PREFIXES[usize::from(db)].as_bytes()
}

/// The database of a stored key, and the key's name there.
#[inline]
pub fn split(stored: &[u8]) -> (u8, &[u8]) {
    if !stored.starts_with(b"__db") {
        return (0, stored);
    }
    let found = (1..COUNT).find_map(|db| Some((db, stored.strip_prefix(prefix(db))?)));
    found.unwrap_or((0, stored))
}

/// The database that counts and lists a stored key. `None`: the key is [`LIBRARIES`].
#[inline]
pub fn owner(stored: &[u8]) -> Option<u8> {
    (stored != LIBRARIES).then(|| split(stored).0)
}

/// The parts that make up all keys, in order. Database 0 has those between the prefixes of the others.
pub(super) fn parts() -> &'static [Part] {
    static PARTS: LazyLock<Vec<Part>> = LazyLock::new(|| {
        let mut starts = vec![Bytes::new(), LIBRARIES.into(), next_key(LIBRARIES)];
        for db in 1..COUNT {
            starts.extend([prefix(db).into(), end_of_prefix(prefix(db))]);
        }
        starts.sort();

        let part = |(at, start): (usize, &Bytes)| Part {
            owner: owner(start),
            start: start.clone(),
            end: starts.get(at + 1).cloned(),
        };
        starts.iter().enumerate().map(part).collect()
    });
    &PARTS
}
