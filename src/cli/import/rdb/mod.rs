//! The keys of a dump (RDB) of Redis or Valkey.
//!
//! Not here: the encodings of values ([`synod_redis::rdb`]), and leaving out expired keys (`expired`).

mod append_only;
#[cfg(test)]
mod tests;

pub(super) use append_only::whole_base;

use super::input::Leniency;
use super::unsupported::{NAMED_MAX, Unsupported};
use crate::collection_writes::entry::Entry;
use std::io::BufRead;
use synod_command::console::counted;
use synod_command::render::quote;
use synod_proto::kv::Ttl;
use synod_redis::dump::Content;
use synod_redis::lua::functions::parse_header;
use synod_redis::rdb::{self, Source, ValueError};
use synod_redis::{DATE_MS_MAX, database};

/// The first format with a checksum.
const CHECKSUM_VERSION: u32 = 5;

/// Bytes from this one on begin a record other than a key.
const OPCODE_MIN: u8 = 0xe0;
/// Redis 8.12 must not evict the next key. The record has no content.
const NO_EVICT: u8 = 0xf1;
const HASH_TEMPLATE: u8 = 0xf2;
const SLOT_INFO: u8 = 0xf4;
const MODULE_DATA: u8 = 0xf7;
const IDLE_TIME: u8 = 0xf8;
const FREQUENCY: u8 = 0xf9;
const METADATA: u8 = 0xfa;
const TABLE_SIZES: u8 = 0xfb;
const EXPIRES_MS: u8 = 0xfc;
const EXPIRES_SECONDS: u8 = 0xfd;
const SELECT: u8 = 0xfe;
const END: u8 = 0xff;

/// KeyDB writes this metadata after a key, for each of its fields or members that has a TTL.
const KEYDB_MEMBER_TTL: &[u8] = b"keydb-subexpire-key";

/// Whether a file with these first bytes is a dump.
pub(super) fn begins_with(head: &[u8]) -> bool {
    matches!(head, [b'R', b'E', b'D', b'I', b'S', b'0'..=b'9', b'0'..=b'9', ..]) || head.starts_with(b"VALKEY0")
}

/// The quoted name of a library. If Synod would refuse the library, its beginning stands for the name.
fn library_name(text: &[u8]) -> String {
    let name = parse_header(text).map_or(&text[..text.len().min(40)], |(name, _)| name);
    quote(name)
}

/// What follows the records between two keys.
#[derive(Clone, Copy)]
enum Next {
    Key { tag: u8, expires_ms: Option<u64> },
    End,
}

/// The records between two keys.
struct Gap {
    /// Whether the key before them has members with KeyDB's TTLs.
    has_member_ttls: bool,
    next: Next,
}

pub(super) struct Dump<R> {
    source: Source<R>,
    version: u32,
    db: u64,
    /// The number of the last key, counting those that were left out.
    number: u64,
    /// The quoted names of the first libraries of functions, which only a node can load.
    libraries: Vec<String>,
    modules: u64,
    unsupported: Unsupported,
    /// Whether the dump may be the base of an append-only directory.
    may_be_base: bool,
    /// What follows the last key that was read. `None`: there was none.
    next: Option<Next>,
    has_ended: bool,
}

impl<R: BufRead> Dump<R> {
    /// Begins to read a dump.
    pub(super) fn new(reader: R, leniency: Leniency) -> Result<Dump<R>, String> {
        let mut source = Source::new(reader, u64::MAX);
        let head: [u8; 9] = source.array()?;
        source.set_valkey(head.starts_with(b"VALKEY"));
        let digits = head.strip_prefix(b"VALKEY").unwrap_or(&head[5..]);
        let version = str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());

