//! The numbers of subscribers of one node: its own table, and a peer's copy of it.
//!
//! Both add their rows to the totals that commands read.
//!
//! Not here: when changes are sent, and how long a copy is valid (`count_exchange`).

use super::channels::Topic;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use synod_proto::wire::SubscriberCount;
use synod_redis::subscribers::{Kind, SubscriberCounts};

/// Maximum size of a table, so that it fits into one frame. If names are left out, peers learn only that the table is
/// partial.
const TABLE_BYTES_MAX: usize = 3 << 20;
/// The part of it that is kept for connections with few subscriptions, so that one with many cannot crowd them out.
const RESERVE_BYTES: usize = 512 << 10;
/// Maximum size of the remembered changes. A peer that is further behind gets the whole table.
const RECENT_BYTES_MAX: usize = 1 << 20;
/// The size of a row in addition to its name.
const ROW_BYTES: usize = 32;
/// The kinds of subscription, indexed by their numbers in a frame.
const KINDS: [Kind; 3] = [Kind::Channel, Kind::Pattern, Kind::Shard];

/// Names with their numbers of subscribers, none of which is 0.
#[derive(Debug, Default)]
struct Rows {
    counts: BTreeMap<Topic, u32>,
    bytes: usize,
}

/// The table of this node.
#[derive(Debug, Default)]
pub(super) struct OwnTable {
    listed: Rows,
    /// The names that do not fit.
    unlisted: Rows,
    /// The number of changes since the start.
    pub(super) version: u64,
    /// The names of the last changes, and their size.
    recent: VecDeque<Topic>,
    recent_bytes: usize,
}

/// What this node knows of the table of a peer.
#[derive(Debug, Default)]
pub(super) struct CopiedTable {
    rows: Rows,
    pub(super) version: u64,
    pub(super) is_partial: bool,
}

fn bytes_of(topic: &Topic) -> usize {
    ROW_BYTES + topic.name.len()
}

impl Rows {
    fn set(&mut self, topic: &Topic, count: u32, totals: &SubscriberCounts) {
        let before = match count {
            0 => self.counts.remove(topic),
            _ => self.counts.insert(topic.clone(), count),
        };
        self.bytes += if count > 0 { bytes_of(topic) } else { 0 };
        self.bytes -= before.map_or(0, |_| bytes_of(topic));
        totals.replace(topic.kind, &topic.name, before.unwrap_or(0), count);
    }

    fn has_room_for(&self, topic: &Topic, bytes_max: usize) -> bool {
        self.counts.contains_key(topic) || self.bytes + bytes_of(topic) <= bytes_max
    }
}

impl OwnTable {
    pub(super) fn is_empty(&self) -> bool {
        self.listed.counts.is_empty() && !self.is_partial()
    }

    pub(super) fn is_partial(&self) -> bool {
        !self.unlisted.counts.is_empty()
    }

    pub(super) fn set(&mut self, topic: &Topic, count: u32, totals: &SubscriberCounts) {
        let bytes_max = TABLE_BYTES_MAX - RESERVE_BYTES;
        let is_listed = !self.unlisted.counts.contains_key(topic) && self.listed.has_room_for(topic, bytes_max);
        if is_listed { &mut self.listed } else { &mut self.unlisted }.set(topic, count, totals);
        self.note_change(topic);
        while let Some(first) = self.unlisted.counts.keys().next().cloned()
            && self.promote(&first, bytes_max, totals)
        {}
    }

    /// Moves a name that did not fit into the table, using the reserve if necessary.
    pub(super) fn prefer(&mut self, topic: &Topic, totals: &SubscriberCounts) {
        self.promote(topic, TABLE_BYTES_MAX, totals);
    }

    /// Moves an unlisted name into the table, if that then stays within `bytes_max`. Returns whether it has moved.
    fn promote(&mut self, topic: &Topic, bytes_max: usize, totals: &SubscriberCounts) -> bool {
        let Some(&count) = self.unlisted.counts.get(topic) else {
            return false;
        };
        if !self.listed.has_room_for(topic, bytes_max) {
            return false;
        }

        self.unlisted.set(topic, 0, totals);
        self.listed.set(topic, count, totals);
        self.note_change(topic);
        true
    }

    fn note_change(&mut self, topic: &Topic) {
        self.version += 1;
        self.recent.push_back(topic.clone());
        self.recent_bytes += bytes_of(topic);
        while self.recent_bytes > RECENT_BYTES_MAX {
            self.recent_bytes -= self.recent.pop_front().as_ref().map_or(0, bytes_of);
        }
    }

    /// Returns `base` and the rows that have changed since that version. If those are not known, returns 0 and the
    /// whole table.
    pub(super) fn changes_after(&self, base: u64) -> (u64, Vec<SubscriberCount>) {
        let row = |topic: &Topic| SubscriberCount {
            kind: topic.kind as u8,
            name: topic.name.clone(),
            count: self.listed.counts.get(topic).copied().unwrap_or(0),
        };

        // Each change raises the version by one and adds one name to `recent`, which keeps only the latest names.
        if base > 0
            && !self.is_empty()
            && let Some(changes) = self.version.checked_sub(base)
            && let Some(first) = self.recent.len().checked_sub(changes as usize)
        {
            let changed = BTreeSet::from_iter(self.recent.range(first..));
            return (base, changed.into_iter().map(row).collect());
        }
        (0, self.listed.counts.keys().map(row).collect())
    }
}

impl CopiedTable {
    pub(super) fn is_empty(&self) -> bool {
        self.rows.counts.is_empty() && !self.is_partial
    }

    pub(super) fn names(&self, kind: Kind) -> impl Iterator<Item = Bytes> {
        self.rows.counts.keys().filter(move |topic| topic.kind == kind).map(|topic| topic.name.clone())
    }

    pub(super) fn count(&self, topic: &Topic) -> usize {
        self.rows.counts.get(topic).map_or(0, |count| *count as usize)
    }

    pub(super) fn clear(&mut self, totals: &SubscriberCounts) {
        for (topic, count) in std::mem::take(self).rows.counts {
            totals.replace(topic.kind, &topic.name, count, 0);
        }
    }

    pub(super) fn update(&mut self, counts: Vec<SubscriberCount>, totals: &SubscriberCounts) {
        for SubscriberCount { kind, name, count } in counts {
            let topic = Topic { kind: KINDS[usize::from(kind)], name };
            // Allow some excess, because a report may list additions before the removals that have made space for them.
            if self.rows.has_room_for(&topic, TABLE_BYTES_MAX + RECENT_BYTES_MAX) {
                self.rows.set(&topic, count, totals);
            }
        }
    }
}
