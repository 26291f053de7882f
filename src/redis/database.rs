//! Databases as key prefixes: database n > 0 holds the keys that begin with `__dbN__:`.

use crate::error::{self, Error};
use crate::number;
use bytes::Bytes;
use synod_proto::kv::command::KEY_BYTES_MAX;

pub use synod_engine::kv::databases::{COUNT, LIBRARIES, owner, prefix, split};

/// The number of a database, as SELECT takes it.
pub fn parse(word: &[u8]) -> Result<u8, Error> {
    let number = i32::try_from(number::integer(word)?)
        .map_err(|_| Error::new("ERR value is out of range, value must between -2147483648 and 2147483647"))?;
    u8::try_from(number).ok().filter(|db| *db < COUNT).ok_or(error::DATABASE)
}

/// Whether a Redis client of a database can have a key of this name. In database 0, the name must not lead into another.
#[inline]
pub fn can_hold(db: u8, name: &[u8]) -> bool {
    is_storable(db, name) && (db > 0 || split(name).0 == 0)
}

/// Whether the stored key for a name has a valid length.
#[inline]
pub(crate) fn is_storable(db: u8, name: &[u8]) -> bool {
    !name.is_empty() && prefix(db).len() + name.len() <= KEY_BYTES_MAX
}

/// The key under which the store keeps `key` of a database.
#[inline]
pub fn stored_key(db: u8, key: &Bytes) -> Bytes {
    if db == 0 { key.clone() } else { [prefix(db), key].concat().into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_key_names_its_database() {
        for db in 0..COUNT {
            assert_eq!(split(&stored_key(db, &"k".into())), (db, &b"k"[..]));
        }
        assert_eq!(split(b"__db16__:k"), (0, &b"__db16__:k"[..]));
    }
}
