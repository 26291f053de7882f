//! Where the keys of one flush or prefix delete are, until entries have removed them.
//!
//! Not here: the records, and how several leftovers combine (`flushes`).

use super::databases;
use crate::kv::data::item::{Flush, PrefixDelete};
use crate::kv::data::mark::Mark;
use crate::kv::data::stored::Stored;
use crate::kv::tables::key::Key;
use crate::kv::tables::ordered_map::Keyed;
use bytes::Bytes;
use either::Either;
use std::collections::BTreeSet;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use synod_proto::kv::query::end_of_prefix;

pub(in crate::kv) type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The point at which a flush or a prefix delete has made its keys absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kv) struct Cutoff {
    /// The last revision before it.
    pub(in crate::kv) revision: u64,
    /// Its time and user.
    pub(in crate::kv) mark: Mark,
}

/// The keys that a flush or a prefix delete applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Database(u8),
    /// `end` is the first key after those with the prefix; empty: there is none.
    Prefix {
        prefix: Bytes,
        end: Bytes,
    },
}

/// The stored keys of a scope whose version is not above `version_max`. Other leftovers may have some of them too.
#[derive(Clone, Debug)]
pub(super) struct Leftover {
    pub(super) scope: Scope,
    /// When its keys became absent.
    pub(super) cutoff: Cutoff,
    /// The revision of its record. The cutoff is earlier if the record has only taken over the keys of an earlier flush.
    pub(super) version_max: u64,
    /// Their number, which is above 0.
    pub(super) keys: u64,
    /// None of them is below this key.
    pub(super) start: Key,
    /// The scope's other keys from `start` on. A listing reads these, so that it need not pass over flushed ones.
    pub(super) newer: BTreeSet<Key>,
}

/// A part of a range.
pub(super) struct Stretch<'b, 'f> {
    pub(super) bounds: Bounds<'b>,
    /// A set with those of its keys that are not flushed; `None`: it has no flushed keys.
    pub(super) newer: Option<&'f BTreeSet<Key>>,
}

impl Scope {
    pub(super) fn of_prefix(prefix: Bytes) -> Scope {
        Scope::Prefix { end: end_of_prefix(&prefix), prefix }
    }

    fn has(&self, key: &[u8]) -> bool {
        match self {
            Scope::Database(db) => databases::owner(key) == Some(*db),
            Scope::Prefix { prefix, .. } => key.starts_with(prefix),
        }
    }

    /// The start of each of its ranges, in order, and the first key after it, if there is one.
    pub(super) fn ranges(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        match self {
            Scope::Database(db) => {
                let parts = databases::parts().iter().filter(|part| part.owner == Some(*db));
                Either::Left(parts.map(|part| (&*part.start, part.end.as_deref())))
            }
            Scope::Prefix { prefix, end } => {
                let end = Some(&**end).filter(|end| !end.is_empty());
                Either::Right(std::iter::once((&**prefix, end)))
            }
        }
    }

    /// The bounds of its keys from `start` on, in order.
    pub(super) fn bounds_from<'b>(&'b self, start: &'b [u8]) -> impl Iterator<Item = Bounds<'b>> {
        self.ranges().filter_map(move |(first, end)| clip((Included(start), Unbounded), first, end))
    }
}

impl Leftover {
    /// The leftover of a flush, without keys so far.
    pub(super) fn of_flush(flush: Flush) -> Leftover {
        Leftover::new(Scope::Database(flush.db), Cutoff { revision: flush.revision, mark: flush.mark })
    }

    /// The leftover of a prefix delete, without keys so far.
    pub(super) fn of_delete(delete: &PrefixDelete) -> Leftover {
        Leftover::new(Scope::of_prefix(delete.prefix.clone()), Cutoff { revision: delete.revision, mark: delete.mark })
    }

    fn new(scope: Scope, cutoff: Cutoff) -> Leftover {
        Leftover {
            scope,
            cutoff,
            version_max: cutoff.revision,
            keys: 0,
            start: Key::from(&[][..]),
            newer: BTreeSet::new(),
        }
    }

    pub(super) fn is_of_flush(&self) -> bool {
        matches!(self.scope, Scope::Database(_))
    }

    /// Whether `stored` is one of its keys.
    pub(super) fn covers(&self, stored: &Stored) -> bool {
        stored.version() <= self.version_max && self.scope.has(stored.key())
    }

    /// Whether `key` is in the part of the scope that may still have its keys.
    pub(super) fn reaches(&self, key: &[u8]) -> bool {
        key >= &*self.start && self.scope.has(key)
    }

    /// A key enters the map that is none of its own.
    #[inline(never)]
    pub(super) fn on_created(&mut self, key: &[u8]) {
        if self.reaches(key) {
            self.newer.insert(key.into());
        }
    }

    /// Whether it agrees with `all` stored keys.
    pub(super) fn matches(&self, all: &[&Stored]) -> bool {
        let covered = all.iter().filter(|stored| self.covers(stored));
        let newer = all.iter().filter(|stored| !self.covers(stored) && self.reaches(stored.key()));

        covered.clone().count() as u64 == self.keys
            && covered.clone().all(|stored| self.reaches(stored.key()))
            && self.newer == newer.map(|stored| stored.to_key()).collect()
    }
}

/// The part of a range that is from `start` on and below `end`, if there is an end. `None`: that part is empty.
pub(super) fn clip<'b>((from, to): Bounds<'b>, start: &'b [u8], end: Option<&'b [u8]>) -> Option<Bounds<'b>> {
    let from = match from {
        Included(key) | Excluded(key) if key >= start => from,
        _ => Included(start),
    };
    let to = match (to, end) {
        (_, None) => to,
        (Included(key) | Excluded(key), Some(end)) if key < end => to,
        (_, Some(end)) => Excluded(end),
    };

    let has_keys = match (from, to) {
        (Included(from), Included(to)) => from <= to,
        (Included(from) | Excluded(from), Included(to) | Excluded(to)) => from < to,
        (Unbounded, _) | (_, Unbounded) => true,
    };
    has_keys.then_some((from, to))
}
