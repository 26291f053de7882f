//! A leaf of the tree. Small elements are packed into one buffer, so each costs four bytes and no allocation. A large
//! one has an allocation of its own, which copies of the leaf share.

use crate::kv::map::CACHE_LINE_BYTES;
use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;

/// Maximum number of elements of a leaf.
pub(super) const ELEMENTS_MAX: usize = 64;
/// Maximum number of packed bytes of a leaf. This bounds the cost of copying it.
const PACKED_BYTES_MAX: usize = 4096;
/// Longest key and value, together, that are packed.
const SMALL_BYTES_MAX: usize = 512;
/// The buffer grows by this much beyond its need, or by two more such elements. Doubling it would waste a third of all memory.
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

/// Where an element is: the packed bytes and the large elements before it, and the length of its key if it is small. It
/// ends where the next one starts. The three share a word, so one addition moves an element.
#[derive(Clone, Copy)]
struct Slot(u32);

const PACKED_BITS: u32 = 13;
const LARGE_BITS: u32 = 7;
const _: () = assert!(
    PACKED_BYTES_MAX + SMALL_BYTES_MAX < 1 << PACKED_BITS
        && ELEMENTS_MAX + 1 < 1 << LARGE_BITS
        && SMALL_BYTES_MAX < 1 << (u32::BITS - PACKED_BITS - LARGE_BITS),
    "the fields of a slot fit, also in a leaf that is too full"
);

impl Slot {
    fn new((packed, large): (usize, usize), key_bytes: usize) -> Slot {
        Slot((packed | large << PACKED_BITS | key_bytes << (PACKED_BITS + LARGE_BITS)) as u32)
    }

    fn start(self) -> (usize, usize) {
        let word = self.0 as usize;
        (word % (1 << PACKED_BITS), (word >> PACKED_BITS) % (1 << LARGE_BITS))
    }

    fn key_bytes(self) -> usize {
        self.0 as usize >> (PACKED_BITS + LARGE_BITS)
    }
}

/// Moves elements towards the end by numbers of packed bytes and large elements. Without checks, the loop is vectorized.
fn move_up(slots: &mut [Slot], by: (usize, usize)) {
    let by = Slot::new(by, 0);
    slots.iter_mut().for_each(|slot| slot.0 = slot.0.wrapping_add(by.0));
}

