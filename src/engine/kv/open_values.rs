//! How long the values of some writes may be, before these writes are applied.
//!
//! A reply can repeat a value that an earlier write has yet to store, so the applied length is no bound for it.

use super::command::{Op, VALUE_BYTES_MAX};
use super::txn::Action;
use super::usage::written_bytes_max;
use std::collections::BTreeMap;
use synod_proto::kv::Effect;

/// Shorter values are not noted. They add at most as much to a reply as its overhead, which is counted.
const NOTED_BYTES_MIN: usize = 64;

/// What a group of writes may do to the lengths of values, in any order.
#[derive(Debug, Default)]
pub(crate) struct OpenValues(BTreeMap<Box<[u8]>, OpenLength>);

/// The same for one key, bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OpenLength {
    longest: usize,
    appended: usize,
}

impl OpenValues {
    /// Adds a write to the group.
    pub(crate) fn note(&mut self, op: &Op) {
        match op {
            Op::Put { key, value, .. } | Op::Cas { key, value, .. } => self.add(key, value.len(), 0),
            Op::Txn(txn) => txn.actions().for_each(|action| match action {
                Action::Append { key, suffix } => self.add(key, 0, suffix.len()),
                _ => self.add(action.key(), written_bytes_max(action).unwrap_or(0), 0),
            }),
            Op::Effects(effects) => effects.iter().for_each(|effect| match effect {
                Effect::Put { key, value, .. } => self.add(key, value.len(), 0),
                Effect::Write { key, offset, part } => self.add(key, offset as usize + part.len(), 0),
                Effect::Copy { to, .. } => self.add(to, VALUE_BYTES_MAX, 0),
                _ => {}
            }),
            Op::Open | Op::Close | Op::Settle | Op::Del { .. } | Op::Load(_) | Op::Program(_) => {}
        }
    }

    fn add(&mut self, key: &[u8], longest: usize, appended: usize) {
        if longest >= NOTED_BYTES_MIN || appended > 0 {
            let length = self.0.entry(key.into()).or_default();
            *length = length.and(OpenLength { longest, appended });
        }
    }
}

impl OpenLength {
    /// What all `groups` may do to `key`.
    pub(crate) fn of<'a>(key: &[u8], groups: impl IntoIterator<Item = &'a OpenValues>) -> OpenLength {
        let lengths = groups.into_iter().filter_map(|group| group.0.get(key).copied());
        lengths.fold(OpenLength::default(), OpenLength::and)
    }

    fn and(self, other: OpenLength) -> OpenLength {
        OpenLength {
            longest: self.longest.max(other.longest),
            appended: (self.appended + other.appended).min(VALUE_BYTES_MAX),
        }
    }

    /// The longest that a value of `applied_bytes` can become.
    pub(super) fn bytes_max(self, applied_bytes: usize) -> usize {
        (applied_bytes.max(self.longest) + self.appended).min(VALUE_BYTES_MAX)
    }
}
