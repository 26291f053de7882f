//! Layout of effects: `tag u8 | key | fields`, one after another.
//!
//! A key is `length u16 | bytes`. The length 0 stands for the key of the effect before, since most commands change one
//! key several times. Other byte strings have a `u32` length.

use super::bytes::{ByteString, DecodeError, Field, Reader, Writer};
use super::key_value::{put_key, put_value, take_key, take_value};
use crate::kv::effect::{Deadline, Effect, EffectError, Effects, PROGRAM_REPLY_BYTES_MAX};
use bytes::Bytes;
use std::ops::Range;
use synod_paxos::{LogTime, Slot};

const TAG_PUT: u8 = 1;
const TAG_WRITE: u8 = 2;
const TAG_SET_DEADLINE: u8 = 3;
const TAG_REMOVE: u8 = 4;
const TAG_COPY: u8 = 5;
const TAG_CREATE: u8 = 6;
const TAG_INSERT: u8 = 7;
const TAG_CUT: u8 = 8;
const TAG_PUBLISH: u8 = 9;
const TAG_EVENT: u8 = 10;
const TAG_SHARD_PUBLISH: u8 = 11;
const TAG_SET_KIND: u8 = 12;
const TAG_FLUSH: u8 = 13;
const TAG_FLUSH_RECORD: u8 = 14;

/// Space for the effects of most commands, so that their buffer is allocated once.
const TYPICAL_BYTES: usize = 512;
/// A writer keeps a buffer of up to this size for the next program.
const KEPT_BYTES: usize = 64 << 10;
/// For an effect above this size, the buffer grows by just what is needed. Doubling it would leave spare capacity that
/// no memory estimate counts.
const LARGE_BYTES: usize = 1 << 20;

const FLAG_CONDITIONAL: u8 = 1;
const FLAG_DIVISIBLE: u8 = 2;

const DEADLINE_NEVER: u8 = 0;
const DEADLINE_AT: u8 = 1;
const DEADLINE_KEEP: u8 = 2;

/// Encodes the effects of one program.
#[derive(Clone, Debug, Default)]
pub struct EffectWriter {
    bytes: Vec<u8>,
    /// Where the key of the last effect is; empty: the next key is written in full.
    last_key: Range<usize>,
    may_touch_strings: bool,
}

/// The effects in an encoded list. Ends after an error.
pub struct EffectReader<'a> {
    from: Reader<'a>,
    last_key: &'a [u8],
}

impl EffectWriter {
    /// The encoded effects.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// See [`Effects::may_touch_strings`]. Effects that were dropped still count.
    #[inline]
    pub fn may_touch_strings(&self) -> bool {
        self.may_touch_strings
    }

    /// Takes the encoded effects.
    pub fn finish(self) -> Bytes {
        self.bytes.into()
    }

    /// The same for a writer that goes on with the next program.
    pub fn take(&mut self) -> Bytes {
        if self.bytes.capacity() > KEPT_BYTES {
            return std::mem::take(self).finish();
        }
        let encoded = Bytes::copy_from_slice(&self.bytes);
        self.truncate(0);
        self.may_touch_strings = false;
        encoded
    }

    /// Drops the effects after the first `length` bytes, where one must end.
    pub fn truncate(&mut self, length: usize) {
        self.bytes.truncate(length);
        self.last_key = 0..0;
    }

