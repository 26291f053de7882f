//! WATCH: the keys whose changes abort the next transaction. The leader looks for changes after the revision of each watch.

use crate::error::Error;
use crate::run::{Failure, Watched};
use bytes::Bytes;
use synod_proto::kv::query::KEYS_MAX;
use synod_proto::wire::Outcome;
use synod_redis::database;

/// Maximum bytes of the watched keys, if there are more than [`KEYS_MAX`]. They are part of the transaction's program.
const WATCHED_BYTES_MAX: usize = 1 << 20;
/// What each key counts towards that, beside its bytes.
const OVERHEAD_BYTES: usize = 56;

/// The watched keys of a connection.
#[derive(Debug, Default)]
pub(super) struct Watches {
    /// Sorted by key.
    keys: Vec<Watched>,
    /// A WATCH has failed, so some keys that the client relies on are not watched.
    has_failed: bool,
    /// The keys of the current WATCH, while the revision is read.
    new_keys: Vec<Bytes>,
}

impl Watches {
    pub(super) fn keys(&self) -> &[Watched] {
        &self.keys
    }

    /// Whether the next transaction may be aborted.
    pub(super) fn is_conditional(&self) -> bool {
        !self.keys.is_empty() || self.has_failed
    }

    /// Whether it must be aborted.
    pub(super) fn must_abort(&self) -> bool {
        self.has_failed
    }

    pub(super) fn note_failure(&mut self) {
        self.has_failed = true;
    }

    /// UNWATCH, or the end of a transaction.
    pub(super) fn clear(&mut self) {
        *self = Watches::default();
    }

    /// Begins a WATCH. Returns whether it needs the current revision, which it does unless all its keys are watched already.
    pub(super) fn begin(&mut self, names: &[Bytes], db: u8) -> Result<bool, Error> {
        // A key that cannot exist never changes.
        let names = names.iter().filter(|name| database::can_hold(db, name));
        // The keys are copies, because slices would keep the input in memory.
        let mut keys: Vec<Bytes> = names.map(|name| [database::prefix(db), name].concat().into()).collect();
        keys.retain(|key| self.keys.binary_search_by(|watched| watched.key.cmp(key)).is_err());
        keys.sort_unstable();
        keys.dedup();

        let old_and_new = keys.iter().chain(self.keys.iter().map(|watched| &watched.key));
        let bytes: usize = old_and_new.map(|key| OVERHEAD_BYTES + key.len()).sum();
        if keys.len() + self.keys.len() > KEYS_MAX && bytes > WATCHED_BYTES_MAX {
            return Err(Error::new("ERR too many watched keys: at most 1 MiB, with 56 bytes of overhead for each"));
        }

        self.new_keys = keys;
        Ok(!self.new_keys.is_empty())
    }

    /// Handles the outcome of the read of the current revision.
    pub(super) fn on_outcome(&mut self, outcome: Outcome) -> Result<(), Failure> {
        let new_keys = std::mem::take(&mut self.new_keys);
        let revision = Failure::check(outcome)?.revision;

        self.keys.extend(new_keys.into_iter().map(|key| Watched { key, revision }));
        self.keys.sort_by(|one, other| one.key.cmp(&other.key));
        Ok(())
    }
}
