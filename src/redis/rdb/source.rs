//! Bytes in the format of Redis: lengths and strings, and the checksum of all that was read.

use super::CHECKSUM;
use crc::{Digest, Table};
use std::collections::BTreeMap;
use std::io::{self, BufRead, Read};
use std::rc::Rc;
use synod_proto::kv::command::VALUE_BYTES_MAX;

/// Longest string that is kept in memory. This exceeds the limit of a value, because one string may pack several.
const STRING_BYTES_MAX: u64 = 64 << 20;
/// Redis ends a dump that it streams with a random mark of this many hexadecimal digits. `redis-cli --rdb -` keeps it.
const END_MARK_BYTES: usize = 40;

/// The message for a dump that Redis cannot have written.
pub fn damaged(what: &str) -> String {
    format!("the Redis dump is damaged: {what}")
}

fn failed(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => "the Redis dump is cut off".into(),
        _ => error.to_string(),
    }
}

/// A reader. Its errors are messages for the user, and nothing can be read after one.
pub struct Source<R> {
    reader: R,
    checksum: Digest<'static, u64, Table<16>>,
    /// The work for unpacking so far, and its limit. A few bytes can stand for very many elements.
    steps: u64,
    steps_max: u64,
    /// Why Synod cannot store the value that is being read. Reading goes on, to find the next one.
    unsupported: Option<String>,
    /// Valkey and Redis give the tags from 22 on different meanings.
    is_valkey: bool,
    /// The field names that hashes share from Redis 8.10 on, by id.
    pub(super) templates: BTreeMap<u64, Template>,
}

/// The field names of a hash.
#[derive(Clone)]
pub(super) struct Template {
    pub(super) fields: Rc<[Vec<u8>]>,
    /// Why Synod cannot store a hash with these fields.
    pub(super) unsupported: Option<String>,
}

/// A length, or in its place the number of a special encoding of a string.
enum Length {
    Plain(u64),
    Special(u8),
}

impl<R: BufRead> Source<R> {
    /// Reading fails after `steps_max`.
    pub fn new(reader: R, steps_max: u64) -> Source<R> {
        let checksum = CHECKSUM.digest();
        let templates = BTreeMap::new();
        Source { reader, checksum, steps: 0, steps_max, unsupported: None, is_valkey: false, templates }
    }

    /// Sets whether the bytes have one of the formats that only Valkey writes, from version 9 on.
    pub fn set_valkey(&mut self, is_valkey: bool) {
        self.is_valkey = is_valkey;
    }

    /// See [`Source::set_valkey`].
    pub fn is_valkey(&self) -> bool {
        self.is_valkey
    }

    /// The reader.
    pub fn get_ref(&self) -> &R {
        &self.reader
    }

    pub(crate) fn steps(&self) -> u64 {
        self.steps
    }

    pub(super) fn spend(&mut self, steps: usize) -> Result<(), String> {
        self.steps = self.steps.saturating_add(steps as u64);
        (self.steps <= self.steps_max).then_some(()).ok_or_else(|| "the value is too large".into())
    }

    /// Records why the current value cannot be stored, unless a reason has already been recorded.
    pub(super) fn note_unsupported(&mut self, why: String) {
        self.unsupported.get_or_insert(why);
    }

    pub(super) fn is_unsupported(&self) -> bool {
        self.unsupported.is_some()
    }

    pub(super) fn take_unsupported(&mut self) -> Option<String> {
        self.unsupported.take()
    }

