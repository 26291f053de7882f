//! The bytes of a Redis dump: its lengths and strings, and the checksum of all that was read.

use crc::{CRC_64_REDIS, Crc, Digest};
use std::io::{self, BufRead, Read};

/// Longest string. This exceeds the limit of a value, because one string may pack several.
const STRING_BYTES_MAX: u64 = 64 << 20;

static CHECKSUM: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);

pub(super) fn damaged(what: &str) -> String {
    format!("the Redis dump is damaged: {what}")
}

fn failed(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => "the Redis dump is cut off".into(),
        _ => error.to_string(),
    }
}

pub(super) struct Source<R> {
    reader: R,
    checksum: Digest<'static, u64>,
}

/// A length, or in its place the number of a special encoding of a string.
enum Length {
    Plain(u64),
    Special(u8),
}

impl<R: BufRead> Source<R> {
    pub(super) fn new(reader: R) -> Source<R> {
        Source {
            reader,
            checksum: CHECKSUM.digest(),
        }
    }

    pub(super) fn get_ref(&self) -> &R {
        &self.reader
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], String> {
        let mut bytes = [0; N];
        self.reader.read_exact(&mut bytes).map_err(|error| failed(&error))?;
        self.checksum.update(&bytes);
        Ok(bytes)
    }

    pub(super) fn bytes(&mut self, length: u64) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        let read = self
            .reader
            .by_ref()
            .take(bounded(length)? as u64)
            .read_to_end(&mut bytes);
        if read.map_err(|error| failed(&error))? as u64 != length {
            return Err(failed(&io::ErrorKind::UnexpectedEof.into()));
        }
        self.checksum.update(&bytes);
        Ok(bytes)
    }

    pub(super) fn byte(&mut self) -> Result<u8, String> {
        self.array().map(|[byte]| byte)
    }

    /// A Unix time. Redis writes -1 for none.
    pub(super) fn time_ms(&mut self) -> Result<u64, String> {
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

    pub(super) fn length(&mut self) -> Result<u64, String> {
        match self.length_or_encoding()? {
            Length::Plain(length) => Ok(length),
            Length::Special(_) => Err(damaged("a length has an unknown encoding")),
        }
    }

    pub(super) fn skip_lengths(&mut self, count: usize) -> Result<(), String> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    pub(super) fn string(&mut self) -> Result<Vec<u8>, String> {
        let integer: i32 = match self.length_or_encoding()? {
            Length::Plain(length) => return self.bytes(length),
            Length::Special(0xc0) => i8::from_le_bytes(self.array()?).into(),
            Length::Special(0xc1) => i16::from_le_bytes(self.array()?).into(),
            Length::Special(0xc2) => i32::from_le_bytes(self.array()?),
            Length::Special(0xc3) => {
                let (stored, length) = (self.length()?, bounded(self.length()?)?);
                let bytes = lzf::decompress(&self.bytes(stored)?, length)
                    .ok()
                    .filter(|bytes| bytes.len() == length);
                return bytes.ok_or_else(|| damaged("a string cannot be decompressed"));
            }
            Length::Special(_) => return Err(damaged("a string has an unknown encoding")),
        };
        Ok(integer.to_string().into_bytes())
    }

    /// Verifies the checksum, which is 0 if Redis ran with `rdbchecksum no`, and that nothing follows.
    pub(super) fn finish(&mut self, has_checksum: bool) -> Result<(), String> {
        let computed = self.checksum.clone().finalize();
        if has_checksum && ![0, computed].contains(&u64::from_le_bytes(self.array()?)) {
            return Err(damaged("its checksum is wrong"));
        }
        match self.reader.fill_buf().map_err(|error| failed(&error))? {
            [] => Ok(()),
            [b'*', ..] => {
                Err("commands follow the dump, so this is an append-only file; use `redis-cli --rdb dump.rdb`".into())
            }
            _ => Err(damaged("it has bytes after its end")),
        }
    }
}

fn bounded(length: u64) -> Result<usize, String> {
    match length {
        ..=STRING_BYTES_MAX => Ok(length as usize),
        _ => Err(format!(
            "a string has {length} bytes, at most {}",
            crate::kv::command::VALUE_BYTES_MAX
        )),
    }
}
