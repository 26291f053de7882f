//! Databases as key prefixes: database n > 0 holds the keys that begin with `__dbN__:`.

use crate::error::{self, Error};
use crate::number;
use bytes::Bytes;

/// The number of databases.
pub const COUNT: u8 = 16;

#[rustfmt::skip]
const PREFIXES: [&str; COUNT as usize] = [
    "", "__db1__:", "__db2__:", "__db3__:", "__db4__:", "__db5__:", "__db6__:", "__db7__:", "__db8__:", "__db9__:",
    "__db10__:", "__db11__:", "__db12__:", "__db13__:", "__db14__:", "__db15__:",
];

/// The number of a database, as SELECT takes it.
pub fn parse(word: &[u8]) -> Result<u8, Error> {
    let number = i32::try_from(number::integer(word)?)
        .map_err(|_| Error::new("ERR value is out of range, value must between -2147483648 and 2147483647"))?;
    u8::try_from(number)
        .ok()
        .filter(|db| *db < COUNT)
        .ok_or(error::DATABASE)
}

/// The prefix of a database below [`COUNT`].
pub fn prefix(db: u8) -> &'static [u8] {
    PREFIXES[usize::from(db)].as_bytes()
}

/// The key under which the store keeps `key` of a database.
pub fn stored_key(db: u8, key: &Bytes) -> Bytes {
    if db == 0 {
        key.clone()
    } else {
        [prefix(db), key].concat().into()
    }
}

/// The database of a stored key, and the key's name there.
pub fn split(stored: &[u8]) -> (u8, &[u8]) {
    if !stored.starts_with(b"__db") {
        return (0, stored);
    }
    let found = (1..COUNT).find_map(|db| Some((db, stored.strip_prefix(prefix(db))?)));
    found.unwrap_or((0, stored))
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
