//! Effects: the changes that a program made at the leader, as the log holds them (version 3).
//!
//! A *program* is opaque to the store. The leader runs it once, and every node applies only its effects. So a bug in a
//! program cannot stop a node that replays its log. Effects know keys, strings and ordered maps, and nothing of Redis.
//!
//! Not here: their layout (`wire::effect`), and what they do to the map (`synod_engine::kv`).

use super::txn::ANSWER_BYTES_MAX;
use super::value::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use bytes::Bytes;
use std::fmt;
use synod_paxos::{LogTime, Slot};

/// Longest program before version 4, bytes. It must fit the frame that forwards it.
pub const PROGRAM_BYTES_MAX: usize = 7 << 19;
/// The same from version 4 on: the highest `--redis-bytes`, with space for scripts, watched keys and rights.
pub const LARGE_PROGRAM_BYTES_MAX: usize = (1 << 30) + (64 << 20);
/// Maximum bytes of the encoded effects of one program, before version 4.
pub const EFFECTS_BYTES_MAX: usize = 5 << 19;
/// Longest reply of a program, bytes. A client's record caches it only up to [`ANSWER_BYTES_MAX`].
pub const PROGRAM_REPLY_BYTES_MAX: usize = 64 << 20;
/// Maximum bytes of an element: its subkey and its value together. The limit allows a hash field and its value to be
/// [`VALUE_BYTES_MAX`] long each.
pub const ELEMENT_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;
/// Latest deadline, in log time: some 70,000 years.
pub const DEADLINE_MAX: LogTime = LogTime(1 << 51);

/// When a key expires after an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deadline {
    /// Never.
    Never,
    /// At this log time. If that is not in the future, the key is absent from now on.
    At(LogTime),
    /// As before. A new key never expires.
    Keep,
}

