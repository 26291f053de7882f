//! The roles of arguments, and their size limits.

use super::error::ParseError;
use bytes::Bytes;
use clap::builder::{OsStringValueParser, TypedValueParser};
use std::os::unix::ffi::OsStringExt;
use synod_proto::kv::command::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// The role of an argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// A key.
    Key,
    /// The beginning of keys, or a bound between them. It may be empty.
    Bound,
    /// The id of a lease.
    Lease,
    /// A value.
    Value,
    /// A whole number.
    Number,
    /// A duration.
    Time,
}

impl Part {
    /// Checks the size of an argument in this role.
    pub(super) fn check(self, word: &[u8]) -> Result<(), ParseError> {
        match (self, word.len()) {
            (Part::Key, 0) => Err(ParseError::EmptyKey),
            (Part::Key | Part::Bound, bytes) if bytes > KEY_BYTES_MAX => Err(ParseError::KeyTooLong { bytes }),
            (Part::Lease, 0) => Err(ParseError::usage("the lease id is empty; `lease grant` prints one")),
            (Part::Lease, bytes) if bytes > KEY_BYTES_MAX => Err(ParseError::TooLarge {
                message: format!("the lease id has {bytes} bytes: an id has 1 to {KEY_BYTES_MAX}"),
            }),
            (Part::Value, bytes) if bytes > VALUE_BYTES_MAX => Err(ParseError::ValueTooLong { bytes }),
            _ => Ok(()),
        }
    }

    /// A valid argument in this role.
    pub(super) fn example(self) -> Bytes {
        Bytes::from_static(match self {
            Part::Key | Part::Lease | Part::Value => b"k",
            Part::Bound => b"",
            Part::Number => b"1",
            Part::Time => b"1s",
        })
    }
}

/// Parses a word as bytes, independent of the terminal's encoding.
pub(super) fn word() -> impl TypedValueParser<Value = Bytes> {
    OsStringValueParser::new().map(|word| Bytes::from(word.into_vec()))
}
