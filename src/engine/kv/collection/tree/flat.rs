//! All elements of a small tree in one allocation, which clones share. A change builds a new one.
//!
//! A node would take three allocations and over 200 bytes, which is more than most hashes hold.

use super::leaf::joined;
use crate::kv::tables::prefix::search;
use std::ops::Range;
use std::sync::Arc;

/// Maximum number of elements. This and the next limit bound the cost of a change.
pub(super) const LEN_MAX: usize = 32;
/// Maximum bytes of all keys and values.
pub(super) const BYTES_MAX: usize = 1024;

/// The offset at which a key or value ends.
type End = [u8; 2];

/// The keys and values in order, and then the [`End`] of each. So the last two bytes say where the ends begin.
#[derive(Clone, Default)]
pub(super) struct Flat(Arc<[u8]>);

/// The offset that follows these keys and values.
#[inline]
fn offset_after(ends: &[End]) -> usize {
    ends.last().map_or(0, |end| u16::from_le_bytes(*end).into())
}

impl Flat {
    #[inline]
    fn ends(&self) -> &[End] {
        self.0[offset_after(self.0.as_rchunks().1)..].as_chunks().0
    }

    /// The memory that a change does not free, because a clone shares it.
    #[inline]
    pub(super) fn shared_bytes(&self) -> usize {
        if Arc::strong_count(&self.0) > 1 { self.0.len() } else { 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.ends().len() / 2
    }

    #[inline]
    pub(super) fn at(&self, index: usize) -> (&[u8], &[u8]) {
        let ends = self.ends();
        (self.part(ends, 2 * index), self.part(ends, 2 * index + 1))
    }

    /// The key or value that ends at `ends[number]`.
    #[inline]
    fn part(&self, ends: &[End], number: usize) -> &[u8] {
        &self.0[offset_after(&ends[..number])..u16::from_le_bytes(ends[number]).into()]
    }

    /// The index of `key`, or as the error the index that it would get.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let ends = self.ends();
        search(0..ends.len() / 2, key, |index| self.part(ends, 2 * index))
    }

    /// A copy in which `new` replaces the elements at `indexes`; `None`: it would be too large.
    pub(super) fn spliced(&self, indexes: Range<usize>, new: Option<(&[u8], &[u8])>) -> Option<Flat> {
        let (key, value) = new.unwrap_or_default();
        let ends = self.ends();
        let earlier = &ends[..2 * indexes.start];
        let (upto_later, later) = ends.split_at(2 * indexes.end);
        let before = &self.0[..offset_after(earlier)];
        let after = &self.0[offset_after(upto_later)..offset_after(ends)];

        let key_end = before.len() + key.len();
        let value_end = key_end + value.len();
        let own = [key_end, value_end].map(|end| (end as u16).to_le_bytes());
        let own = if new.is_some() { &own[..] } else { &[] };
        if earlier.len() + own.len() + later.len() > 2 * LEN_MAX || value_end + after.len() > BYTES_MAX {
            return None;
        }

        let mut flat =
            joined([before, key, value, after, earlier.as_flattened(), own.as_flattened(), later.as_flattened()]);

        // The later elements have moved, so their end offsets shift by the same amount.
        let (_, new_ends) = Arc::get_mut(&mut flat).expect("it is new").as_rchunks_mut();
        let shift = (value_end as u16).wrapping_sub(offset_after(upto_later) as u16);
        for end in new_ends.iter_mut().rev().take(later.len()) {
            *end = u16::from_le_bytes(*end).wrapping_add(shift).to_le_bytes();
        }
        Some(Flat(flat))
    }
}
