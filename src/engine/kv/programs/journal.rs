//! What a running unit has replaced in the overlay, so that it can be undone. All units share the journal's memory.

use crate::kv::collection::tree::Garbage;
use crate::kv::store::draft::{self, Draft};
use crate::kv::tables::ordered_map::Place;
use synod_paxos::Slot;

/// Items and bytes for which memory stays allocated between units.
const KEPT_ITEMS: usize = 64;
const KEPT_BYTES: usize = 4096;

#[derive(Debug, Default)]
pub(in crate::kv) struct Journal {
    /// The keys that the unit has changed. Their places stay valid, because no key is removed from the overlay while a
    /// unit runs.
    pub(in crate::kv) keys: Vec<Changed>,
    /// The place of each change, and what it has replaced.
    changes: Vec<(Place, Before)>,
    /// The subkeys and values of `changes`.
    bytes: Vec<u8>,
}

#[derive(Debug)]
pub(in crate::kv) struct Changed {
    pub(in crate::kv) place: Place,
    /// Its base slot before this unit.
    pub(super) base_slot_before: Slot,
    /// Its usage before this unit, bytes.
    pub(super) usage_before: u64,
}

#[derive(Debug)]
enum Before {
    Draft(Option<Draft>),
    /// The lengths of a subkey, and of its value if it had one.
    Element(usize, Option<usize>),
}

/// What a change has replaced.
pub(in crate::kv) enum Replaced<'a> {
    Draft(Option<Draft>),
    /// A subkey, and its value if it had one.
    Element(&'a [u8], Option<&'a [u8]>),
}

impl Journal {
    pub(in crate::kv) fn change_count(&self) -> usize {
        self.changes.len()
    }

    pub(in crate::kv) fn push(&mut self, place: Place, replaced: Replaced<'_>) {
        let before = match replaced {
            Replaced::Draft(draft) => Before::Draft(draft),
            Replaced::Element(subkey, value) => {
                self.bytes.extend_from_slice(subkey);
                self.bytes.extend_from_slice(value.unwrap_or_default());
                Before::Element(subkey.len(), value.map(<[u8]>::len))
            }
        };
        self.changes.push((place, before));
    }

    /// Passes the changes to `undo`, from last to first. [`Journal::clear`] must follow.
    pub(in crate::kv) fn replay(&mut self, mut undo: impl FnMut(Place, Replaced<'_>)) {
        let mut bytes = &self.bytes[..];
        let mut take_last = |length: usize| bytes.split_off(bytes.len() - length..).expect("they were pushed");
        for (place, before) in self.changes.drain(..).rev() {
            match before {
                Before::Draft(draft) => undo(place, Replaced::Draft(draft)),
                Before::Element(subkey_bytes, value_bytes) => {
                    let value = value_bytes.map(&mut take_last);
                    undo(place, Replaced::Element(take_last(subkey_bytes), value));
                }
            }
        }
    }

    pub(in crate::kv) fn clear(&mut self, garbage: &mut Garbage) {
        self.keys.clear();
        for (_, before) in self.changes.drain(..) {
            if let Before::Draft(draft) = before {
                draft::retire(draft, garbage);
            }
        }
        self.bytes.clear();
        self.keys.shrink_to(KEPT_ITEMS);
        self.changes.shrink_to(KEPT_ITEMS);
        self.bytes.shrink_to(KEPT_BYTES);
    }
}
