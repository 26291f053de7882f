//! Searching a node without reading its keys, each of which would be a cache miss.
//!
//! A node stores a *head* for each key: the four bytes after the node's prefix, as a number. A lower head means a lower
//! key, so only keys with equal heads are compared. That holds for any prefix, and a poor one costs only time.

use std::cmp::Ordering;

const BYTES_MAX: usize = 27;

/// The bytes that most keys of a node begin with.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Prefix {
    len: u8,
    bytes: [u8; BYTES_MAX],
}

impl Prefix {
    pub(super) fn between(first: &[u8], last: &[u8]) -> Prefix {
        let (len, mut bytes) = (common_len(&first[..first.len().min(BYTES_MAX)], last), [0; BYTES_MAX]);
        bytes[..len].copy_from_slice(&first[..len]);
        Prefix { len: len as u8, bytes }
    }

    /// A key without this prefix has the lowest or the highest head.
    #[inline]
    pub(super) fn head(&self, key: &[u8]) -> u32 {
        let prefix = &self.bytes[..usize::from(self.len)];
        let (start, rest) = key.split_at(prefix.len().min(key.len()));
        match start.cmp(prefix) {
            Ordering::Less => 0,
            Ordering::Greater => u32::MAX,
            Ordering::Equal => u32::from_be_bytes(match *rest {
                [a, b, c, d, ..] => [a, b, c, d],
                [a, b, c] => [a, b, c, 0],
                [a, b] => [a, b, 0, 0],
                [a] => [a, 0, 0, 0],
                [] => [0; 4],
            }),
        }
    }

    /// Like `binary_search`, for sorted `items` whose heads have this prefix.
    #[inline]
    pub(super) fn search<'a, T>(
        &self,
        key: &[u8],
        items: &[T],
        head_of: impl Fn(&T) -> u32,
        key_at: impl Fn(usize) -> &'a [u8],
    ) -> Result<usize, usize> {
        let head = self.head(key);
        let mut low = items.partition_point(|item| head_of(item) < head);
        let mut high = low + items[low..].iter().take_while(|item| head_of(item) == head).count();
        while low < high {
            let middle = low.midpoint(high);
            match key_at(middle).cmp(key) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }
}

/// The number of first bytes that are equal.
pub(super) fn common_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}
