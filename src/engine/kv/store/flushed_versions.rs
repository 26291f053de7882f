//! Tells the flushed keys of a snapshot from the others, for programs that read it without loading a store.

use super::databases;
use crate::kv::data::item::{ItemRef, PrefixDelete};
use std::collections::BTreeMap;

/// What the records of a snapshot have made absent. They come before its keys.
#[derive(Debug, Default)]
pub struct FlushedVersions {
    /// The revision before the last flush of each database.
    flushes: BTreeMap<u8, u64>,
    deletes: Vec<PrefixDelete>,
}

impl FlushedVersions {
    /// Notes an item, if it is a flush or a prefix delete.
    pub fn add(&mut self, item: ItemRef<'_>) {
        match item {
            ItemRef::Flush(flush) => _ = self.flushes.insert(flush.db, flush.revision),
            // A snapshot with more is refused when it is checked.
            ItemRef::PrefixDelete(delete) if self.deletes.len() < PrefixDelete::UNFINISHED_MAX => {
                self.deletes.push(delete.clone());
            }
            _ => {}
        }
    }

    /// Whether this version of a key is flushed (`flush-is-one-point`).
    pub fn has(&self, key: &[u8], version: u64) -> bool {
        let flush = databases::owner(key).and_then(|db| self.flushes.get(&db));
        flush.is_some_and(|revision| version <= *revision)
            || self.deletes.iter().any(|delete| version <= delete.revision && delete.has(key))
    }
}
