//! The messages and events of the last programs, for this node's subscribers.
//!
//! They are not part of the replicated state: a node that starts, or installs a snapshot, begins with none.
//!
//! `publish-once`: A notice is added when its effect is applied, and never for a repeat or a copy that was refused.

use super::headroom::Headroom;
use crate::kv::tables::key::Key;
use crate::memory_shares::Share;
use bytes::Bytes;
use std::collections::VecDeque;
use synod_paxos::Slot;
use synod_paxos::time::Time;
use synod_proto::kv::effect::Effect;

/// Turns for which a notice is kept. The gateway spreads the delivery to many subscribers over several turns.
const KEPT_TURNS: usize = 64;

/// A message or an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The slot of its program.
    pub slot: Slot,
    /// The store's revision after its program.
    pub revision: u64,
    /// What it says.
    pub what: NoticeContent,
}

/// What a [`Notice`] says.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum NoticeContent {
    /// See [`Effect::Publish`].
    Message { channel: Bytes, message: Bytes },
    /// See [`Effect::Event`].
    Event { key: Key, code: u8 },
    /// See [`Effect::ShardPublish`].
    ShardMessage { channel: Bytes, message: Bytes },
}

/// Recent notices in the order of the log.
#[derive(Clone, Debug, Default)]
pub(in crate::kv) struct Notices {
    recent: VecDeque<Notice>,
    bytes: usize,
    /// The memory of the node, bytes; `None`: it is not known.
    pub(in crate::kv) memory_bytes: Option<u64>,
    headroom: Headroom,
    /// The number of notices of the program that is being applied.
    unfinished: usize,
    /// All notices after this slot are here.
    complete_after: Slot,
    /// The slot of the newest notice at the beginning of each recent turn.
    turns: VecDeque<Slot>,
}

impl Notices {
    pub(in crate::kv) fn beginning_after(slot: Slot) -> Notices {
        Notices { complete_after: slot, ..Notices::default() }
    }

    /// Adds the notice of `effect`, if it has one. [`Notices::end_program`] must follow.
    #[inline]
    pub(in crate::kv) fn push(&mut self, slot: Slot, effect: Effect<'_>) {
        let copy = Bytes::copy_from_slice;
        let what = match effect {
            Effect::Publish { channel, message } => {
                NoticeContent::Message { channel: copy(channel), message: copy(message) }
            }
            Effect::ShardPublish { channel, message } => {
                NoticeContent::ShardMessage { channel: copy(channel), message: copy(message) }
            }
            Effect::Event { key, code } => NoticeContent::Event { key: key.into(), code },
            Effect::Put { .. }
            | Effect::Write { .. }
            | Effect::SetDeadline { .. }
            | Effect::Remove { .. }
            | Effect::Copy { .. }
            | Effect::Create { .. }
            | Effect::SetKind { .. }
            | Effect::Flush { .. }
            | Effect::FlushRecord { .. }
            | Effect::Insert { .. }
            | Effect::Cut { .. } => return,
        };

        let notice = Notice { slot, revision: 0, what };
        if self.recent.back().is_none_or(|last| last.slot != slot) {
            self.headroom.begin_entry();
        }
        self.headroom.add(notice.bytes());
        self.bytes += notice.bytes();
        self.recent.push_back(notice);
        self.unfinished += 1;
    }

    /// Gives the notices of a program their revision, which is known only after its last effect.
    pub(in crate::kv) fn end_program(&mut self, revision: u64) {
        let first = self.recent.len() - std::mem::take(&mut self.unfinished);
        for notice in self.recent.range_mut(first..) {
            notice.revision = revision;
        }
        self.forget(Slot::ZERO);
    }

    /// A turn begins.
    pub(in crate::kv) fn on_turn(&mut self, now: Time) {
        self.headroom.on_turn(now);
        self.turns.push_back(self.recent.back().map_or(self.complete_after, |last| last.slot));
        if self.turns.len() > KEPT_TURNS
            && let Some(old) = self.turns.pop_front()
        {
            self.forget(old);
        }
    }

    /// Drops the notices up to slot `old`, and then the oldest ones until the rest fit the memory limit. Only a turn
    /// that catches up with the log adds enough to exceed that limit.
    pub(in crate::kv) fn forget(&mut self, old: Slot) {
        let bytes_max = Share::Notices.bytes(self.memory_bytes) + self.headroom.bytes();
        while self.recent.front().is_some_and(|first| first.slot <= old || self.bytes > bytes_max)
            && let Some(first) = self.recent.pop_front()
        {
            self.bytes -= first.bytes();
            self.complete_after = first.slot;
        }

        assert!(
            !self.recent.is_empty() || self.bytes == 0,
            "totals-match-contents: {} bytes without a notice",
            self.bytes
        );
    }

    pub(in crate::kv) fn after(&self, slot: Slot) -> Option<impl ExactSizeIterator<Item = &Notice>> {
        let first = self.recent.partition_point(|notice| notice.slot <= slot);
        (slot >= self.complete_after).then(|| self.recent.range(first..))
    }
}

impl Notice {
    fn bytes(&self) -> usize {
        size_of::<Notice>()
            + match &self.what {
                NoticeContent::Message { channel, message } | NoticeContent::ShardMessage { channel, message } => {
                    channel.len() + message.len()
                }
                NoticeContent::Event { key, .. } => key.len(),
            }
    }
}
