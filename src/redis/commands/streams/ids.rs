//! The forms in which commands name the ids of stream entries.

use crate::error::{self, Error};
use crate::layout::stream::Id;
use crate::number;
use bytes::Bytes;

const INVALID: Error = error::fixed("ERR Invalid stream ID specified as stream command argument");
const TEXT_BYTES_MAX: usize = 127;

/// `ms-sequence`, or `ms` with this sequence number.
fn parse(word: &[u8], default_sequence: u64) -> Result<Id, Error> {
    let mut parts = word.splitn(2, |byte| *byte == b'-').map(number::unsigned);
    match (parts.next().flatten(), parts.next().unwrap_or(Some(default_sequence))) {
        (Some(ms), Some(sequence)) if word.len() <= TEXT_BYTES_MAX => Ok(Id::new(ms, sequence)),
        _ => Err(INVALID),
    }
}

/// `ms-sequence` or `ms`.
pub(super) fn strict(word: &[u8]) -> Result<Id, Error> {
    parse(word, 0)
}

pub(super) fn all(words: &[Bytes]) -> Result<Vec<Id>, Error> {
    words.iter().map(|word| strict(word)).collect()
}

/// An id, `-` for the lowest or `+` for the highest.
pub(super) fn or_extreme(word: &[u8], default_sequence: u64) -> Result<Id, Error> {
    match word {
        b"-" => Ok(Id::ZERO),
        b"+" => Ok(Id::MAX),
        _ => parse(word, default_sequence),
    }
}

/// The first id of an interval. `(` excludes the id after it.
pub(super) fn interval_start(word: &[u8]) -> Result<Id, Error> {
    let Some(excluded) = word.strip_prefix(b"(") else {
        return or_extreme(word, 0);
    };
    parse(excluded, 0)?.0.checked_add(1).map(Id).ok_or(error::fixed("ERR invalid start ID for the interval"))
}

/// The last id of an interval.
pub(super) fn interval_end(word: &[u8]) -> Result<Id, Error> {
    let Some(excluded) = word.strip_prefix(b"(") else {
        return or_extreme(word, u64::MAX);
    };
    parse(excluded, u64::MAX)?.0.checked_sub(1).map(Id).ok_or(error::fixed("ERR invalid end ID for the interval"))
}

/// The id that XADD is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewId {
    /// `*`
    Now,
    /// `ms-*`
    InMillisecond(u64),
    Exactly(Id),
}

impl NewId {
    pub(super) fn parse(word: &[u8]) -> Result<NewId, Error> {
        match word {
            b"*" => Ok(NewId::Now),
            [ms @ .., b'-', b'*'] => number::unsigned(ms).map(NewId::InMillisecond).ok_or(INVALID),
            _ => strict(word).map(NewId::Exactly),
        }
    }

    /// The id of the entry that follows `last`.
    pub(super) fn after(self, last: Id, unix_ms: u64) -> Result<Id, Error> {
        let exhausted = error::fixed("ERR The stream has exhausted the last possible ID, unable to add more items");
        let next = Id(last.0.checked_add(1).ok_or(exhausted)?);

        let id = match self {
            NewId::Now => Id::new(unix_ms, 0).max(next),
            NewId::InMillisecond(ms) if ms == next.ms() => next,
            NewId::InMillisecond(ms) => Id::new(ms, 0),
            NewId::Exactly(id) => id,
        };

        if id < next {
            return Err(error::fixed(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item",
            ));
        }
        Ok(id)
    }
}
