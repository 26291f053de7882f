//! Searching a tree's node or an order's run without reading its keys, each of which would be a cache miss.
//!
//! A node stores a *head* for each key: the four bytes after the node's prefix, as a number. A lower head means a lower
//! key, so only keys with equal heads are compared. That holds for any prefix, and a poor one costs only time.

use std::cmp::Ordering;
use std::ops::Range;

const BYTES_MAX: usize = 27;

/// The bytes that most keys of a node begin with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::kv) struct Prefix {
    len: u8,
    bytes: [u8; BYTES_MAX],
}

impl Prefix {
    pub(in crate::kv) fn between(first: &[u8], last: &[u8]) -> Prefix {
        let len = common_len(&first[..first.len().min(BYTES_MAX)], last);
        let mut bytes = [0; BYTES_MAX];
        bytes[..len].copy_from_slice(&first[..len]);
        Prefix { len: len as u8, bytes }
    }

    /// A key without this prefix has the lowest or the highest head.
    #[inline]
    pub(in crate::kv) fn head(&self, key: &[u8]) -> u32 {
        let prefix = &self.bytes[..usize::from(self.len)];
        let (start, rest) = key.split_at(prefix.len().min(key.len()));
        let order = if prefix.is_empty() { Ordering::Equal } else { start.cmp(prefix) }; // saves a call of `memcmp`
        match order {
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
    pub(in crate::kv) fn search<'a, T>(
        &self,
        key: &[u8],
        items: &[T],
        head_of: impl Fn(&T) -> u32,
        key_at: impl Fn(usize) -> &'a [u8],
    ) -> Result<usize, usize> {
        let head = self.head(key);
        let low = items.partition_point(|item| head_of(item) < head);
        let equal = items[low..].iter().take_while(|item| head_of(item) == head).count();
        search(low..low + equal, key, key_at)
    }
}

/// Like `binary_search`, for the sorted keys at `indexes`.
#[inline]
pub(in crate::kv) fn search<'a>(
    mut indexes: Range<usize>,
    key: &[u8],
    key_at: impl Fn(usize) -> &'a [u8],
) -> Result<usize, usize> {
    while !indexes.is_empty() {
        let middle = indexes.start.midpoint(indexes.end);
        match key_at(middle).cmp(key) {
            Ordering::Less => indexes.start = middle + 1,
            Ordering::Equal => return Ok(middle),
            Ordering::Greater => indexes.end = middle,
        }
    }
    Err(indexes.start)
}

/// The number of first bytes that are equal.
pub(in crate::kv) fn common_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}