    /// Appends an effect, unless it exceeds a limit.
    pub fn push(&mut self, effect: Effect<'_>) -> Result<(), EffectError> {
        effect.check()?;
        self.may_touch_strings |= effect.may_touch_string();

        // A large effect gets just the space that it needs. Doubling the buffer would leave capacity that no memory
        // estimate counts.
        let bytes = match effect {
            Effect::Put { key, value, .. } | Effect::Write { key, part: value, .. } => key.len() + value.len(),
            Effect::Insert { key, subkey, value } => key.len() + subkey.len() + value.len(),
            Effect::Publish { channel, message } | Effect::ShardPublish { channel, message } => {
                channel.len() + message.len()
            }
            Effect::SetDeadline { .. }
            | Effect::Remove { .. }
            | Effect::Copy { .. }
            | Effect::Create { .. }
            | Effect::SetKind { .. }
            | Effect::Cut { .. }
            | Effect::Flush { .. }
            | Effect::FlushRecord { .. }
            | Effect::Event { .. } => 0,
        };
        if bytes > LARGE_BYTES {
            self.bytes.reserve_exact(bytes + TYPICAL_BYTES);
        }

        match effect {
            Effect::Put { key, value, deadline } => {
                let mut out = self.begin(TAG_PUT, key);
                put_value(value, &mut out);
                put_deadline(deadline, &mut out);
            }
            Effect::Write { key, offset, part } => {
                let mut out = self.begin(TAG_WRITE, key);
                out.u32(offset);
                put_value(part, &mut out);
            }
            Effect::SetDeadline { key, deadline } => put_deadline(deadline, &mut self.begin(TAG_SET_DEADLINE, key)),
            Effect::Remove { key } => _ = self.begin(TAG_REMOVE, key),
            Effect::Copy { from, to } => put_key(from, &mut self.begin(TAG_COPY, to)),
            Effect::Create { key, kind } => self.begin(TAG_CREATE, key).u8(kind),
            Effect::SetKind { key, kind } => self.begin(TAG_SET_KIND, key).u8(kind),
            Effect::Insert { key, subkey, value } => {
                let mut out = self.begin(TAG_INSERT, key);
                put_value(subkey, &mut out);
                put_value(value, &mut out);
            }
            Effect::Cut { key, rank, count } => {
                let mut out = self.begin(TAG_CUT, key);
                out.u64(rank);
                out.u64(count);
            }
            Effect::Publish { channel, message } | Effect::ShardPublish { channel, message } => {
                let tag = if matches!(effect, Effect::Publish { .. }) {
                    TAG_PUBLISH
                } else {
                    TAG_SHARD_PUBLISH
                };
                let mut out = Writer::new(&mut self.bytes);
                out.u8(tag);
                put_value(channel, &mut out);
                put_value(message, &mut out);
            }
            Effect::Event { key, code } => self.begin(TAG_EVENT, key).u8(code),
            Effect::FlushRecord { databases } => {
                let mut out = Writer::new(&mut self.bytes);
                out.u8(TAG_FLUSH_RECORD);
                out.u16(databases);
            }
            Effect::Flush { databases } => {
                let mut out = Writer::new(&mut self.bytes);
                out.u8(TAG_FLUSH);
                out.u16(databases);
            }
        }
        Ok(())
    }

    #[inline]
    fn begin(&mut self, tag: u8, key: &[u8]) -> Writer<'_> {
        if self.bytes[self.last_key.clone()] == *key {
            self.bytes.extend_from_slice(&[tag, 0, 0]);
        } else {
            self.begin_with_key(tag, key);
        }
        Writer::new(&mut self.bytes)
    }

    fn begin_with_key(&mut self, tag: u8, key: &[u8]) {
        if self.bytes.is_empty() {
            self.bytes.reserve(TYPICAL_BYTES);
        }
        self.bytes.push(tag);
        put_key(key, &mut Writer::new(&mut self.bytes));
        self.last_key = self.bytes.len() - key.len()..self.bytes.len();
    }
}

// A node reads each effect several times, so these functions are inlined. A caller then builds only the fields and
// errors that it uses.
impl<'a> EffectReader<'a> {
    /// Reads what an [`EffectWriter`] wrote.
    #[inline]
    pub fn new(encoded: &'a [u8]) -> EffectReader<'a> {
        EffectReader { from: Reader::copying(encoded), last_key: b"" }
    }

    #[inline(always)]
    fn take_effect(&mut self) -> Result<Effect<'a>, DecodeError> {
        let from = &mut self.from;
        let tag = from.u8("effect")?;

        // An empty key stands for the key of the previous effect. Published messages and flushes have no key.
        if !matches!(tag, TAG_PUBLISH | TAG_SHARD_PUBLISH | TAG_FLUSH | TAG_FLUSH_RECORD)
            && let key @ [_, ..] = take_key::<&[u8]>(from)?
        {
            self.last_key = key;
        }
        let key = self.last_key;

        match tag {
            TAG_PUT => {
                checked(tag, Effect::Put { key, value: take_value(from, "value")?, deadline: take_deadline(from)? })
            }
            TAG_WRITE => {
                checked(tag, Effect::Write { key, offset: from.u32("offset")?, part: take_value(from, "part")? })
            }
            TAG_SET_DEADLINE => checked(tag, Effect::SetDeadline { key, deadline: take_deadline(from)? }),
            TAG_REMOVE => checked(tag, Effect::Remove { key }),
            TAG_COPY => checked(tag, Effect::Copy { from: take_key(from)?, to: key }),
            TAG_CREATE => checked(tag, Effect::Create { key, kind: from.u8("kind")? }),
            TAG_SET_KIND => checked(tag, Effect::SetKind { key, kind: from.u8("kind")? }),
            TAG_INSERT => checked(
                tag,
                Effect::Insert { key, subkey: take_value(from, "subkey")?, value: take_value(from, "value")? },
            ),
            TAG_CUT => checked(tag, Effect::Cut { key, rank: from.u64("rank")?, count: from.u64("count")? }),
            TAG_PUBLISH | TAG_SHARD_PUBLISH => {
                let channel = take_value(from, "channel")?;
                let message = take_value(from, "message")?;
                let effect = match tag {
                    TAG_PUBLISH => Effect::Publish { channel, message },
                    _ => Effect::ShardPublish { channel, message },
                };
                checked(tag, effect)
            }
            TAG_EVENT => checked(tag, Effect::Event { key, code: from.u8("event")? }),
            TAG_FLUSH_RECORD => Ok(Effect::FlushRecord { databases: from.u16("databases")? }),
            TAG_FLUSH => Ok(Effect::Flush { databases: from.u16("databases")? }),
            byte => Err(DecodeError::Unknown { field: "effect", byte }),
        }
    }
}

