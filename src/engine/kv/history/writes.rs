//! Which recent revisions form one write.
//!
//! `writes-show-whole`: No read shows the state between two revisions of one write, and a watch is told where that write
//! ends. A write lies within one entry, so every node and every replay finds the same spans, and no snapshot needs them.
//!
//! Only a write with several revisions or independent keys is listed. It stays while one of its changes is remembered, and
//! takes less than a fifth of the memory of their records.

use super::changes::{free_empty_places, push_tightly};
use std::collections::VecDeque;
use synod_proto::kv::WriteSpan;

/// The listed writes, in order.
#[derive(Clone, Debug, Default)]
pub(in crate::kv) struct Writes(VecDeque<WriteSpan>);

impl Writes {
    /// Adds the newest write, in place of the listed ones that it includes. Nobody needs the changes up to `forgotten`.
    pub(in crate::kv) fn push(&mut self, write: WriteSpan, forgotten: u64) {
        while self.0.pop_back_if(|last| last.first >= write.first).is_some() {}
        while self.0.pop_front_if(|first| first.last <= forgotten).is_some() {}
        free_empty_places(&mut self.0);
        push_tightly(&mut self.0, write);
    }

    /// The listed writes that end after `revision`.
    pub(in crate::kv) fn after(&self, revision: u64) -> impl Iterator<Item = WriteSpan> {
        self.0.range(self.0.partition_point(|write| write.last <= revision)..).copied()
    }

    /// The write that has `revision`.
    pub(in crate::kv) fn of(&self, revision: u64) -> WriteSpan {
        let next = self.after(revision.saturating_sub(1)).next();
        next.filter(|write| write.contains(revision)).unwrap_or(WriteSpan::single(revision))
    }
}
