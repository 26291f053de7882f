//! An upper estimate of the memory that a write's changes take at a node until they are applied (`units-fit-memory`).
//!
//! The size of the effects alone would not do: twenty bytes of them can copy a whole string, or a path of a collection.
//! The estimate does not depend on the form of a stored string, which differs between nodes (`strings-split-in-place`).

use crate::kv::collection::tree::PATH_BYTES;
use synod_proto::kv::effect::Effect;
use synod_proto::kv::txn::TXN_BYTES_MAX;

/// A leader holds the overlay, the batch and its parts. Every node then holds the parts, the batch and the new data.
const COPIES: u64 = 3;
/// A changed key's places in the overlay, the undo journal, the staging list, the store and the recent changes.
const KEY_BYTES: u64 = 512;
/// A message's or event's place among the notices.
const NOTICE_BYTES: u64 = 96;

/// The estimate for a write that is no program. It carries `bytes`, and rebuilds values of about `rebuilt_bytes`.
pub(crate) fn native_footprint(bytes: u64, rebuilt_bytes: usize) -> u64 {
    // The store and the recent changes each get the rebuilt values, whose size one transaction limits.
    COPIES * bytes + 2 * rebuilt_bytes.min(TXN_BYTES_MAX) as u64
}

/// What the effects of one unit take beside their own bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::kv) struct Footprint {
    bytes: u64,
    /// Each may copy a path of a collection that the state shares.
    element_changes: u64,
}

impl Footprint {
    /// The unit changes a further key.
    pub(in crate::kv) fn add_key(&mut self) {
        self.bytes += KEY_BYTES;
    }

    /// Adds `effect`. `string_bytes` is how much of a string the effect copies or pads, apart from the bytes that it
    /// carries itself.
    pub(in crate::kv) fn add(&mut self, effect: Effect<'_>, string_bytes: u64) {
        match effect {
            Effect::Write { .. } | Effect::Copy { .. } | Effect::SetDeadline { .. } => self.bytes += string_bytes,
            Effect::Insert { .. } | Effect::Cut { .. } => self.element_changes += 1,
            Effect::Publish { .. } | Effect::ShardPublish { .. } | Effect::Event { .. } => self.bytes += NOTICE_BYTES,
            Effect::Put { .. }
            | Effect::Remove { .. }
            | Effect::Create { .. }
            | Effect::SetKind { .. }
            | Effect::FlushRecord { .. }
            | Effect::Flush { .. } => {}
        }
    }

    /// The estimate for a unit that logs `logged_bytes`, and whose keys took `usage_before` bytes.
    pub(in crate::kv) fn total(&self, logged_bytes: usize, usage_before: u64) -> u64 {
        let paths = (self.element_changes * PATH_BYTES as u64).min(usage_before);
        COPIES * logged_bytes as u64 + self.bytes + paths
    }
}