#[inline(always)]
fn checked(tag: u8, effect: Effect<'_>) -> Result<Effect<'_>, DecodeError> {
    match effect.check() {
        Ok(()) => Ok(effect),
        Err(_) => Err(DecodeError::OutOfRange { field: "effect", value: tag.into() }),
    }
}

impl<'a> Iterator for EffectReader<'a> {
    type Item = Result<Effect<'a>, DecodeError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.from.left() == 0 {
            return None;
        }
        let effect = self.take_effect();
        if effect.is_err() {
            self.from = Reader::copying(b"");
        }
        Some(effect)
    }
}

/// The effects before the first error.
struct Valid<'a>(EffectReader<'a>);

impl<'a> Iterator for Valid<'a> {
    type Item = Effect<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Effect<'a>> {
        self.0.next()?.ok()
    }
}

impl<B: AsRef<[u8]>> Effects<B> {
    /// The effects in order. The decoder of an entry has checked them all.
    pub fn iter(&self) -> impl Iterator<Item = Effect<'_>> {
        Valid(EffectReader::new(self.encoded.as_ref()))
    }

    /// Bytes of the fields in a command.
    pub fn encoded_bytes(&self) -> usize {
        let reply = self.reply.as_ref().map_or(0, |reply| 4 + reply.as_ref().len());
        8 + 1 + 4 + self.encoded.as_ref().len() + 1 + reply
    }
}

pub(super) fn put_effects(effects: &Effects<impl AsRef<[u8]>>, out: &mut Writer<'_>) {
    effects.base.put(out);
    out.u8((u8::from(effects.is_conditional) * FLAG_CONDITIONAL) | (u8::from(effects.is_divisible) * FLAG_DIVISIBLE));
    put_value(effects.encoded.as_ref(), out);
    out.flag(effects.reply.is_some());
    if let Some(reply) = &effects.reply {
        put_value(reply.as_ref(), out);
    }
}

pub(super) fn take_effects<'a, B: ByteString<'a>>(from: &mut Reader<'a>) -> Result<Effects<B>, DecodeError> {
    let base = Slot::take(from, "base")?;
    let flags = from.u8("flags of effects")?;
    if flags & !(FLAG_CONDITIONAL | FLAG_DIVISIBLE) != 0 {
        return Err(DecodeError::OutOfRange { field: "flags of effects", value: flags.into() });
    }
    let is_conditional = flags & FLAG_CONDITIONAL != 0;
    let is_divisible = flags & FLAG_DIVISIBLE != 0;

    let encoded: B = take_value(from, "effects")?;
    let may_touch_strings = check_all(encoded.as_ref())?;
    let reply = if from.flag("has reply")? {
        Some(take_at_most(from, PROGRAM_REPLY_BYTES_MAX, "reply")?)
    } else {
        None
    };
    Ok(Effects { base, is_conditional, is_divisible, may_touch_strings, encoded, reply })
}

/// Returns [`Effects::may_touch_strings`].
fn check_all(encoded: &[u8]) -> Result<bool, DecodeError> {
    let mut may_touch_strings = false;
    for effect in EffectReader::new(encoded) {
        may_touch_strings |= effect?.may_touch_string();
    }
    Ok(may_touch_strings)
}

fn take_at_most<'a, B: ByteString<'a>>(
    from: &mut Reader<'a>,
    bytes_max: usize,
    field: &'static str,
) -> Result<B, DecodeError> {
    match from.u32(field)? {
        length if length as usize <= bytes_max => B::take(from, length as usize, field),
        length => Err(DecodeError::OutOfRange { field, value: length.into() }),
    }
}

fn put_deadline(deadline: Deadline, out: &mut Writer<'_>) {
    match deadline {
        Deadline::Never => out.u8(DEADLINE_NEVER),
        Deadline::Keep => out.u8(DEADLINE_KEEP),
        Deadline::At(time) => {
            out.u8(DEADLINE_AT);
            time.put(out);
        }
    }
}

#[inline(always)]
fn take_deadline(from: &mut Reader<'_>) -> Result<Deadline, DecodeError> {
    let field = "deadline";
    match from.u8(field)? {
        DEADLINE_NEVER => Ok(Deadline::Never),
        DEADLINE_KEEP => Ok(Deadline::Keep),
        DEADLINE_AT => LogTime::take(from, field).map(Deadline::At),
        byte => Err(DecodeError::Unknown { field, byte }),
    }
}
