//! A leaf of the tree. Small elements are packed into one buffer, so each costs six bytes and no allocation. A large
//! one has an allocation of its own, which copies of the leaf share.

use std::ops::Range;
use std::sync::Arc;

/// Maximum number of elements of a leaf.
pub(super) const ELEMENTS_MAX: usize = 64;
/// Maximum number of packed bytes of a leaf. This bounds the cost of copying it.
const PACKED_BYTES_MAX: usize = 4096;
/// Longest key and value, together, that are packed.
const SMALL_BYTES_MAX: usize = 512;
/// The buffer grows by this much beyond its need. Doubling it would waste a third of all memory.
const GROWTH_BYTES: usize = 256;

/// Elements in the order of their keys.
#[derive(Clone, Default)]
pub(super) struct Leaf {
    slots: Vec<Slot>,
    /// The key and the value of each small element, in order.
    packed: Vec<u8>,
    /// The large elements, in order.
    large: Vec<Large>,
}

/// Where an element is. It ends where the next one starts, and is large if that is in a later place of `large`.
#[derive(Clone, Copy)]
struct Slot {
    packed: u16,
    large: u16,
    /// 0 for a large element.
    key_bytes: u16,
}

#[derive(Clone)]
struct Large {
    key_and_value: Arc<[u8]>,
    key_bytes: usize,
}

impl Leaf {
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The numbers of packed bytes and of large elements before the element `index`, which may be the end.
    fn start(&self, index: usize) -> (usize, usize) {
        match self.slots.get(index) {
            Some(slot) => (slot.packed.into(), slot.large.into()),
            None => (self.packed.len(), self.large.len()),
        }
    }

    pub(super) fn at(&self, index: usize) -> (&[u8], &[u8]) {
        let (slot, (packed_end, large_end)) = (self.slots[index], self.start(index + 1));
        if large_end > slot.large.into() {
            let large = &self.large[large_end - 1];
            large.key_and_value.split_at(large.key_bytes)
        } else {
            self.packed[slot.packed.into()..packed_end].split_at(slot.key_bytes.into())
        }
    }

    /// The index of `key`, or as the error the index that it would get.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.at(middle).0.cmp(key) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Ok(middle),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// The leaf may be too full afterwards.
    pub(super) fn insert(&mut self, index: usize, key: &[u8], value: &[u8]) {
        let (packed, large) = self.start(index);
        let bytes = key.len() + value.len();
        let (added_bytes, added_large, key_bytes) = if bytes <= SMALL_BYTES_MAX {
            let old_len = self.packed.len();
            if self.packed.capacity() < old_len + bytes {
                self.packed.reserve_exact(bytes + old_len.min(GROWTH_BYTES));
            }
            self.packed.extend_from_slice(key);
            self.packed.extend_from_slice(value);
            if packed < old_len {
                self.packed.copy_within(packed..old_len, packed + bytes);
                self.packed[packed..][..key.len()].copy_from_slice(key);
                self.packed[packed + key.len()..][..value.len()].copy_from_slice(value);
            }
            (bytes as u16, 0, key.len() as u16)
        } else {
            let element = Large {
                key_and_value: [key, value].concat().into(),
                key_bytes: key.len(),
            };
            self.large.insert(large, element);
            (0, 1, 0)
        };
        for slot in &mut self.slots[index..] {
            slot.packed += added_bytes;
            slot.large += added_large;
        }
        let slot = Slot {
            packed: packed as u16,
            large: large as u16,
            key_bytes,
        };
        self.slots.insert(index, slot);
    }

    pub(super) fn remove(&mut self, indexes: Range<usize>) {
        let (start, end) = (self.start(indexes.start), self.start(indexes.end));
        self.packed.drain(start.0..end.0);
        self.large.drain(start.1..end.1);
        for slot in &mut self.slots[indexes.end..] {
            slot.packed -= (end.0 - start.0) as u16;
            slot.large -= (end.1 - start.1) as u16;
        }
        self.slots.drain(indexes);
        if self.packed.capacity() > 2 * (self.packed.len() + GROWTH_BYTES) {
            self.shrink();
        }
    }

    pub(super) fn is_too_full(&self) -> bool {
        self.len() > ELEMENTS_MAX || self.packed.len() > PACKED_BYTES_MAX
    }

    /// An index that divides a leaf that is too full into two that are not.
    pub(super) fn middle(&self) -> usize {
        if self.packed.len() <= PACKED_BYTES_MAX {
            return self.len() / 2;
        }
        let half = self.packed.len() / 2;
        self.slots.partition_point(|slot| usize::from(slot.packed) < half)
    }

    /// Moves the elements from `index` on to a new leaf.
    pub(super) fn split_off(&mut self, index: usize) -> Leaf {
        let (packed, large) = self.start(index);
        let mut right = Leaf {
            slots: self.slots.split_off(index),
            packed: self.packed.split_off(packed),
            large: self.large.split_off(large),
        };
        for slot in &mut right.slots {
            slot.packed -= packed as u16;
            slot.large -= large as u16;
        }
        self.shrink();
        right
    }

    /// Whether both fit into one leaf with space to spare, so that the next insertion does not split it again.
    pub(super) fn can_merge(&self, right: &Leaf) -> bool {
        self.len() + right.len() <= ELEMENTS_MAX * 3 / 4
            && self.packed.len() + right.packed.len() <= PACKED_BYTES_MAX * 3 / 4
    }

    pub(super) fn append(&mut self, right: &Leaf) {
        let (packed, large) = self.start(self.len());
        self.slots.extend(right.slots.iter().map(|slot| Slot {
            packed: slot.packed + packed as u16,
            large: slot.large + large as u16,
            key_bytes: slot.key_bytes,
        }));
        self.packed.reserve_exact(right.packed.len());
        self.packed.extend_from_slice(&right.packed);
        self.large.extend_from_slice(&right.large);
    }

    fn shrink(&mut self) {
        self.slots.shrink_to_fit();
        self.packed.shrink_to_fit();
        self.large.shrink_to_fit();
    }
}
