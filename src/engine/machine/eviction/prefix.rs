//! One value of `--evict`.

use crate::kv::command::KEY_BYTES_MAX;
use crate::kv::{databases, lock};
use std::fmt;
use std::str::FromStr;

/// What precedes a prefix that must be taken as it is.
const LITERAL: &str = "db=0:";

/// A prefix whose keys are a cache. It covers no lock, and lies within one Redis database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CachePrefix(String, Spelling);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Spelling {
    Plain,
    /// It would mean something else without [`LITERAL`].
    Literal,
    /// The operator has clearly meant something other than a prefix, so the value covers no key.
    Mistake,
}

impl CachePrefix {
    /// What the stored keys begin with.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// If the value is clearly a mistake: what to write instead.
    pub fn mistake(&self) -> Option<String> {
        if self.1 != Spelling::Mistake {
            return None;
        }
        let text = &self.0;
        let advice = advice(text)?;
        Some(format!("{advice}, or write {LITERAL}{text} for the keys that begin with {text:?}"))
    }

    pub(super) fn covers(&self, key: &[u8]) -> bool {
        self.1 != Spelling::Mistake && key.starts_with(self.as_bytes())
    }
}

/// The likely correction, if `text` is a database without its `db=`, a switch, or an eviction policy of Redis.
fn advice(text: &str) -> Option<String> {
    let text = text.to_ascii_lowercase();
    let is_one_of = |words: &str| words.split(' ').any(|word| word == text);
    let number = ["db", "database=", "database"].iter().find_map(|word| text.strip_prefix(word)).unwrap_or(&text);

    match (0..databases::COUNT).find(|db| db.to_string() == number) {
        Some(0) => Some("name a prefix in database 0, such as cache:".into()),
        Some(db) => Some(format!("write db={db} for that database")),
        None if is_one_of("false off no none never disabled noeviction") => Some("leave the flag out".into()),
        None => is_one_of(
            "true on yes all always auto enabled lru lfu allkeys-lru allkeys-lfu allkeys-lrm allkeys-random \
             volatile-lru volatile-lfu volatile-lrm volatile-random volatile-ttl",
        )
        .then(|| "name the cache, such as db=1 or cache:".into()),
    }
}

impl FromStr for CachePrefix {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<CachePrefix, Self::Err> {
        let (text, spelling) = if let Some(literal) = text.strip_prefix(LITERAL) {
            let is_ambiguous = advice(literal).is_some() || literal.to_ascii_lowercase().starts_with("db=");
            (literal, if is_ambiguous { Spelling::Literal } else { Spelling::Plain })
        } else if let Some(db) = text.to_ascii_lowercase().strip_prefix("db=") {
            let db = db.parse().ok().filter(|db| (1..databases::COUNT).contains(db));
            let db = db.ok_or("the database must be 1 to 15; in database 0, name a prefix such as cache:")?;
            return Ok(CachePrefix(String::from_utf8_lossy(databases::prefix(db)).into(), Spelling::Plain));
        } else if advice(text).is_some() {
            (text, Spelling::Mistake)
        } else {
            (text, Spelling::Plain)
        };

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
            Ok(CachePrefix(text.into(), spelling))
        }
    }
}

/// The form that the flag takes.
impl fmt::Display for CachePrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match databases::split(self.as_bytes()) {
            (db, []) => write!(f, "db={db}"),
            _ if self.1 == Spelling::Literal => write!(f, "{LITERAL}{}", self.0),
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
    fn mistakes_cover_nothing_unless_forced() {
        for (texts, advice) in [
            (&["2", "db2", "DB2", "database=2"][..], "write db=2 for"),
            (&["15"], "write db=15 for"),
            (&["0", "db0"], "a prefix in database 0"),
            (&["off", "False", "noeviction"], "leave the flag out"),
            (&["true", "ON", "allkeys-lru", "allkeys-random", "volatile-lru", "volatile-ttl"], "such as db=1"),
        ] {
            for text in texts {
                let [given, forced] = ["", "db=0:"].map(|mark| format!("{mark}{text}").parse::<CachePrefix>().unwrap());
                let key = format!("{text}-session");
                let words = given.mistake().unwrap();
                assert!(words.contains(advice) && words.contains(&format!("write {forced} for")), "{words}");
                assert!(!given.covers(key.as_bytes()) && given.to_string() == *text, "{text}");
                assert!(forced.covers(key.as_bytes()) && forced.mistake().is_none(), "{text}");
            }
        }
    }

    #[test]
    fn needless_literal_mark_is_dropped() {
        assert_eq!("db=0:cache:".parse::<CachePrefix>(), "cache:".parse());
    }

    #[test]
    fn similar_prefixes_are_no_mistakes() {
        for text in ["16", "01", "2:", "2024", "db1:", "db16", "db", "online", "true/", "volatile:"] {
            assert!(text.parse::<CachePrefix>().unwrap().covers(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn refusals_name_their_cause() {
        for (texts, cause) in [
            (&["db=0", "DB=16", "db=", "db=1 db=2"][..], "1 to 15"),
            (&["", "db=0:"], "all keys"),
            (&[&"x".repeat(1025)], "long"),
            (&[" db=1", "a: b:", "a\u{1b}"], "spaces"),
            (&["*", "cache:*"], "pattern"),
            (&["l", "db=0:lock", "lock/", "lock/a", "lock-", "lock-queue/a"], "locks"),
            (&["_", "__db1", "__db15__"], "databases"),
        ] {
            for text in texts {
                assert!(text.parse::<CachePrefix>().is_err_and(|error| error.contains(cause)), "{text:?}");
            }
        }
    }
}
