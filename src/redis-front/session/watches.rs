//! WATCH: the keys whose changes abort the next transaction.

use super::context::ProcessorContext;
use crate::error::Error;
use crate::run::{Failure, Watched};
use bytes::Bytes;
use synod_proto::kv::query::KEYS_MAX;
use synod_proto::kv::{Answer, Query};
use synod_proto::wire::{Code, Outcome};
use synod_redis::database;

/// Maximum bytes of the watched keys, if there are more than [`KEYS_MAX`]. They are part of the transaction's program.
const WATCHED_BYTES_MAX: usize = 1 << 20;

/// The watched keys of a connection.
#[derive(Debug, Default)]
pub(super) struct Watches {
    /// Sorted by key.
    keys: Vec<Watched>,
    /// A command has seen that one of them has changed.
    has_changed: bool,
    /// A WATCH has failed, so some keys that the client relies on are not watched.
    has_failed: bool,
    /// Whether a WATCH has found a collection. That proves that the cluster runs programs, even if this node has not
    /// applied the upgrade yet.
    has_met_collection: bool,
    watching: Option<Box<Watching>>,
}

/// Keys that are to be watched, while the revision or their versions are read.
#[derive(Debug)]
struct Watching {
    query: Query,
    keys: Vec<Watched>,
    /// The revision at which the first page was read.
    revision: Option<u64>,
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
        self.has_changed || self.has_failed
    }

    /// The keys whose versions this node must compare. `None`: the cluster runs programs, so the leader finds the changes.
    pub(super) fn compared_here(&self, context: &ProcessorContext<'_>) -> Option<&[Watched]> {
        (!context.node.has_programs() && !self.has_met_collection).then_some(&self.keys)
    }

    pub(super) fn note_change(&mut self) {
        self.has_changed = !self.keys.is_empty();
    }

    pub(super) fn note_failure(&mut self) {
        self.has_failed = true;
    }

    /// UNWATCH, or the end of a transaction.
    pub(super) fn clear(&mut self) {
        self.keys = Vec::new();
        self.has_changed = false;
        self.has_failed = false;
    }

    /// Begins a WATCH, and returns the first read that it needs. Returns `None` if all its keys are watched already.
    pub(super) fn begin(
        &mut self,
        names: &[Bytes],
        db: u8,
        context: &ProcessorContext<'_>,
    ) -> Result<Option<Query>, Error> {
        // In a cluster with programs, the leader looks for changes after a revision. Before the upgrade, this node must
        // read each key's version, and compare it later.
        let by_revision = self.compared_here(context).is_none();
        let prefix = database::prefix(db);

        // A key that cannot exist never changes.
        let names = names.iter().filter(|name| database::can_hold(db, name));
        // The keys are copies, because slices would keep the input in memory.
        let mut keys: Vec<Bytes> = names.map(|name| [prefix, name].concat().into()).collect();
        keys.retain(|key| self.keys.binary_search_by(|watched| watched.key.cmp(key)).is_err());
        keys.sort_unstable();
        keys.dedup();

        let old_and_new = || keys.iter().chain(self.keys.iter().map(|watched| &watched.key));
        if old_and_new().count() > KEYS_MAX {
            if !by_revision {
                return Err(Error::new("ERR too many watched keys: at most 1024 until synod finish-upgrade has run"));
            }
            if old_and_new().map(|key| size_of::<Watched>() + key.len()).sum::<usize>() > WATCHED_BYTES_MAX {
                return Err(Error::new("ERR too many watched keys: at most 1 MiB, with 56 bytes of overhead for each"));
            }
        }

        if keys.is_empty() {
            return Ok(None);
        }
        // A watch by revision needs only the current revision, which a read of no keys returns.
        let query = Query::Keys(if by_revision { Vec::new() } else { keys.clone() });
        // The reads fill in the revision and the versions.
        let keys = keys.into_iter().map(|key| Watched { key, revision: 0, version: None }).collect();
        Ok(self.read(Box::new(Watching { query, keys, revision: None })))
    }

    /// Handles the outcome of a read, and returns the next one. `None`: the keys are watched now.
    pub(super) fn on_outcome(&mut self, outcome: Outcome) -> Result<Option<Query>, Failure> {
        let mut watching = self.watching.take().expect("a WATCH has asked for this outcome");
        let done = match Failure::check(outcome) {
            Err(failure) if failure.code == Code::WrongType && !self.has_met_collection => {
                // A key holds a collection, which proves that the cluster runs programs. So watch by revision instead,
                // which needs only a read of no keys.
                self.has_met_collection = true;
                watching.query = Query::Keys(Vec::new());
                return Ok(self.read(watching));
            }
            checked => checked?,
        };
        let Answer::Page(page) = done.answer else { return Err(Failure::unexpected(Code::Other)) };

        // If the keys come in several pages, all are watched from the revision of the first.
        let revision = *watching.revision.get_or_insert(done.revision);
        for entry in &page.entries {
            if let Ok(place) = watching.keys.binary_search_by(|watched| watched.key.cmp(&entry.key)) {
                watching.keys[place].version = Some(entry.value.version);
            }
        }

        if let Some(query) = watching.query.after(&page) {
            watching.query = query;
            return Ok(self.read(watching));
        }

        self.keys.extend(watching.keys.into_iter().map(|watched| Watched { revision, ..watched }));
        self.keys.sort_by(|one, other| one.key.cmp(&other.key));
        Ok(None)
    }

    fn read(&mut self, watching: Box<Watching>) -> Option<Query> {
        Some(self.watching.insert(watching).query.clone())
    }
}
