//! The layout of a hash in which at least one field has a TTL: a collection of the kind [`EXPIRING_HASH`].
//!
//! Two indexes follow the fields. R is sixteen bytes 0xFF, and a deadline is a big-endian log time.
//!
//! | subkey | value |
//! |---|---|
//! | field | value, as in a hash without TTLs |
//! | R, `d`, field | deadline |
//! | R, `t`, deadline, field | empty |
//!
//! `due-fields-are-hidden`: A field whose deadline is not after log time is absent for every reader. It stays stored until
//! an ordinary write removes it. Removing it while an entry is applied would shift the ranks in the leader's open effects.
//!
//! Not here: the commands and the sweep (`synod-redis`), and the store's index of these hashes (`store::totals`).

use super::tree::{Element, Tree};
use smallvec::SmallVec;
use std::ops::Range;
use synod_paxos::LogTime;
use synod_proto::kv::typed::EXPIRING_HASH;

const RESERVED_BYTES: usize = 16;
const HEAD_BYTES: usize = RESERVED_BYTES + 1;
const BY_FIELD: [u8; HEAD_BYTES] = head(b'd');
const BY_TIME: [u8; HEAD_BYTES] = head(b't');
/// Longest subkey without an allocation. A UUID fits beside its deadline.
const SHORT_BYTES_MAX: usize = 64;

/// A subkey of either index.
pub type Subkey = SmallVec<u8, SHORT_BYTES_MAX>;

const fn head(index: u8) -> [u8; HEAD_BYTES] {
    let mut head = [0xff; HEAD_BYTES];
    head[RESERVED_BYTES] = index;
    head
}

/// Whether a field would sort among the indexes, so that it cannot share a hash with TTLs.
pub fn is_reserved(field: &[u8]) -> bool {
    field.len() > RESERVED_BYTES && field.starts_with(&BY_FIELD[..RESERVED_BYTES])
}

/// The subkey whose value is the deadline of `field`.
pub fn by_field(field: &[u8]) -> Subkey {
    joined([&BY_FIELD, field])
}

/// The subkey that lists `field` in the order of the deadlines.
pub fn by_time(deadline: LogTime, field: &[u8]) -> Subkey {
    joined([&BY_TIME, &deadline.0.to_be_bytes(), field])
}

fn joined<const N: usize>(parts: [&[u8]; N]) -> Subkey {
    let mut bytes = [0; SHORT_BYTES_MAX];
    let mut len = 0;
    for part in parts {
        let Some(space) = bytes.get_mut(len..len + part.len()) else { return parts.concat().into() };
        space.copy_from_slice(part);
        len += part.len();
    }
    let mut subkey = Subkey::from(bytes);
    subkey.truncate(len);
    subkey
}

/// The elements of such a hash. No method panics on malformed ones.
#[derive(Clone, Copy, Debug)]
pub struct FieldTtls<'a>(pub &'a Tree);

impl<'a> FieldTtls<'a> {
    /// `None`: the collection is of another kind.
    #[inline]
    pub fn of(kind: u8, elements: &'a Tree) -> Option<FieldTtls<'a>> {
        (kind == EXPIRING_HASH).then_some(FieldTtls(elements))
    }

    /// The number of stored fields, including due ones. They have the first ranks.
    pub fn field_count(self) -> usize {
        self.0.rank(&BY_FIELD)
    }

    /// The number of stored fields that have a TTL.
    pub fn expiring_count(self) -> usize {
        self.0.len() - self.0.rank(&BY_TIME)
    }

    /// Whether no field is left at `now`.
    pub(crate) fn are_all_due(self, now: LogTime) -> bool {
        self.due_ranks(now).len() >= self.field_count().max(1)
    }

    /// When `field` expires; `None`: never.
    pub fn deadline(self, field: &[u8]) -> Option<LogTime> {
        self.0.get(&by_field(field)).and_then(time_of)
    }

    /// The deadline in the [`by_field`] element at `rank`.
    pub fn deadline_at(self, rank: usize) -> Option<LogTime> {
        time_of(self.0.at(rank)?.1)
    }

    /// The stored fields from `rank` on, each with its deadline.
    pub fn fields_from(self, rank: usize) -> impl Iterator<Item = (Element<'a>, Option<LogTime>)> {
        let first = self.0.at(rank).map_or(0, |(field, _)| self.0.rank(&by_field(field)));
        let mut deadlines = self.0.ranks(first..self.0.rank(&BY_TIME)).peekable();
        self.0.ranks(rank..self.field_count()).map(move |element| {
            let found = deadlines.next_if(|(subkey, _)| subkey.get(HEAD_BYTES..) == Some(element.0));
            (element, found.and_then(|(_, deadline)| time_of(deadline)))
        })
    }

    /// The ranks of the [`by_time`] subkeys that are due at `now`.
    pub fn due_ranks(self, now: LogTime) -> Range<usize> {
        self.0.rank(&BY_TIME)..self.0.rank(&by_time(LogTime(now.0.saturating_add(1)), b""))
    }

    /// The deadline and the field of the [`by_time`] subkey at `rank`.
    pub fn listed_at(self, rank: usize) -> Option<(LogTime, &'a [u8])> {
        let listed = self.0.at(rank)?.0.strip_prefix(&BY_TIME)?;
        Some((time_of(listed)?, &listed[size_of::<u64>()..]))
    }

    /// The earliest deadline.
    pub(crate) fn first_deadline(self) -> Option<LogTime> {
        Some(self.listed_at(self.0.rank(&BY_TIME))?.0)
    }

    /// [`FieldTtls::first_deadline`] and [`FieldTtls::expiring_count`], for the cost of one of them.
    pub(in crate::kv) fn first_deadline_and_count(self) -> Option<(LogTime, usize)> {
        let first = self.0.rank(&BY_TIME);
        Some((self.listed_at(first)?.0, self.0.len() - first))
    }

    /// The earliest deadline after `now`.
    pub(crate) fn next_deadline(self, now: LogTime) -> Option<LogTime> {
        Some(self.listed_at(self.due_ranks(now).end)?.0)
    }

    /// The latest deadline.
    pub(crate) fn last_deadline(self) -> Option<LogTime> {
        Some(self.listed_at(self.0.len().checked_sub(1)?)?.0)
    }
}

fn time_of(bytes: &[u8]) -> Option<LogTime> {
    bytes.first_chunk().map(|time| LogTime(u64::from_be_bytes(*time)))
}
