//! What is known about past sweeps, and so which deletes belong to one.
//!
//! A *sweep* is a flush or a large prefix delete. It makes its keys absent at once, but the history shows their deletes in
//! later revisions, between other writes. A sweep is named by the revision before it.
//!
//! A state has the last flush of each database, which also names the one before. A status also names the earlier ones within
//! the history, and a replay shows all sweeps on its way.

use bytes::Bytes;
use std::collections::BTreeMap;
use synod_client::status::{LastFlush, StatusView};
use synod_command::console::counted;
use synod_command::render::quote;
use synod_engine::kv::State;
use synod_gateway::monitor::status::last_flushes;
use synod_proto::kv::details::format_date;
use synod_redis::database;

/// What a prefix delete without a record has deleted.
pub(super) const UNKNOWN_PREFIX: &str = "a prefix that you may not read, or that the nodes forgot";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sweep {
    Flush(u64),
    PrefixDelete(u64),
}

/// A record that is `None` is a sweep of which only the revision is known.
#[derive(Clone, Default)]
pub(super) struct Sweeps {
    /// By database and revision.
    flushes: BTreeMap<(u8, u64), Option<LastFlush>>,
    /// The prefix and the number of keys, by revision.
    prefix_deletes: BTreeMap<u64, Option<(Bytes, u64)>>,
}

impl Sweep {
    /// The last revision before it.
    pub(super) fn after(self) -> u64 {
        match self {
            Sweep::Flush(after) | Sweep::PrefixDelete(after) => after,
        }
    }
}

impl Sweeps {
    pub(super) fn of(status: &StatusView) -> Sweeps {
        let mut sweeps = Sweeps::default();
        sweeps.learn_status(status);
        sweeps
    }

    pub(super) fn learn_status(&mut self, status: &StatusView) {
        for row in &status.flush_revisions {
            for revision in &row.revisions {
                self.flushes.entry((row.db, *revision)).or_default();
            }
        }
        self.learn_flushes(status.flushes.clone().unwrap_or_default());
        for row in &status.prefix_deletes {
            let record = self.prefix_deletes.entry(row.revision).or_default();
            *record = record.take().or(row.prefix().zip(row.keys));
        }
    }

    fn learn_flushes(&mut self, records: Vec<LastFlush>) {
        for record in records {
            if record.previous_revision > 0 {
                self.flushes.entry((record.db, record.previous_revision)).or_default();
            }
            self.flushes.insert((record.db, record.revision), Some(record));
        }
    }

    /// Takes the records of a replayed state. That is cheap if it has no new ones.
    pub(super) fn learn(&mut self, state: &State) {
        if state.last_flushes().any(|flush| !matches!(self.flushes.get(&(flush.db, flush.revision)), Some(Some(_)))) {
            self.learn_flushes(last_flushes(state));
        }
        for delete in state.prefix_deletes() {
            let record = self.prefix_deletes.entry(delete.revision).or_default();
            record.get_or_insert_with(|| (delete.prefix.clone(), delete.keys));
        }
    }

    /// The last flush of the database `only`, or else of any but `target`: the user may have flushed that one to make room.
    pub(super) fn newest_flush(&self, only: Option<u8>, target: Option<u8>) -> Option<u64> {
        let is_wanted = |db: u8| only.map_or(Some(db) != target, |only| only == db);
        self.flushes.keys().filter(|(db, _)| is_wanted(*db)).map(|(_, flush)| *flush).max()
    }

    /// The prefix deletes that begin after one revision and up to another, in order.
    pub(super) fn prefix_deletes(&self, after: u64, last: u64) -> impl Iterator<Item = Sweep> {
        self.prefix_deletes.range(after..last.max(after)).map(|(after, _)| Sweep::PrefixDelete(*after))
    }

    /// Whether a key lies in the databases or below the prefix of a sweep.
    pub(super) fn covers(&self, sweep: Sweep, key: &[u8]) -> bool {
        match sweep {
            Sweep::Flush(flush) => database::owner(key).is_some_and(|db| self.flushes.contains_key(&(db, flush))),
            Sweep::PrefixDelete(after) => {
                matches!(self.prefix_deletes.get(&after), Some(Some((prefix, _))) if key.starts_with(prefix))
            }
        }
    }

