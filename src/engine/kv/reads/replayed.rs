//! What the last entry of a replay has replaced, so that an undo can read old states from stored files.
//!
//! Unlike a node, such a state also keeps the version of a collection from before each edit. That costs a copy of the edited
//! parts, which is freed before the next entry.

use super::past::PastChange;
use crate::kv::collection::Collection;
use crate::kv::history::old_values::EventKind;
use crate::kv::state::State;
use synod_paxos::LogTime;
use synod_proto::kv::{KeyChange, WriteSpan};

/// One change of the last entry. Its values are not copied yet.
#[derive(Clone, Copy, Debug)]
pub struct ReplayedChange<'a> {
    state: &'a State,
    change: PastChange<'a>,
    /// Whether it has removed its key.
    pub is_removal: bool,
    /// The write that has made it.
    pub write: WriteSpan,
}

/// A version of a collection that outlives its state.
#[derive(Clone, Debug)]
pub struct ReplacedCollection {
    /// The kind and the elements.
    pub collection: Collection,
    /// Whether the next version has changed a part of it. Otherwise it was replaced or deleted as a whole.
    pub was_edited: bool,
    log_time: LogTime,
    /// The date of `log_time`, in Unix milliseconds.
    unix_ms: u64,
}

impl<'a> ReplayedChange<'a> {
    /// The revision of the change, and its key.
    pub fn position(self) -> (u64, &'a [u8]) {
        self.change.position()
    }

    /// The change as a watch with previous values and details reports it.
    pub fn transition(self) -> KeyChange {
        self.state.step(self.change, true).expect("a replay links its history after each entry").into_change()
    }
}

impl ReplacedCollection {
    /// The Unix time of a field's deadline, in milliseconds.
    pub fn date_of(&self, deadline: LogTime) -> u64 {
        self.unix_ms.saturating_add(deadline.0).saturating_sub(self.log_time.0)
    }
}

impl State {
    /// From now on, a replay keeps all that an entry replaces, until the next entry begins.
    pub fn keep_replaced(&mut self) {
        self.set_history_budget(usize::MAX);
        self.set_ended_budget(usize::MAX);
        self.keep_edited_collections();
    }

    /// The changes of the last entry, in order.
    pub fn replayed_changes(&self) -> impl Iterator<Item = ReplayedChange<'_>> {
        let after = self.oldest_revision();
        let changes = self.past_changes(after).into_iter().flatten();
        changes.zip(self.store().history.since((after + 1, &[]))).map(|(change, record)| ReplayedChange {
            state: self,
            change,
            is_removal: record.event().kind == EventKind::Removal,
            write: self.write_of(record.event().revision),
        })
    }

    /// This version of a collection, if a write of the last entry has edited, replaced or deleted it.
    pub fn replaced_collection(&self, key: &[u8], version: u64) -> Option<ReplacedCollection> {
        let ended = self.ended_collections().get(key, version)?;
        Some(ReplacedCollection {
            collection: ended.stored.collection()?.clone(),
            was_edited: ended.was_edited,
            log_time: ended.ended_at.log_time,
            unix_ms: ended.ended_at.unix_ms,
        })
    }
}