fn move_down(slots: &mut [Slot], by: (usize, usize)) {
    let by = Slot::new(by, 0);
    slots.iter_mut().for_each(|slot| slot.0 = slot.0.wrapping_sub(by.0));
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

    pub(super) fn large_bytes(&self) -> usize {
        self.large.iter().map(|large| large.key_and_value.len()).sum()
    }

    /// The numbers of packed bytes and of large elements before the element `index`, which may be the end.
    fn start(&self, index: usize) -> (usize, usize) {
        match self.slots.get(index) {
            Some(slot) => slot.start(),
            None => (self.packed.len(), self.large.len()),
        }
    }

    pub(super) fn at(&self, index: usize) -> (&[u8], &[u8]) {
        let (slot, (packed_end, large_end)) = (self.slots[index], self.start(index + 1));
        let (packed_start, large_start) = slot.start();
        if large_end > large_start {
            let large = &self.large[large_end - 1];
            large.key_and_value.split_at(large.key_bytes)
        } else {
            self.packed[packed_start..packed_end].split_at(slot.key_bytes())
        }
    }

    #[inline]
    pub(super) fn key_at(&self, index: usize) -> &[u8] {
        match self.slots[index] {
            slot if slot.key_bytes() > 0 => &self.packed[slot.start().0..][..slot.key_bytes()],
            _ => self.at(index).0,
        }
    }

    /// Reads all that a search may need. Each of its steps would wait for memory. These reads do not depend on each
    /// other, so they wait together.
    pub(super) fn touch(&self) -> u32 {
        let stride = CACHE_LINE_BYTES.max(self.packed.len() / self.len().max(1));
        let (mut sum, mut offset) = (0, 0);
        while let Some(byte) = self.packed.get(offset) {
            (sum, offset) = (sum ^ u32::from(*byte), offset + stride);
        }
        self.slots.chunks(CACHE_LINE_BYTES / size_of::<Slot>()).fold(sum, |sum, line| sum ^ line[0].0)
    }

    /// The index of `key`, or as the error the index that it would get.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        black_box(self.touch());
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.key_at(middle).cmp(key) {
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
        let (added, key_bytes) = if bytes <= SMALL_BYTES_MAX {
            let old_len = self.packed.len();
            if self.packed.capacity() < old_len + bytes {
                self.packed.reserve_exact(bytes + old_len.min(GROWTH_BYTES.max(2 * bytes)));
            }
            self.packed.extend_from_slice(key);
            self.packed.extend_from_slice(value);
            if packed < old_len {
                self.packed.copy_within(packed..old_len, packed + bytes);
                self.packed[packed..][..key.len()].copy_from_slice(key);
                self.packed[packed + key.len()..][..value.len()].copy_from_slice(value);
            }
            ((bytes, 0), key.len())
        } else {
            let element = Large { key_and_value: [key, value].concat().into(), key_bytes: key.len() };
            self.large.insert(large, element);
            ((0, 1), 0)
        };
        move_up(&mut self.slots[index..], added);
        self.slots.insert(index, Slot::new((packed, large), key_bytes));
    }

    /// Sets the value of the element `index`, whose key is `key`. The leaf may be too full afterwards.
    pub(super) fn replace(&mut self, index: usize, key: &[u8], value: &[u8]) {
        let (start, end) = (self.start(index), self.start(index + 1));
        if start.1 == end.1 && end.0 - start.0 == key.len() + value.len() {
            self.packed[start.0 + key.len()..end.0].copy_from_slice(value);
        } else {
            self.remove(index..index + 1);
            self.insert(index, key, value);
        }
    }

    pub(super) fn remove(&mut self, indexes: Range<usize>) {
        let (start, end) = (self.start(indexes.start), self.start(indexes.end));
        self.packed.drain(start.0..end.0);
        self.large.drain(start.1..end.1);
        move_down(&mut self.slots[indexes.end..], (end.0 - start.0, end.1 - start.1));
        self.slots.drain(indexes);
        if self.packed.capacity() > 2 * (self.packed.len() + GROWTH_BYTES) {
            self.shrink();
        }
    }

    pub(super) fn is_too_full(&self) -> bool {
        self.len() > ELEMENTS_MAX || self.packed.len() > PACKED_BYTES_MAX
    }

    pub(super) fn is_half_empty(&self) -> bool {
        self.len() <= ELEMENTS_MAX / 2 && self.packed.len() <= PACKED_BYTES_MAX / 2
    }

    /// An index that divides a leaf that is too full into two that are not.
    pub(super) fn middle(&self) -> usize {
        if self.packed.len() <= PACKED_BYTES_MAX {
            return self.len() / 2;
        }
        let half = self.packed.len() / 2;
        self.slots.partition_point(|slot| slot.start().0 < half)
    }

    /// Moves the elements from `index` on to a new leaf.
    pub(super) fn split_off(&mut self, index: usize) -> Leaf {
        let (packed, large) = self.start(index);
        let mut right = Leaf {
            slots: self.slots.split_off(index),
            packed: self.packed.split_off(packed),
            large: self.large.split_off(large),
        };
        move_down(&mut right.slots, (packed, large));
        self.shrink();
        right
    }

    /// Whether both fit into one leaf with space to spare, so that the next insertion does not split it again.
    pub(super) fn can_merge(&self, right: &Leaf) -> bool {
        self.len() + right.len() <= ELEMENTS_MAX * 3 / 4
            && self.packed.len() + right.packed.len() <= PACKED_BYTES_MAX * 3 / 4
    }

    pub(super) fn append(&mut self, right: &Leaf) {
        let (seam, start) = (self.len(), self.start(self.len()));
        self.slots.extend_from_slice(&right.slots);
        move_up(&mut self.slots[seam..], start);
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