        Ok(Dump {
            source,
            version: version.ok_or_else(|| rdb::damaged("its version is not a number"))?,
            db: 0,
            number: 0,
            libraries: Vec::new(),
            modules: 0,
            unsupported: Unsupported::new(leniency.skips_unsupported),
            may_be_base: leniency.takes_part,
            next: None,
            has_ended: false,
        })
    }

    pub(super) fn get_ref(&self) -> &R {
        self.source.get_ref()
    }

    /// Whether all keys were read.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// The warnings about what the import has left out.
    pub(super) fn warnings(&self) -> Vec<String> {
        let modules = (self.modules > 0)
            .then(|| format!("left out {} that Redis modules had saved", counted(self.modules, "record")));

        let libraries = (!self.libraries.is_empty()).then(|| {
            let names = self.libraries.join(", ");
            format!(
                "left out the libraries of Redis Functions ({names}): copy them with FUNCTION DUMP and FUNCTION RESTORE"
            )
        });

        self.unsupported.warnings().into_iter().chain(modules).chain(libraries).collect()
    }

    /// The next key and its number; `None` at the end, once the checksum is verified.
    pub(super) fn next(&mut self) -> Result<Option<(u64, Entry)>, String> {
        let after_key = |number: u64, why: String| format!("after key {number}: {why}");
        if self.next.is_none() {
            self.next = Some(self.read_gap().map_err(|why| after_key(0, why))?.next);
        }

        while let Some(Next::Key { tag, expires_ms }) = self.next {
            self.number += 1;
            let number = self.number;
            let name = self.source.string().map_err(|why| format!("key {number}: {why}"))?;
            let failed = |why: String| format!("key {number} ({}): {why}", quote(&name[..name.len().min(100)]));
            let content = match rdb::read_value(&mut self.source, tag) {
                Ok(content) => Ok(content),
                Err(ValueError::Unsupported(why)) => Err(why),
                Err(fatal) => return Err(failed(fatal.to_string())),
            };
            let mut entry = content.and_then(|content| self.entry(&name, content, expires_ms));

            // A key is complete only with the records after it.
            let gap = self.read_gap().map_err(|why| after_key(number, why))?;
            self.next = Some(gap.next);
            if gap.has_member_ttls {
                entry = Err("its members have TTLs of KeyDB, and would never expire here".into());
            }

            match entry {
                Ok(entry) => return Ok(Some((number, entry))),
                Err(why) => self.unsupported.leave_out(&failed(why))?,
            }
        }

        if !self.has_ended {
            self.has_ended = true;
            self.source.finish(self.version >= CHECKSUM_VERSION).map_err(|why| after_key(self.number, why))?;
        }
        Ok(None)
    }

    /// The error says why Synod cannot store the key.
    fn entry(&self, name: &[u8], content: Content, expires_ms: Option<u64>) -> Result<Entry, String> {
        let db = u8::try_from(self.db).ok().filter(|db| *db < database::COUNT);
        let db = db.ok_or_else(|| format!("it is in database {}, and Synod has {}", self.db, database::COUNT))?;
        if let (0, other @ 1..) = (db, database::split(name).0) {
            return Err(format!("it is in database 0, but Synod keeps the keys of database {other} under such names"));
        }

        let entry = Entry {
            // An empty name is refused, and must not become the prefix of its database.
            key: [if name.is_empty() { b"" } else { database::prefix(db) }, name].concat().into(),
            content,
            ttl: expires_ms.map_or(Ttl::Never, |time| Ttl::At(time.min(DATE_MS_MAX))),
        };
        entry.check()?;
        Ok(entry)
    }

    /// Reads up to the next key, including the tag of its type, or up to the checksum.
    fn read_gap(&mut self) -> Result<Gap, String> {
        let mut expires_ms = None;
        let mut has_member_ttls = false;
        loop {
            let source = &mut self.source;
            match source.byte()? {
                EXPIRES_MS => expires_ms = Some(source.time_ms()?),
                EXPIRES_SECONDS => expires_ms = Some(1000 * u64::from(u32::from_le_bytes(source.array()?))),
                SELECT => self.db = source.length()?,
                IDLE_TIME => source.skip_lengths(1)?,
                TABLE_SIZES => source.skip_lengths(2)?,
                SLOT_INFO => source.skip_lengths(3)?,
                FREQUENCY => _ = source.byte()?,
                METADATA => {
                    let name = source.string()?;
                    let value = source.string()?;
                    has_member_ttls |= name == KEYDB_MEMBER_TTL;
                    let is_base = name == b"aof-base" && value == b"1";
                    if is_base && !self.may_be_base {
                        return Err(append_only::LONE_BASE.into());
                    }
                }
                rdb::LIBRARY => {
                    let text = source.string()?;
                    if !self.unsupported.is_skipped() {
                        return Err(format!(
                            "the dump has the function library {}, which an import cannot load. Copy the libraries with \
                             FUNCTION DUMP and FUNCTION RESTORE, and add --skip-unsupported to import the keys",
                            library_name(&text)
                        ));
                    }
                    if self.libraries.len() < NAMED_MAX {
                        self.libraries.push(library_name(&text));
                    }
                }
                MODULE_DATA => {
                    rdb::skip_module_data(source)?;
                    self.modules += 1;
                }
                HASH_TEMPLATE if !source.is_valkey() => rdb::read_template(source)?,
                NO_EVICT if !source.is_valkey() => {}
                END => return Ok(Gap { has_member_ttls, next: Next::End }),
                opcode @ OPCODE_MIN.. => {
                    return Err(format!(
                        "the Redis dump has a record that Synod does not know ({opcode}) and so cannot read past, or is \
                         damaged; copy the keys with MIGRATE instead"
                    ));
                }
                tag => return Ok(Gap { has_member_ttls, next: Next::Key { tag, expires_ms } }),
            }
        }
    }
}
