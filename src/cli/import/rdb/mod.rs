//! The keys of a Redis dump (RDB), up to format 12 of Redis 7.4.
//!
//! The `rdb` crate is not used because it skips streams.
//!
//! * `source`: lengths, strings and the checksum. `packed`: the compact encodings of small collections. `values`: the
//!   types.

mod packed;
mod source;
#[cfg(test)]
mod tests;
mod values;

use super::entry::{Content, Entry};
use crate::command::render::quote;
use crate::console::counted;
use crate::kv::Ttl;
use source::Source;
use std::io::BufRead;
use synod_redis::database;

const VERSION_MAX: u32 = 12;
/// The first format with a checksum.
const CHECKSUM_VERSION: u32 = 5;

const SLOT_INFO: u8 = 0xf4;
const FUNCTION: u8 = 0xf5;
const MODULE_DATA: u8 = 0xf7;
const IDLE_TIME: u8 = 0xf8;
const FREQUENCY: u8 = 0xf9;
const METADATA: u8 = 0xfa;
const TABLE_SIZES: u8 = 0xfb;
const EXPIRES_MS: u8 = 0xfc;
const EXPIRES_SECONDS: u8 = 0xfd;
const SELECT: u8 = 0xfe;
const END: u8 = 0xff;

/// Whether a file with these first bytes is a dump.
pub(super) fn begins_with(head: &[u8]) -> bool {
    matches!(head, [b'R', b'E', b'D', b'I', b'S', b'0'..=b'9', b'0'..=b'9', ..])
}

pub(super) struct Dump<R> {
    source: Source<R>,
    version: u32,
    db: u8,
    /// The number of the last key, counting those that have expired.
    number: u64,
    now_unix_ms: u64,
    expired: u64,
    functions: u64,
    has_ended: bool,
}

impl<R: BufRead> Dump<R> {
    /// Keys that have expired at `now_unix_ms` are left out.
    pub(super) fn new(reader: R, now_unix_ms: u64) -> Result<Dump<R>, String> {
        let mut source = Source::new(reader);
        let head: [u8; 9] = source.array()?;
        let version = str::from_utf8(&head[5..]).ok().and_then(|digits| digits.parse().ok());
        match version.ok_or_else(|| source::damaged("its version is not a number"))? {
            version @ ..=VERSION_MAX => Ok(Dump {
                source,
                version,
                db: 0,
                number: 0,
                now_unix_ms,
                expired: 0,
                functions: 0,
                has_ended: false,
            }),
            version => Err(format!(
                "this Redis dump has format {version}; import reads those up to {VERSION_MAX} (Redis 7.4)"
            )),
        }
    }

    pub(super) fn get_ref(&self) -> &R {
        self.source.get_ref()
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let left_out = [
            (self.expired, "key", "had expired"),
            (self.functions, "Redis function set", "cannot run here"),
        ];
        let left_out = left_out.into_iter().filter(|(count, ..)| *count > 0);
        left_out
            .map(|(count, what, why)| format!("left out {} that {why}", counted(count, what)))
            .collect()
    }

    /// The next key and its number; `None` at the end, once the checksum is verified.
    pub(super) fn next(&mut self) -> Result<Option<(u64, Entry)>, String> {
        while let Some((tag, expires_ms)) = self
            .next_type()
            .map_err(|why| format!("after key {}: {why}", self.number))?
        {
            self.number += 1;
            let name = self
                .source
                .string()
                .map_err(|why| format!("key {}: {why}", self.number))?;
            let failed = |why: String| format!("key {} ({}): {why}", self.number, quote(&name[..name.len().min(100)]));
            let content: Content = values::read(&mut self.source, tag).map_err(failed)?;
            if expires_ms.is_some_and(|time| time <= self.now_unix_ms) {
                self.expired += 1;
                continue;
            }
            let key = [database::prefix(self.db), &name].concat().into();
            let entry = Entry {
                key,
                content,
                ttl: expires_ms.map_or(Ttl::Never, Ttl::At),
            };
            return entry.check().map_err(failed).map(|()| Some((self.number, entry)));
        }
        Ok(None)
    }

    /// Reads up to the next key. Returns the tag of its type, and when it expires.
    fn next_type(&mut self) -> Result<Option<(u8, Option<u64>)>, String> {
        let mut expires_ms = None;
        while !self.has_ended {
            let source = &mut self.source;
            match source.byte()? {
                EXPIRES_MS => expires_ms = Some(source.time_ms()?),
                EXPIRES_SECONDS => expires_ms = Some(1000 * u64::from(u32::from_le_bytes(source.array()?))),
                SELECT => {
                    let db = source.length()?;
                    let too_high = || format!("the dump uses database {db}, and Synod has {}", database::COUNT);
                    self.db = u8::try_from(db)
                        .ok()
                        .filter(|db| *db < database::COUNT)
                        .ok_or_else(too_high)?;
                }
                IDLE_TIME => source.skip_lengths(1)?,
                TABLE_SIZES => source.skip_lengths(2)?,
                SLOT_INFO => source.skip_lengths(3)?,
                FREQUENCY => _ = source.byte()?,
                METADATA => _ = (source.string()?, source.string()?),
                FUNCTION => self.functions += source.string().map(|_| 1)?,
                MODULE_DATA => return Err(values::MODULE.into()),
                END => {
                    source.finish(self.version >= CHECKSUM_VERSION)?;
                    self.has_ended = true;
                }
                tag => return Ok(Some((tag, expires_ms))),
            }
        }
        Ok(None)
    }
}
