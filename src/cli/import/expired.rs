//! Leaves out the keys whose dates of expiry have passed. Writing one would delete the live key of that name.

use crate::Global;
use crate::collection_writes::clock::Clock;
use crate::collection_writes::entry::{Entry, unix_ms};
use std::cell::OnceCell;
use synod_command::console::{counted, print_error};
use synod_proto::kv::Ttl;
use synod_redis::dump::Content;

pub(super) struct ExpiredKeys<'a> {
    global: &'a Global,
    /// Read at the first key that has a date. `None`: no node has answered.
    clock: OnceCell<Option<Clock>>,
    count: u64,
}

impl ExpiredKeys<'_> {
    pub(super) fn new(global: &Global) -> ExpiredKeys<'_> {
        ExpiredKeys { global, clock: OnceCell::new(), count: 0 }
    }

    /// Counts the entry if it has expired. The cluster's clock decides, because this machine's clock may be wrong.
    pub(super) fn leaves_out(&mut self, entry: &Entry) -> bool {
        let Some(date) = date_of_expiry(entry) else { return false };
        let clock = self.clock.get_or_init(|| Clock::read_majority(self.global, &mut self.global.client().ok()?).ok());
        let has_expired = date <= clock.map_or_else(unix_ms, Clock::unix_ms);
        self.count += u64::from(has_expired);
        has_expired
    }

    pub(super) fn warn(&self) {
        if self.count > 0 {
            print_error(&format!("left out {} that had expired", counted(self.count, "key")));
        }
    }
}

/// A hash also ends with its last field.
fn date_of_expiry(entry: &Entry) -> Option<u64> {
    let last_field = match &entry.content {
        Content::ExpiringHash(hash) => hash.longest.1,
        Content::String(_) | Content::Collection(..) => Ttl::Never,
    };
    let date = |ttl| if let Ttl::At(date) = ttl { Some(date) } else { None };
    [entry.ttl, last_field].into_iter().filter_map(date).min()
}
