//! Values in the binary format of Redis (RDB), as dump files, DUMP and RESTORE have them.
//!
//! Any version is read, because a new one only adds tags, and an unknown tag is refused. The `rdb` crate is not used
//! because it skips streams.
//!
//! * `source`: lengths, strings and the checksum. `packed`: the compact encodings of small collections.
//! * `values`: reads each type. `write`: writes it.
//!
//! Not here: the rest of a dump file (`synod import`).

mod packed;
mod source;
mod values;
mod write;

pub use source::{Source, damaged};
pub use values::{ValueError, read_template, read_value, skip_module_data};
pub use write::LIBRARY;
pub(crate) use write::payload_of_libraries;
pub(crate) use write::{expiring_hash_payload, payload};

use crc::{CRC_64_REDIS, Crc, Table};

static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The first version of the format that only Valkey writes.
const VALKEY_VERSION: u16 = 80;
/// Valkey's tag for a hash with field TTLs. Redis has used it only in the release candidates of 7.4, with this version.
const VALKEY_EXPIRING_HASH: u8 = 22;
const REDIS_7_4_VERSION: u16 = 12;

/// The type and value in a reply of DUMP. `None`: its checksum is wrong.
pub(crate) fn verified(payload: &[u8], steps_max: u64) -> Option<Source<&[u8]>> {
    let (summed, checksum) = payload.split_last_chunk()?;
    let (value, version) = summed.split_last_chunk()?;
    let version = u16::from_le_bytes(*version);

    // RedisShake marks every payload as version 6, so a low version does not rule out Valkey.
    let is_hash_of_valkey = value.first() == Some(&VALKEY_EXPIRING_HASH) && version != REDIS_7_4_VERSION;
    let mut source = Source::new(value, steps_max);
    source.set_valkey(version >= VALKEY_VERSION || is_hash_of_valkey);
    (CHECKSUM.checksum(summed) == u64::from_le_bytes(*checksum)).then_some(source)
}
