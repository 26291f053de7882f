//! The number of keys in each database, for INFO.
//!
//! The state counts only all keys. Those of databases 1 to 15 are counted on request, one page in each turn, and the
//! rest belongs to database 0.

use synod_engine::kv::State;
use synod_proto::kv::{Query, Range, RangeContent};
use synod_redis::database;

/// The keys of one database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) keys: usize,
    pub(super) expiring: usize,
}

type Databases = [Count; database::COUNT as usize];

/// The last result, and the count that is in progress.
#[derive(Debug, Default)]
pub(super) struct KeyCounts {
    pub(super) last: Databases,
    /// The query for the next page, and the sums so far.
    progress: Option<(Query, Databases)>,
    /// The connections that wait for this count.
    waiting: Vec<u64>,
    /// Those that asked after it began, and wait for the next one.
    queued: Vec<u64>,
}

impl KeyCounts {
    pub(super) fn request(&mut self, connection: u64) {
        self.queued.push(connection);
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.waiting.is_empty() || !self.queued.is_empty()
    }

    /// Counts the next page. Returns the connections whose count is complete.
    pub(super) fn advance(&mut self, state: &State) -> Vec<u64> {
        if !self.is_busy() {
            return Vec::new();
        }
        let (query, mut sums) = self.progress.take().unwrap_or_else(|| {
            self.waiting = std::mem::take(&mut self.queued);
            let content = RangeContent::Keys;
            (
                Query::Range(Range {
                    content,
                    ..super::keyspace::other_databases()
                }),
                Databases::default(),
            )
        });
        let page = state.query(&query, state.log_time());
        for entry in &page.entries {
            let sum = &mut sums[usize::from(database::split(&entry.key).0)];
            sum.keys += 1;
            sum.expiring += usize::from(entry.ttl_ms.is_some());
        }
        if let Some(query) = query.after(&page) {
            self.progress = Some((query, sums));
            return Vec::new();
        }
        let others = |field: fn(&Count) -> usize| sums[1..].iter().map(field).sum();
        sums[0] = Count {
            keys: state.keys().saturating_sub(others(|count| count.keys)),
            expiring: state.expiring_keys().saturating_sub(others(|count| count.expiring)),
        };
        self.last = sums;
        std::mem::take(&mut self.waiting)
    }
}
