//! The stored strings that a unit has split into pages, because it is the first to edit them.
//!
//! A program cannot change the state, so its pages exist beside the stored string. No other node needs that memory
//! (`strings-split-in-place`), and an undone unit loses the pages. So these copies never make a unit fail. If they grow too
//! large, the unit is undone, the leader splits the stored strings, and the unit runs again. After a restart, a unit that
//! edits many strings takes several such rounds, and the node serves its peers between them.

use crate::kv::tables::key::Key;
use synod_paxos::Slot;
use synod_proto::kv::command::VALUE_BYTES_MAX;

/// The most that one attempt of a unit splits. Any single string fits.
const SPLIT_BYTES_MAX: u64 = VALUE_BYTES_MAX as u64;

/// The splits of the running unit.
#[derive(Debug, Default)]
pub(super) struct Splits {
    pub(super) keys: Vec<Key>,
    pub(super) bytes: u64,
    /// The last open slot that has changed the TTL of one of these keys. The overlay holds that string in one piece until the
    /// slot is applied.
    pub(super) open_slot: Slot,
}

impl Splits {
    /// The unit splits the `bytes` of `key`, which was last changed in `open_slot` if it is in the overlay.
    pub(super) fn add(&mut self, key: &[u8], bytes: usize, open_slot: Option<Slot>) {
        self.keys.push(key.into());
        self.bytes += bytes as u64;
        self.open_slot = self.open_slot.max(open_slot.unwrap_or(Slot::ZERO));
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether they take more than one attempt may.
    pub(super) fn exceed_attempt(&self) -> bool {
        self.bytes > SPLIT_BYTES_MAX
    }
}