    /// The next bytes.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], String> {
        let mut bytes = [0; N];
        self.reader.read_exact(&mut bytes).map_err(|error| failed(&error))?;
        self.checksum.update(&bytes);
        Ok(bytes)
    }

    pub(super) fn bytes(&mut self, length: u64) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        let mut left = length;
        while left > 0 {
            let part = left.min(STRING_BYTES_MAX);
            bytes.clear();
            let read = self.reader.by_ref().take(part).read_to_end(&mut bytes);
            if read.map_err(|error| failed(&error))? as u64 != part {
                return Err(format!("the Redis dump is cut off in a string of {length} bytes"));
            }
            self.checksum.update(&bytes);
            left -= part;
        }
        Ok(if self.keeps(length) { bytes } else { Vec::new() })
    }

    /// Whether a string is short enough to be kept. If not, it is read as an empty one, and its value is unsupported.
    fn keeps(&mut self, length: u64) -> bool {
        if length > STRING_BYTES_MAX {
            self.note_unsupported(format!("a string has {length} bytes, at most {VALUE_BYTES_MAX}"));
        }
        length <= STRING_BYTES_MAX
    }

    /// The next byte.
    pub fn byte(&mut self) -> Result<u8, String> {
        self.array().map(|[byte]| byte)
    }

    /// A Unix time. Redis writes -1 for none.
    pub fn time_ms(&mut self) -> Result<u64, String> {
        Ok(i64::from_le_bytes(self.array()?).max(0) as u64)
    }

    fn length_or_encoding(&mut self) -> Result<Length, String> {
        Ok(Length::Plain(match self.byte()? {
            short @ ..0x40 => short.into(),
            high @ 0x40..0x80 => u16::from_be_bytes([high & 0x3f, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            other => return Ok(Length::Special(other)),
        }))
    }

    /// A length, or any other unsigned number.
    pub fn length(&mut self) -> Result<u64, String> {
        match self.length_or_encoding()? {
            Length::Plain(length) => Ok(length),
            Length::Special(_) => Err(damaged("a length has an unknown encoding")),
        }
    }

    /// Reads past some numbers.
    pub fn skip_lengths(&mut self, count: usize) -> Result<(), String> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    /// A string in any of its encodings.
    pub fn string(&mut self) -> Result<Vec<u8>, String> {
        let integer: i32 = match self.length_or_encoding()? {
            Length::Plain(length) => return self.bytes(length),
            Length::Special(0xc0) => i8::from_le_bytes(self.array()?).into(),
            Length::Special(0xc1) => i16::from_le_bytes(self.array()?).into(),
            Length::Special(0xc2) => i32::from_le_bytes(self.array()?),
            Length::Special(0xc3) => return self.compressed(),
            Length::Special(_) => return Err(damaged("a string has an unknown encoding")),
        };
        Ok(integer.to_string().into_bytes())
    }

    fn compressed(&mut self) -> Result<Vec<u8>, String> {
        let stored = self.length()?;
        let length = self.length()?;
        let stored = self.bytes(stored)?;
        if !self.keeps(length) {
            return Ok(Vec::new());
        }
        self.spend(length as usize / 4)?;
        let bytes = lzf::decompress(&stored, length as usize).ok();
        let bytes = bytes.filter(|bytes| bytes.len() as u64 == length);
        bytes.ok_or_else(|| damaged("a string cannot be decompressed"))
    }

    /// Verifies the checksum of a file, which is 0 if Redis ran with `rdbchecksum no`, and that no data follows.
    pub fn finish(&mut self, has_checksum: bool) -> Result<(), String> {
        let computed = self.checksum.clone().finalize();
        if has_checksum && ![0, computed].contains(&u64::from_le_bytes(self.array()?)) {
            return Err(damaged("its checksum is wrong"));
        }

        let mut rest = Vec::new();
        let read = self.reader.by_ref().take(END_MARK_BYTES as u64 + 1).read_to_end(&mut rest);
        read.map_err(|error| failed(&error))?;
        match &rest[..] {
            [] => Ok(()),
            // Redis ends a dump that it streams with a random mark, which `redis-cli --rdb -` keeps.
            mark if mark.len() == END_MARK_BYTES && mark.iter().all(u8::is_ascii_hexdigit) => Ok(()),
            [b'*', ..] | [b'#', b'T', b'S', b':', ..] => {
                Err("commands follow the dump, so this is an append-only file; start redis-server on it, and use `redis-cli --rdb dump.rdb`".into())
            }
            _ => Err(damaged("it has bytes after its end")),
        }
    }
}
