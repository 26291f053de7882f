//! How long the values of some writes may be, before these writes are applied.
//!
//! A reply can repeat a value that an earlier write has yet to store, so the applied length is no bound for it.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use synod_proto::kv::command::{Op, SMALL_VALUE_BYTES_MAX, VALUE_BYTES_MAX};
use synod_proto::kv::txn::{Action, Description, Operation, Written};
use synod_proto::kv::{Effect, Subject};

/// Shorter values are not tracked per key. That would slow most writes, and tighten the bound only a little.
const NOTED_BYTES_MIN: usize = 64;
/// Maximum keys of one group. They take about 8 MiB.
const KEYS_MAX: usize = 128 << 10;
/// Longest result of an addition, in text.
pub(super) const NUMBER_BYTES_MAX: usize = 40;

/// What a group of writes may do to the lengths of values, in any order.
#[derive(Debug, Default)]
pub(crate) struct OpenValues {
    /// By the hash of the key. Keys with one hash share their lengths, which only raises these bounds.
    by_key: BTreeMap<u64, OpenLength>,
    /// The bound for keys that are not in `by_key`. It covers the writes that came after that map was full.
    of_any: OpenLength,
    /// The longest value below [`NOTED_BYTES_MIN`]. Any key may get it.
    short_bytes: usize,
}

/// The same for one key, bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OpenLength {
    longest: usize,
    appended: usize,
}

impl OpenValues {
    /// Adds a write to the group: for each of its keys, the longest value that it may store and the bytes that it may
    /// append.
    pub(crate) fn note(&mut self, op: &Op) {
        match op.describe() {
            Subject::Key { key, value: Some(value), .. } => self.add(key, value.len(), 0),
            Subject::Txn(txn) => {
                for action in txn.actions() {
                    let bytes = written_bytes_max(action).unwrap_or(0);
                    match action.describe().operation {
                        Operation::WriteValue(Written::Suffix) => self.add(action.key(), 0, bytes),
                        Operation::WriteValue(
                            Written::Whole | Written::Part { .. } | Written::Sum { .. } | Written::DecimalSum,
                        )
                        | Operation::ReadKey
                        | Operation::ChangeKey
                        | Operation::CreateLease
                        | Operation::ChangeLease => self.add(action.key(), bytes, 0),
                    }
                }
            }
            Subject::Effects(effects) if !effects.may_touch_strings => {}
            Subject::Effects(effects) => {
                for effect in effects.iter() {
                    match effect {
                        Effect::Put { key, value, .. } => self.add(key, value.len(), 0),
                        Effect::Write { key, offset, part } => self.add(key, offset as usize + part.len(), 0),
                        Effect::Copy { to, .. } => self.add(to, SMALL_VALUE_BYTES_MAX, 0),
                        Effect::SetDeadline { .. }
                        | Effect::Remove { .. }
                        | Effect::Create { .. }
                        | Effect::SetKind { .. }
                        | Effect::Flush { .. }
                        | Effect::FlushRecord { .. }
                        | Effect::Insert { .. }
                        | Effect::Cut { .. }
                        | Effect::Publish { .. }
                        | Effect::ShardPublish { .. }
                        | Effect::Event { .. } => {}
                    }
                }
            }
            Subject::Session { .. }
            | Subject::Replies
            | Subject::Prefix(_)
            | Subject::Key { .. }
            | Subject::Collection { .. }
            | Subject::Program(_) => {}
        }
    }

    fn add(&mut self, key: &[u8], longest: usize, appended: usize) {
        if longest < NOTED_BYTES_MIN && appended == 0 {
            self.short_bytes = self.short_bytes.max(longest);
            return;
        }
        let length = if self.by_key.len() < KEYS_MAX {
            self.by_key.entry(hash(key)).or_default()
        } else {
            self.by_key.get_mut(&hash(key)).unwrap_or(&mut self.of_any)
        };
        *length = length.and(OpenLength { longest, appended });
    }
}

impl OpenLength {
    /// What all `groups` may do to `key`.
    pub(crate) fn of<'a>(key: &[u8], groups: impl IntoIterator<Item = &'a OpenValues>) -> OpenLength {
        let hash = hash(key);
        let lengths = groups.into_iter().map(|group| {
            let noted = group.by_key.get(&hash).copied().unwrap_or(group.of_any);
            OpenLength { longest: noted.longest.max(group.short_bytes), ..noted }
        });
        lengths.fold(OpenLength::default(), OpenLength::and)
    }

    fn and(self, other: OpenLength) -> OpenLength {
        OpenLength {
            longest: self.longest.max(other.longest),
            appended: (self.appended + other.appended).min(SMALL_VALUE_BYTES_MAX),
        }
    }

    /// The longest that a value of `applied_bytes` can become in a cached reply, which holds no large one.
    pub(in crate::kv) fn bytes_max(self, applied_bytes: usize) -> usize {
        self.estimate(applied_bytes).min(SMALL_VALUE_BYTES_MAX)
    }

    /// About the length that a value of `applied_bytes` can reach. Appends count up to 1 MiB.
    pub(super) fn estimate(self, applied_bytes: usize) -> usize {
        applied_bytes.max(self.longest) + self.appended
    }
}

pub(super) fn hash(key: &[u8]) -> u64 {
    foldhash::fast::FixedState::default().hash_one(key)
}

/// The most that `action` adds to the value of its key; `None`: it writes no value.
pub(super) fn written_bytes_max(action: &Action) -> Option<usize> {
    let Description { operation, value, .. } = action.describe();
    let written = match operation {
        Operation::WriteValue(written) => written,
        Operation::ReadKey | Operation::ChangeKey | Operation::CreateLease | Operation::ChangeLease => return None,
    };
    let carried = value.map_or(0, |value| value.len());
    Some(match written {
        Written::Whole | Written::Suffix => carried,
        Written::Part { offset } => (offset as usize).saturating_add(carried).min(VALUE_BYTES_MAX),
        Written::Sum { .. } | Written::DecimalSum => NUMBER_BYTES_MAX,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_take_bounded_memory_and_no_length_is_forgotten() {
        let mut values = OpenValues::default();
        let key = usize::to_be_bytes;
        for number in 0..KEYS_MAX + 100 {
            values.add(&key(number), 100 + number, 0);
        }
        assert_eq!(values.by_key.len(), KEYS_MAX);
        let longest = |number| OpenLength::of(&key(number), [&values]).bytes_max(0);
        assert_eq!([0, KEYS_MAX].map(longest), [100, KEYS_MAX + 199]);
    }
}
