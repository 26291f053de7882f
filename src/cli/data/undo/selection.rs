//! The changes that the user wants to take back.

use super::revisions::Revisions;
use synod_proto::kv::Range;
use synod_redis::database;

#[derive(Clone, Debug)]
pub(super) enum Mistake {
    /// There is at least one.
    Revisions(Vec<Revisions>),
    /// Everything after this revision.
    After(u64),
    /// The flush after this revision.
    Flush(u64),
}

#[derive(Clone, Debug)]
pub(super) struct Selection {
    pub(super) mistake: Mistake,
    pub(super) range: Range,
    /// `None`: all databases.
    pub(super) db: Option<u8>,
    /// `None`: all users.
    pub(super) user: Option<String>,
}

impl Mistake {
    /// The last revision before it.
    pub(super) fn after(&self) -> u64 {
        match self {
            Mistake::Revisions(spans) => spans.iter().map(|span| span.first - 1).min().unwrap_or(0),
            Mistake::After(revision) | Mistake::Flush(revision) => *revision,
        }
    }

    /// Its last revision. `None`: any later one may belong to it.
    pub(super) fn last(&self) -> Option<u64> {
        match self {
            Mistake::Revisions(spans) => spans.iter().map(|span| span.last).max(),
            Mistake::After(_) | Mistake::Flush(_) => None,
        }
    }

    /// Whether this revision may belong to it.
    pub(super) fn may_include(&self, revision: u64) -> bool {
        match self {
            Mistake::Revisions(spans) => spans.iter().any(|span| span.contains(revision)),
            Mistake::After(after) | Mistake::Flush(after) => revision > *after,
        }
    }
}

impl Selection {
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        self.range.contains(key) && self.db.is_none_or(|db| database::owner(key) == Some(db))
    }

    /// Whether `--key` or `--prefix` leaves out any key.
    pub(super) fn has_bounds(&self) -> bool {
        !self.range.start.is_empty() || !self.range.end.is_empty()
    }
}
