//! The limits of keys and values, and a value with its revisions. Their public path is [`command`](super::command).

use bytes::Bytes;

/// Longest key, bytes. The shortest is one byte.
pub const KEY_BYTES_MAX: usize = 1024;
/// Longest value, bytes. The empty value is a value.
pub const VALUE_BYTES_MAX: usize = 16 << 20;
/// Longest value before version 4. A longer one is *large*.
pub const SMALL_VALUE_BYTES_MAX: usize = 1 << 20;

/// A value with the revisions of its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned {
    /// The value.
    pub value: Bytes,
    /// Revision that created the key.
    pub created: u64,
    /// Revision of the key's last change: its version for `cas`.
    pub version: u64,
}

/// A borrowed value with the revisions of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueRef<'a> {
    /// The value.
    pub value: &'a [u8],
    /// Revision that created the key.
    pub created: u64,
    /// Revision of the key's last change: its version for `cas`.
    pub version: u64,
}

impl Versioned {
    /// Borrows the value with its revisions.
    pub fn view(&self) -> ValueRef<'_> {
        ValueRef { value: &self.value, created: self.created, version: self.version }
    }
}

impl ValueRef<'_> {
    /// A copy for an answer.
    pub fn to_versioned(self) -> Versioned {
        Versioned { value: Bytes::copy_from_slice(self.value), created: self.created, version: self.version }
    }
}
