//! Reading a string, whether it is in one piece or [paged](super::paged).

use super::paged::{LARGE_STRING_BYTES_MIN, PagedString};
use bytes::Bytes;
use std::borrow::Cow;
use std::ops::Range;

/// A borrowed string.
#[derive(Clone, Copy, Debug)]
pub enum StringRef<'a> {
    /// A string in one piece.
    Flat(&'a [u8]),
    /// A large string that has been edited.
    Paged(&'a PagedString),
}

impl Default for StringRef<'_> {
    fn default() -> Self {
        StringRef::Flat(&[])
    }
}

impl<'a> StringRef<'a> {
    /// The length in bytes.
    #[inline]
    pub fn len(self) -> usize {
        match self {
            StringRef::Flat(bytes) => bytes.len(),
            StringRef::Paged(string) => string.len(),
        }
    }

    /// Whether the length is 0.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The bytes of a large string in one piece, which the next write will split into pages.
    #[inline]
    pub(in crate::kv) fn unsplit(self) -> Option<&'a [u8]> {
        match self {
            StringRef::Flat(bytes) => (bytes.len() >= LARGE_STRING_BYTES_MIN).then_some(bytes),
            StringRef::Paged(string) => string.whole().map(|bytes| &bytes[..]),
        }
    }

    /// Whether both strings are [unsplit](StringRef::unsplit), and in the same memory.
    pub(in crate::kv) fn is_same_unsplit(self, other: StringRef<'_>) -> bool {
        self.unsplit().zip(other.unsplit()).is_some_and(|(own, other)| std::ptr::eq(own, other))
    }

    /// The bytes in `range`, as far as the string has them, in pieces. None is empty.
    #[inline]
    pub fn pieces(self, range: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        let mut offset = range.start;
        let end = range.end.min(self.len());
        std::iter::from_fn(move || {
            if offset >= end {
                return None;
            }
            let rest = match self {
                StringRef::Flat(bytes) => &bytes[offset..],
                StringRef::Paged(string) => string.piece_from(offset),
            };
            let piece = &rest[..rest.len().min(end - offset)];
            offset += piece.len();
            Some(piece)
        })
    }

    /// The bytes in `range`, as far as the string has them. They are copied if they are not in one piece.
    #[inline]
    pub fn slice(self, range: Range<usize>) -> Cow<'a, [u8]> {
        let end = range.end.min(self.len());
        let range = range.start.min(end)..end;
        match self {
            StringRef::Flat(bytes) => Cow::Borrowed(&bytes[range]),
            StringRef::Paged(_) => self.join(range),
        }
    }

    #[cold]
    fn join(self, range: Range<usize>) -> Cow<'a, [u8]> {
        let first = self.pieces(range.clone()).next().unwrap_or_default();
        if first.len() == range.len() {
            return Cow::Borrowed(first);
        }

        let mut joined = Vec::with_capacity(range.len());
        for piece in self.pieces(range) {
            joined.extend_from_slice(piece);
        }
        Cow::Owned(joined)
    }

    /// All bytes. They are copied if they are not in one piece.
    #[inline]
    pub fn contiguous(self) -> Cow<'a, [u8]> {
        self.slice(0..self.len())
    }

    /// All bytes, for an answer.
    #[inline]
    pub(crate) fn to_bytes(self) -> Bytes {
        match self {
            StringRef::Flat(bytes) => Bytes::copy_from_slice(bytes),
            StringRef::Paged(string) => string.to_bytes(),
        }
    }

    /// The text for a parser of integers. A paged string is far too long for a number, and so is its first page.
    #[inline]
    pub fn number_text(self) -> &'a [u8] {
        match self {
            StringRef::Flat(bytes) => bytes,
            StringRef::Paged(string) => string.piece_from(0),
        }
    }

    /// Whether the string consists of these bytes.
    #[inline]
    pub fn equals(self, mut bytes: &[u8]) -> bool {
        self.len() == bytes.len()
            && self.pieces(0..self.len()).all(|piece| bytes.split_off(..piece.len()) == Some(piece))
    }
}
