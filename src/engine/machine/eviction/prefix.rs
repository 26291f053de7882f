//! One value of `--evict`.

use crate::kv::command::KEY_BYTES_MAX;
use crate::kv::{databases, lock};
use std::fmt;
use std::str::FromStr;

/// A prefix whose keys are a cache. It covers no lock, and lies within one Redis database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CachePrefix(String);

impl CachePrefix {
    /// What the stored keys begin with.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    pub(super) fn covers(&self, key: &[u8]) -> bool {
        key.starts_with(self.as_bytes())
    }
}

impl FromStr for CachePrefix {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<CachePrefix, Self::Err> {
        if let Some(db) = text.to_ascii_lowercase().strip_prefix("db=") {
            let db = db.parse().ok().filter(|db| (1..databases::COUNT).contains(db));
            let db = db.ok_or("the database must be 1 to 15; in database 0, name a prefix such as cache:")?;
            return Ok(CachePrefix(String::from_utf8_lossy(databases::prefix(db)).into()));
        }
        let overlaps = |own: &str| own.starts_with(text) || text.starts_with(own);
        let is_cut_from = |whole: &[u8]| whole.len() > text.len() && whole.starts_with(text.as_bytes());
        if text.is_empty() {
            Err("an empty prefix would cover all keys")
        } else if text.len() > KEY_BYTES_MAX {
            Err("no key is that long")
        } else if text.contains(|char: char| char.is_whitespace() || char.is_control()) {
            Err("a prefix cannot have spaces or control characters; separate several by commas, as in cache:,db=1")
        } else if text.contains('*') {
            Err("it must be a prefix such as cache:, and not a pattern")
        } else if overlaps(lock::PREFIX) || overlaps(lock::QUEUE_PREFIX) {
            Err("it would cover Synod's locks, which are below lock/ and lock-queue/")
        } else if (1..databases::COUNT).map(databases::prefix).any(is_cut_from) {
            Err("it would cover keys of several Redis databases; name one as db=N")
        } else {
            Ok(CachePrefix(text.into()))
        }
    }
}

/// The form that the flag takes.
impl fmt::Display for CachePrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match databases::split(self.as_bytes()) {
            (db, []) => write!(f, "db={db}"),
            _ => f.write_str(&self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_are_shown_as_given() {
        for (text, stored) in [("db=12", "__db12__:"), ("__db1__:a", "__db1__:a"), ("locks", "locks"), ("é:", "é:")] {
            let prefix: CachePrefix = text.parse().unwrap();
            assert_eq!(prefix.as_bytes(), stored.as_bytes());
            assert_eq!(prefix.to_string(), text);
        }
    }

    #[test]
    fn refusals_name_their_cause() {
        for (texts, cause) in [
            (&["db=0", "DB=16", "db=", "db=1 db=2"][..], "1 to 15"),
            (&[""], "all keys"),
            (&[&"x".repeat(1025)], "long"),
            (&[" db=1", "a: b:", "a\u{1b}"], "spaces"),
            (&["*", "cache:*"], "pattern"),
            (&["l", "lock/", "lock/a", "lock-", "lock-queue/a"], "locks"),
            (&["_", "__db1", "__db15__"], "databases"),
        ] {
            for text in texts {
                assert!(text.parse::<CachePrefix>().is_err_and(|error| error.contains(cause)), "{text:?}");
            }
        }
    }
}
