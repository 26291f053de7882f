//! The changes that the user wants to take back.

use super::revisions::Revisions;
use synod_proto::kv::{Range, WriteSpan};
use synod_redis::database;

#[derive(Clone, Debug)]
pub(super) enum Mistake {
    /// The writes that have any of these revisions.
    Revisions(Vec<Revisions>),
    /// The writes that begin after this revision.
    After(u64),
    /// The flush after this revision.
    Flush(u64),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Selection {
    pub(super) mistake: Mistake,
    pub(super) range: Range,
    /// `None`: all databases.
    pub(super) db: Option<u8>,
    /// `None`: all users.
    pub(super) user: Option<String>,
    /// The database that gets the old keys. `None`: they return to their places.
    pub(super) target: Option<u8>,
}

impl Default for Mistake {
    fn default() -> Mistake {
        Mistake::Revisions(Vec::new())
    }
}

impl Mistake {
    /// The last revision before the first one that the user has named.
    pub(super) fn after(&self) -> u64 {
        match self {
            Mistake::Revisions(spans) => spans.iter().map(|span| span.first - 1).min().unwrap_or(0),
            Mistake::After(revision) | Mistake::Flush(revision) => *revision,
        }
    }

    /// The last revision that the user has named. `None`: any later one may belong to the mistake.
    pub(super) fn last(&self) -> Option<u64> {
        match self {
            Mistake::Revisions(spans) => spans.iter().map(|span| span.last).max(),
            Mistake::After(_) | Mistake::Flush(_) => None,
        }
    }

    pub(super) fn flush(&self) -> Option<u64> {
        if let Mistake::Flush(flush) = self { Some(*flush) } else { None }
    }

    /// The revision whose state the keys of an undone write return to, at the latest.
    pub(super) fn before(&self, first_of_write: u64) -> u64 {
        if self.last().is_some() { first_of_write - 1 } else { self.after() }
    }

    /// Whether the user has chosen this write. The deletes of a flush are chosen by their keys instead.
    pub(super) fn names(&self, write: WriteSpan) -> bool {
        match self {
            Mistake::Revisions(spans) => spans.iter().any(|span| span.first <= write.last && write.first <= span.last),
            Mistake::After(after) => write.first > *after,
            Mistake::Flush(_) => false,
        }
    }
}

impl Selection {
    /// The keys that the undo may write.
    pub(super) fn written_range(&self) -> Range {
        self.target.map_or(self.range.clone(), |db| Range::of_prefix(database::prefix(db)))
    }

    pub(super) fn covers(&self, key: &[u8]) -> bool {
        self.range.contains(key) && self.db.is_none_or(|db| database::owner(key) == Some(db))
    }

    /// Whether `--key` or `--prefix` leaves out any key.
    pub(super) fn has_bounds(&self) -> bool {
        !self.range.start.is_empty() || !self.range.end.is_empty()
    }

    /// Whether the undo may change some keys of a write, and leave out others.
    pub(super) fn may_split_writes(&self) -> bool {
        (self.has_bounds() || self.db.is_some()) && self.target.is_none() && self.mistake.flush().is_none()
    }
}
