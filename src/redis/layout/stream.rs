//! The elements of a stream and its consumer groups.
//!
//! | subkey | value |
//! |---|---|
//! | `c` | [`Counters`] |
//! | `e`, id | the entry's fields and values, each after its length |
//! | `g`, group | [`Group`] |
//! | `k`, length, group, consumer | [`Activity`] |
//! | `p`, length, group, id | [`Pending`] |
//! | `q`, length, group, length, consumer, id | empty: the pending entries of one consumer |
//!
//! An id is two `u64`s, and a length is a `u32`. The counters always exist, so a stream without entries has an element.

use super::u64_at;
use std::fmt;

/// The subkey of the counters.
pub(crate) const COUNTERS: &[u8] = b"c";
/// The first byte of an entry's subkey.
pub const ENTRY: u8 = b'e';
/// The first byte of a group's subkey.
pub const GROUP: u8 = b'g';
pub(crate) const CONSUMER: u8 = b'k';
pub(crate) const PENDING: u8 = b'p';
pub(crate) const OWNED: u8 = b'q';

/// The id of an entry: milliseconds in the upper half, and a sequence number in the lower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id(pub u128);

/// What a stream remembers beyond its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The highest id so far.
    pub last_id: Id,
    /// The highest id that XDEL has removed.
    pub max_deleted_id: Id,
    /// The number of entries ever added.
    pub entries_added: u64,
}

/// The position of a consumer group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The last id that was delivered.
    pub last_id: Id,
    /// How many entries had been added up to that id; `None`: unknown.
    pub entries_read: Option<u64>,
}

/// What a consumer has last done, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Activity {
    /// Its last attempt to read or claim.
    pub seen_ms: u64,
    /// The last one that got entries; `None`: none did.
    pub active_ms: Option<u64>,
}

/// An entry that was delivered and not yet acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending<'a> {
    /// The last delivery, in Unix milliseconds.
    pub delivered_ms: u64,
    /// The number of deliveries.
    pub deliveries: u64,
    /// The consumer that has it.
    pub owner: &'a [u8],
}

impl Id {
    /// The id below all entries.
    pub const ZERO: Id = Id(0);
    /// The highest id.
    pub const MAX: Id = Id(u128::MAX);

    /// The id `ms-sequence`.
    pub fn new(ms: u64, sequence: u64) -> Id {
        Id(u128::from(ms) << 64 | u128::from(sequence))
    }

    /// The first part.
    pub fn ms(self) -> u64 {
        (self.0 >> 64) as u64
    }

    /// The second part.
    pub fn sequence(self) -> u64 {
        self.0 as u64
    }

    /// The id with which a subkey ends.
    pub(crate) fn of_subkey(subkey: &[u8]) -> Id {
        Id::at(subkey, subkey.len().saturating_sub(16))
    }

    /// The subkey that consists of `prefix` and this id.
    pub fn subkey(self, prefix: &[u8]) -> Vec<u8> {
        [prefix, &self.0.to_be_bytes()].concat()
    }

    fn at(bytes: &[u8], offset: usize) -> Id {
        Id::new(u64_at(bytes, offset), u64_at(bytes, offset + 8))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms(), self.sequence())
    }
}

impl Counters {
    /// The stored value.
    pub fn encode(&self) -> Vec<u8> {
        let last = self.last_id.0.to_be_bytes();
        let deleted = self.max_deleted_id.0.to_be_bytes();
        [&last[..], &deleted, &self.entries_added.to_be_bytes()].concat()
    }

    /// Reads a stored value.
    pub fn decode(bytes: &[u8]) -> Counters {
        Counters { last_id: Id::at(bytes, 0), max_deleted_id: Id::at(bytes, 16), entries_added: u64_at(bytes, 32) }
    }
}

impl Group {
    /// The stored value.
    pub fn encode(&self) -> Vec<u8> {
        [&self.last_id.0.to_be_bytes()[..], &self.entries_read.unwrap_or(u64::MAX).to_be_bytes()].concat()
    }

    /// Reads a stored value.
    pub fn decode(bytes: &[u8]) -> Group {
        Group { last_id: Id::at(bytes, 0), entries_read: Some(u64_at(bytes, 16)).filter(|read| *read != u64::MAX) }
    }
}

impl<'a> Pending<'a> {
    /// The stored value.
    pub fn encode(&self) -> Vec<u8> {
        [&self.delivered_ms.to_be_bytes()[..], &self.deliveries.to_be_bytes(), self.owner].concat()
    }

    /// Reads a stored value.
    pub fn decode(bytes: &'a [u8]) -> Pending<'a> {
        Pending {
            delivered_ms: u64_at(bytes, 0),
            deliveries: u64_at(bytes, 8),
            owner: bytes.get(16..).unwrap_or_default(),
        }
    }
}

impl Activity {
    /// A consumer that got entries at this time.
    pub fn at(unix_ms: u64) -> Activity {
        Activity { seen_ms: unix_ms, active_ms: Some(unix_ms) }
    }

    /// The stored value. The second time is left out if it equals the first.
    pub fn encode(&self) -> Vec<u8> {
        let active_ms = Some(self.active_ms.unwrap_or(u64::MAX)).filter(|active_ms| *active_ms != self.seen_ms);
        [self.seen_ms].into_iter().chain(active_ms).flat_map(u64::to_be_bytes).collect()
    }

    /// Reads a stored value.
    pub fn decode(bytes: &[u8]) -> Activity {
        let active_ms = u64_at(bytes, if bytes.len() > 8 { 8 } else { 0 });
        Activity { seen_ms: u64_at(bytes, 0), active_ms: Some(active_ms).filter(|time| *time != u64::MAX) }
    }
}

/// The value of an entry with these fields and values, in turn.
pub(crate) fn encode_fields(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(words.iter().map(|word| 4 + word.as_ref().len()).sum());
    for word in words {
        push_counted(&mut bytes, word.as_ref());
    }
    bytes
}

/// The fields and values of an entry, in turn.
pub(crate) fn decode_fields(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let word;
        (word, bytes) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        Some(word)
    })
}

/// The subkey of a group.
pub(crate) fn group_subkey(group: &[u8]) -> Vec<u8> {
    [&[GROUP], group].concat()
}

/// What the subkeys of a group's consumers begin with. The consumer's name follows.
pub(crate) fn consumers_prefix(group: &[u8]) -> Vec<u8> {
    prefix(CONSUMER, &[group])
}

/// What the subkeys of a group's pending entries begin with. The id follows.
pub(crate) fn pending_prefix(group: &[u8]) -> Vec<u8> {
    prefix(PENDING, &[group])
}

/// What the subkeys of a consumer's pending entries begin with. The id follows.
pub(crate) fn owned_prefix(group: &[u8], consumer: &[u8]) -> Vec<u8> {
    prefix(OWNED, &[group, consumer])
}

/// What [`owned_prefix`] begins with for all consumers of a group.
pub(crate) fn all_owned_prefix(group: &[u8]) -> Vec<u8> {
    prefix(OWNED, &[group])
}

fn prefix(tag: u8, names: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64);
    bytes.push(tag);
    for name in names {
        push_counted(&mut bytes, name);
    }
    bytes
}

fn push_counted(bytes: &mut Vec<u8>, word: &[u8]) {
    bytes.extend_from_slice(&(word.len() as u32).to_be_bytes());
    bytes.extend_from_slice(word);
}
