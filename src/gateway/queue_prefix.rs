//! The values of `--redis-redeliver`.

use std::fmt;
use std::str::FromStr;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_redis::database;

/// Some lists that are job queues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueuePrefix {
    /// The lists whose names begin with this, in every database.
    Name(String),
    /// All lists of a database.
    Database(u8),
}

impl QueuePrefix {
    /// What the names of the queues in a database begin with. `None`: it has none.
    pub fn within(&self, db: u8) -> Option<&[u8]> {
        match self {
            QueuePrefix::Name(name) => Some(name.as_bytes()),
            QueuePrefix::Database(own) => (*own == db).then_some(b""),
        }
    }

    /// Whether this is `celery`, which also stands for Celery's named queues. Those can have any name.
    pub fn is_celery(&self) -> bool {
        matches!(self, QueuePrefix::Name(name) if name == "celery")
    }

    /// What to write instead, if this looks like a database without its `db=`, or like a switch.
    pub fn mistake(&self) -> Option<String> {
        let QueuePrefix::Name(name) = self else { return None };
        let name = name.to_ascii_lowercase();
        let number = ["db", "database=", "database"].iter().find_map(|word| name.strip_prefix(word)).unwrap_or(&name);
        if let Some(db) = (0..database::COUNT).find(|db| db.to_string() == number) {
            return Some(format!("write db={db} for that database"));
        }

        match name.as_str() {
            "false" | "off" | "no" | "never" | "disabled" => Some("write none to cover no list".into()),
            "true" | "on" | "yes" | "all" | "always" | "auto" | "enabled" => {
                Some("leave the flag out to cover Celery, Sidekiq and RQ".into())
            }
            _ => None,
        }
    }
}

impl FromStr for QueuePrefix {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<QueuePrefix, Self::Err> {
        if let Some(db) = text.to_ascii_lowercase().strip_prefix("db=") {
            database::parse(db.as_bytes()).map(QueuePrefix::Database).map_err(|_| "the database must be 0 to 15")
        } else if text.is_empty() {
            Err("an empty prefix would cover all lists; name a prefix such as celery, or a database as db=N")
        } else if text.len() > KEY_BYTES_MAX {
            Err("no key is that long")
        } else if text.contains(|char: char| char == '*' || char.is_whitespace()) {
            Err("a prefix has no * and no spaces; separate several by commas, as in celery,queue:")
        } else {
            Ok(QueuePrefix::Name(text.into()))
        }
    }
}

/// The form that the flag takes.
impl fmt::Display for QueuePrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            QueuePrefix::Name(name) => f.write_str(name),
            QueuePrefix::Database(db) => write!(f, "db={db}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_covers_every_database() {
        let [name, database] = ["queue:", "DB=3"].map(|text| text.parse::<QueuePrefix>().unwrap());
        assert_eq!([name.within(0), name.within(3)], [Some(&b"queue:"[..]); 2]);
        assert_eq!([database.within(0), database.within(3)], [None, Some(&b""[..])]);
        assert_eq!(format!("{name},{database}"), "queue:,db=3");
    }

    #[test]
    fn only_databases_and_switches_look_like_mistakes() {
        let mistake = |text: &str| text.parse::<QueuePrefix>().unwrap().mistake();
        for (text, advice) in [("db1", "db=1"), ("DB0", "db=0"), ("15", "db=15"), ("off", "none"), ("on", "leave")] {
            assert!(mistake(text).is_some_and(|mistake| mistake.contains(advice)), "{text}");
        }
        for text in ["db=1", "db1:", "db16", "db", "online", "default", "celery"] {
            assert_eq!(mistake(text), None, "{text}");
        }
    }

    #[test]
    fn a_value_that_would_mislead_is_refused() {
        for text in ["", "queue:*", "celery queue:", " queue:", "db=16", "db=", "db=-1", &"q".repeat(1 << 20)] {
            assert!(text.parse::<QueuePrefix>().is_err(), "{text:.20}");
        }
    }
}