    /// The sweep that has ended this `version` of a key before `revision`.
    pub(super) fn between(&self, key: &[u8], version: u64, revision: u64) -> Option<Sweep> {
        let flush = database::owner(key).and_then(|db| self.flushes.range((db, version)..(db, revision)).next());
        let flush = flush.map(|((_, flush), _)| Sweep::Flush(*flush));
        let prefix_delete = self.prefix_deletes(version, revision).find(|sweep| self.covers(*sweep, key));
        flush.into_iter().chain(prefix_delete).min_by_key(|sweep| sweep.after())
    }

    /// The databases that this flush is known to have emptied, with their records.
    fn parts(&self, flush: u64) -> impl Iterator<Item = (u8, Option<&LastFlush>)> {
        (0..database::COUNT).filter_map(move |db| Some((db, self.flushes.get(&(db, flush))?.as_ref())))
    }

    /// The databases that were flushed so often since that nothing shows whether this flush has included them.
    pub(super) fn uncertain_databases(&self, flush: u64) -> impl Iterator<Item = u8> {
        (0..database::COUNT).filter(move |db| {
            let oldest = self.flushes.range((*db, 0)..=(*db, u64::MAX)).next();
            oldest.is_some_and(|((_, oldest), record)| *oldest > flush && record.is_none())
        })
    }

    /// The number of keys that a sweep has deleted in one database, or in all. `None`: that is not known.
    pub(super) fn keys(&self, sweep: Sweep, only: Option<u8>) -> Option<u64> {
        match sweep {
            Sweep::Flush(flush) => {
                let parts = self.parts(flush).filter(|(db, _)| only.is_none_or(|only| only == *db));
                parts.map(|(_, record)| Some(record?.keys)).sum()
            }
            Sweep::PrefixDelete(_) if only.is_some() => None,
            Sweep::PrefixDelete(after) => self.prefix_deletes.get(&after)?.as_ref().map(|(_, keys)| *keys),
        }
    }

    /// Says which flush this is. `None`: none is known after this revision.
    pub(super) fn describe(&self, flush: u64) -> Option<String> {
        let databases = Vec::from_iter(self.parts(flush).map(|(db, _)| db.to_string()));
        let noun = if databases.len() == 1 { "database" } else { "databases" };
        let keys = self.keys(Sweep::Flush(flush), None).map_or("the keys".into(), |keys| counted(keys, "key"));
        let mut words = format!("the flush after revision {flush} deleted {keys} of {noun} {}", databases.join(", "));

        if let Some(record) = self.parts(flush).find_map(|(_, record)| record) {
            words += &format!(" at {}", format_date(record.unix_ms));
            words.extend(record.user.as_ref().map(|user| format!(", by {}", quote(user.as_bytes()))));
        }
        (!databases.is_empty()).then_some(words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(db: u8, previous_revision: u64, revision: u64) -> LastFlush {
        let mut record = LastFlush::default();
        record.db = db;
        record.previous_revision = previous_revision;
        record.revision = revision;
        record.keys = 10;
        record
    }

    #[test]
    fn later_flushes_hide_less_and_less_of_an_earlier_one() {
        let mut sweeps = Sweeps::default();
        sweeps.learn_flushes(vec![record(0, 5, 20), record(1, 20, 30), record(2, 25, 40), record(3, 7, 50)]);

        assert_eq!(Vec::from_iter(sweeps.parts(20).map(|(db, _)| db)), [0, 1]);
        assert_eq!(Vec::from_iter(sweeps.uncertain_databases(20)), [2]);
        assert_eq!([None, Some(0)].map(|db| sweeps.keys(Sweep::Flush(20), db)), [None, Some(10)]);
    }

    #[test]
    fn a_delete_belongs_to_the_first_sweep_after_its_version() {
        let mut sweeps = Sweeps::default();
        sweeps.learn_flushes(vec![record(0, 5, 20)]);
        sweeps.prefix_deletes.insert(10, Some(("app/".into(), 2_000)));

        let found = [(5, 22), (6, 22), (6, 20), (21, 22)].map(|(version, at)| sweeps.between(b"k", version, at));
        assert_eq!(found, [Some(Sweep::Flush(5)), Some(Sweep::Flush(20)), None, None]);
        assert_eq!(sweeps.between(b"app/k", 6, 22), Some(Sweep::PrefixDelete(10)));
        assert_eq!(sweeps.between(b"__db1__:k", 6, 22), None);
    }
}
