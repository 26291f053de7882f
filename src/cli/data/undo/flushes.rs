//! What is known about past flushes, and so which deletes belong to one.
//!
//! A flush is named by the revision before it. A state has the last flush of each database, which also names the one before.
//! A status also names the earlier ones within the history, and a replay shows all flushes on its way.

use std::collections::BTreeMap;
use synod_client::status::{FlushRevisions, LastFlush};
use synod_command::console::counted;
use synod_command::render::quote;
use synod_proto::kv::details::format_date;
use synod_redis::database;

/// By database and revision. `None`: only its revision is known.
#[derive(Clone, Default)]
pub(super) struct Flushes(BTreeMap<(u8, u64), Option<LastFlush>>);

impl Flushes {
    pub(super) fn learn(&mut self, records: Vec<LastFlush>) {
        for record in records {
            if record.previous_revision > 0 {
                self.0.entry((record.db, record.previous_revision)).or_default();
            }
            self.0.insert((record.db, record.revision), Some(record));
        }
    }

    pub(super) fn learn_revisions(&mut self, rows: &[FlushRevisions]) {
        for row in rows {
            for revision in &row.revisions {
                self.0.entry((row.db, *revision)).or_default();
            }
        }
    }

    pub(super) fn has_record(&self, db: u8, flush: u64) -> bool {
        self.0.get(&(db, flush)).is_some_and(Option::is_some)
    }

    /// The last flush of one database, or of any.
    pub(super) fn newest(&self, only: Option<u8>) -> Option<u64> {
        self.0.keys().filter(|(db, _)| only.is_none_or(|only| only == *db)).map(|(_, flush)| *flush).max()
    }

    /// Whether this flush has emptied the database of a key.
    pub(super) fn covers(&self, flush: u64, key: &[u8]) -> bool {
        database::owner(key).is_some_and(|db| self.0.contains_key(&(db, flush)))
    }

    /// The flush that has ended this `version` of a key before `revision`.
    pub(super) fn between(&self, key: &[u8], version: u64, revision: u64) -> Option<u64> {
        let db = database::owner(key)?;
        let ((_, flush), _) = self.0.range((db, version)..=(db, u64::MAX)).next()?;
        (*flush < revision).then_some(*flush)
    }

    /// The databases that this flush is known to have emptied, with their records.
    fn parts(&self, flush: u64) -> impl Iterator<Item = (u8, Option<&LastFlush>)> {
        (0..database::COUNT).filter_map(move |db| Some((db, self.0.get(&(db, flush))?.as_ref())))
    }

    pub(super) fn is_known(&self, flush: u64) -> bool {
        self.parts(flush).next().is_some()
    }

    /// The databases that were flushed so often since that nothing shows whether this flush has included them.
    pub(super) fn uncertain_databases(&self, flush: u64) -> impl Iterator<Item = u8> {
        (0..database::COUNT).filter(move |db| {
            let oldest = self.0.range((*db, 0)..=(*db, u64::MAX)).next();
            oldest.is_some_and(|((_, oldest), record)| *oldest > flush && record.is_none())
        })
    }

    /// The number of keys that it has deleted in one database, or in all. `None`: that is not known.
    pub(super) fn keys(&self, flush: u64, only: Option<u8>) -> Option<u64> {
        let parts = self.parts(flush).filter(|(db, _)| only.is_none_or(|only| only == *db));
        parts.map(|(_, record)| Some(record?.keys)).sum()
    }

    /// Says which flush this is.
    pub(super) fn describe(&self, flush: u64) -> String {
        let databases = Vec::from_iter(self.parts(flush).map(|(db, _)| db.to_string()));
        let noun = if databases.len() == 1 { "database" } else { "databases" };
        let keys = self.keys(flush, None).map_or("the keys".into(), |keys| counted(keys, "key"));
        let mut words = format!("the flush after revision {flush} deleted {keys} of {noun} {}", databases.join(", "));

        if let Some(record) = self.parts(flush).find_map(|(_, record)| record) {
            words += &format!(" at {}", format_date(record.unix_ms));
            words.extend(record.user.as_ref().map(|user| format!(", by {}", quote(user.as_bytes()))));
        }
        words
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
        let mut flushes = Flushes::default();
        flushes.learn(vec![record(0, 5, 20), record(1, 20, 30), record(2, 25, 40), record(3, 7, 50), record(4, 0, 9)]);

        assert_eq!(Vec::from_iter(flushes.parts(20).map(|(db, _)| db)), [0, 1]);
        assert_eq!(Vec::from_iter(flushes.uncertain_databases(20)), [2]);
        assert_eq!([None, Some(0)].map(|db| flushes.keys(20, db)), [None, Some(10)]);
    }

    #[test]
    fn a_delete_belongs_to_the_first_flush_after_its_version() {
        let mut flushes = Flushes::default();
        flushes.learn(vec![record(0, 5, 20)]);

        let found = [(5, 22), (6, 22), (6, 20), (21, 22)].map(|(version, at)| flushes.between(b"k", version, at));
        assert_eq!(found, [Some(5), Some(20), None, None]);
        assert_eq!(flushes.between(b"__db1__:k", 6, 22), None);
    }
}