/// One change. An effect that does not fit its key, such as an insertion into a string, does nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Effect<'a> {
    /// Makes the key a string, whatever it was.
    Put { key: &'a [u8], value: &'a [u8], deadline: Deadline },
    /// Overwrites a part of a string, which is created if the key is absent. Zeros fill the space between its end and
    /// `offset`. The deadline stays.
    Write { key: &'a [u8], offset: u32, part: &'a [u8] },
    /// Sets when an existing key expires.
    SetDeadline { key: &'a [u8], deadline: Deadline },
    /// Removes the key.
    Remove { key: &'a [u8] },
    /// Replaces `to` by a copy of `from` with the same deadline. Takes constant time for a collection.
    Copy { from: &'a [u8], to: &'a [u8] },
    /// Makes the key an empty collection without a deadline, whatever it was. `kind` is the program's type tag.
    Create { key: &'a [u8], kind: u8 },
    /// Adds an element to a collection, or replaces its value.
    Insert { key: &'a [u8], subkey: &'a [u8], value: &'a [u8] },
    /// Removes `count` elements from `rank` on. A collection that becomes empty stays.
    Cut { key: &'a [u8], rank: u64, count: u64 },
    /// Delivers a message to the subscribers at every node. The channel's name may be as long as a value.
    Publish { channel: &'a [u8], message: &'a [u8] },
    /// Reports to the subscribers at every node what happened to a key. Changes nothing. `code` is the program's.
    Event { key: &'a [u8], code: u8 },
    /// [`Effect::Publish`] in a second namespace of channels (version 4).
    ShardPublish { channel: &'a [u8], message: &'a [u8] },
    /// Changes the type tag of a collection, and keeps its elements (version 6).
    SetKind { key: &'a [u8], kind: u8 },
    /// Makes all keys of the databases whose bits are set absent, after the program's other effects (version 8).
    Flush { databases: u16 },
    /// Records that the program's other effects flush these databases, key by key (version 9).
    FlushRecord { databases: u16 },
}

/// What a program did. `B`: as in [`Command`](super::Command).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effects<B = Bytes> {
    /// The last slot that the leader had applied when it ran the program.
    pub base: Slot,
    /// Whether the program set its deadlines only under a condition, as when it takes a lock. A single voter then does
    /// not count its downtime towards them, so that a lock does not expire early.
    pub is_conditional: bool,
    /// Whether several Redis units have changed keys, and each only one (version 9). An undo may then take back any of them.
    pub is_divisible: bool,
    /// False only if no effect [may touch a string](Effect::may_touch_string), so that estimates can skip thousands of
    /// elements. It is not encoded: the writer and the decoder derive it.
    pub may_touch_strings: bool,
    /// The effects in order, as [`EffectWriter`](crate::wire::effect::EffectWriter) encodes them.
    pub encoded: B,
    /// The program's reply; `None`: too large for the log.
    pub reply: Option<B>,
}

/// A limit that an effect exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EffectError {
    /// A key has no bytes.
    EmptyKey,
    /// A key is longer than [`KEY_BYTES_MAX`].
    KeyTooLong,
    /// A string, a message or a channel's name is longer than [`VALUE_BYTES_MAX`].
    ValueTooLong,
    /// An element is longer than [`ELEMENT_BYTES_MAX`].
    ElementTooLong,
    /// A deadline is after [`DEADLINE_MAX`].
    DeadlineTooLate,
}

impl<B: AsRef<[u8]>> Effects<B> {
    /// The reply, unless it is too large for the client's record.
    pub fn kept_reply(&self) -> Option<&[u8]> {
        self.reply.as_ref().map(B::as_ref).filter(|reply| reply.len() <= ANSWER_BYTES_MAX)
    }
}

impl<'a> Effect<'a> {
    /// The key that it may change.
    #[inline]
    pub fn changed_key(&self) -> Option<&'a [u8]> {
        match *self {
            Effect::Put { key, .. }
            | Effect::Write { key, .. }
            | Effect::SetDeadline { key, .. }
            | Effect::Remove { key }
            | Effect::Copy { to: key, .. }
            | Effect::Create { key, .. }
            | Effect::SetKind { key, .. }
            | Effect::Insert { key, .. }
            | Effect::Cut { key, .. } => Some(key),
            Effect::Publish { .. }
            | Effect::ShardPublish { .. }
            | Effect::Event { .. }
            | Effect::Flush { .. }
            | Effect::FlushRecord { .. } => None,
        }
    }

    /// Whether it may set a string, or make a node copy one.
    #[inline]
    pub fn may_touch_string(&self) -> bool {
        match self {
            Effect::Put { .. } | Effect::Write { .. } | Effect::SetDeadline { .. } | Effect::Copy { .. } => true,
            Effect::Remove { .. }
            | Effect::Create { .. }
            | Effect::SetKind { .. }
            | Effect::Insert { .. }
            | Effect::Cut { .. }
            | Effect::Publish { .. }
            | Effect::ShardPublish { .. }
            | Effect::Event { .. }
            | Effect::FlushRecord { .. }
            | Effect::Flush { .. } => false,
        }
    }

    /// Checks the limits. The encoder and the decoder both do, so whatever is encoded can be decoded.
    #[inline(always)] // where the variant is known, little remains of it
    pub fn check(&self) -> Result<(), EffectError> {
        if let Some(key) = self.changed_key() {
            check_key(key)?;
        }

        match *self {
            Effect::Put { value, deadline, .. } => {
                check_value(value.len())?;
                deadline.check()
            }
            Effect::Write { offset, part, .. } => check_value(part.len().saturating_add(offset as usize)),
            Effect::SetDeadline { deadline, .. } => deadline.check(),
            Effect::Copy { from: key, .. } | Effect::Event { key, .. } => check_key(key),
            Effect::Insert { subkey, value, .. } if subkey.len() + value.len() > ELEMENT_BYTES_MAX => {
                Err(EffectError::ElementTooLong)
            }
            Effect::Publish { channel, message } | Effect::ShardPublish { channel, message } => {
                check_value(channel.len().max(message.len()))
            }
            Effect::Insert { .. }
            | Effect::Remove { .. }
            | Effect::Create { .. }
            | Effect::SetKind { .. }
            | Effect::Flush { .. }
            | Effect::FlushRecord { .. }
            | Effect::Cut { .. } => Ok(()),
        }
    }
}

impl Deadline {
    #[inline]
    fn check(self) -> Result<(), EffectError> {
        match self {
            Deadline::At(time) if time > DEADLINE_MAX => Err(EffectError::DeadlineTooLate),
            _ => Ok(()),
        }
    }
}

impl From<Option<LogTime>> for Deadline {
    fn from(time: Option<LogTime>) -> Deadline {
        time.map_or(Deadline::Never, Deadline::At)
    }
}

#[inline]
fn check_key(key: &[u8]) -> Result<(), EffectError> {
    match key.len() {
        0 => Err(EffectError::EmptyKey),
        1..=KEY_BYTES_MAX => Ok(()),
        _ => Err(EffectError::KeyTooLong),
    }
}

#[inline]
fn check_value(length: usize) -> Result<(), EffectError> {
    match length {
        0..=VALUE_BYTES_MAX => Ok(()),
        _ => Err(EffectError::ValueTooLong),
    }
}

impl fmt::Display for EffectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EffectError::EmptyKey => write!(f, "the key is empty"),
            EffectError::KeyTooLong => write!(f, "a key is longer than the limit of {KEY_BYTES_MAX} bytes"),
            EffectError::ValueTooLong => write!(f, "a value is longer than the limit of {VALUE_BYTES_MAX} bytes"),
            EffectError::ElementTooLong => {
                write!(f, "an element is longer than the limit of {ELEMENT_BYTES_MAX} bytes")
            }
            EffectError::DeadlineTooLate => write!(f, "the expiry is more than 70,000 years away"),
        }
    }
}

impl std::error::Error for EffectError {}
