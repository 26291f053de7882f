//! What an operation needs, and what a user was granted.

use bytes::Bytes;
use std::fmt;
use std::slice;
use std::str::FromStr;
use synod_command::render::quote;
use synod_proto::kv::query::{end_of_prefix, next_key};
use synod_proto::kv::{Range, lock};

/// Longest part of a key in a message, bytes.
const SHOWN_BYTES: usize = 64;

/// What an operation needs of its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right<'a> {
    /// No user: the operation shows and changes nothing that needs protection.
    Nothing,
    /// Any user.
    User,
    /// To read this key.
    Read(&'a [u8]),
    /// To read all keys of a range.
    ReadRange(&'a Range),
    /// To write this key. Includes reading it, because a failed `cas` shows the value.
    Write(&'a [u8]),
    /// To write any key at all. For operations that belong to writes and name no key.
    WriteSome,
    /// Everything.
    Admin,
    /// To see the load and the health of the cluster, and the clients of all users.
    Monitor,
}

/// One entry in the rights of a user. The text is `own=PREFIX`, `read`, `read=PREFIX`, `write`, `write=PREFIX`,
/// `monitor` or `admin`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Grant {
    /// To read the keys that begin with a prefix.
    Read(Range),
    /// To read and write them.
    Write(Range),
    /// To read and write the keys with a prefix, the locks whose names have it, and the queues of those, in this order.
    Own(Box<[Range; 3]>),
    /// To do everything.
    Admin,
    /// To diagnose the cluster. It gives access to no key.
    Monitor,
}

impl Grant {
    /// Whether this entry alone is enough.
    pub fn permits(&self, needed: Right<'_>) -> bool {
        match (self, needed) {
            (Grant::Admin, _) | (_, Right::Nothing | Right::User) => true,
            (Grant::Read(granted) | Grant::Write(granted), Right::Read(key)) => granted.contains(key),
            (Grant::Read(granted) | Grant::Write(granted), Right::ReadRange(range)) => covers(granted, range),
            (Grant::Write(granted), Right::Write(key)) => granted.contains(key),
            (Grant::Own(owned), Right::Read(key) | Right::Write(key)) => owned.iter().any(|keys| keys.contains(key)),
            (Grant::Own(owned), Right::ReadRange(range)) => owned.iter().any(|keys| covers(keys, range)),
            (Grant::Write(_) | Grant::Own(_), Right::WriteSome) => true,
            (Grant::Monitor, _) => matches!(needed, Right::Monitor),
            (Grant::Read(_), Right::Write(_) | Right::WriteSome) | (_, Right::Admin | Right::Monitor) => false,
        }
    }

    /// The keys that this entry names, all of which it lets a user read. `admin` names none.
    pub fn readable(&self) -> &[Range] {
        match self {
            Grant::Read(keys) => slice::from_ref(keys),
            _ => self.writable(),
        }
    }

    /// The keys that this entry names and lets a user write. `admin` names none.
    pub fn writable(&self) -> &[Range] {
        match self {
            Grant::Write(keys) => slice::from_ref(keys),
            Grant::Own(owned) => &owned[..],
            Grant::Read(_) | Grant::Admin | Grant::Monitor => &[],
        }
    }

    /// What both entries permit.
    pub(super) fn shared_with(&self, other: &Grant) -> Vec<Grant> {
        match (self, other) {
            (Grant::Admin, grant) | (grant, Grant::Admin) => return vec![grant.clone()],
            (Grant::Monitor, Grant::Monitor) => return vec![Grant::Monitor],
            _ => {}
        }

        let is_writable = !self.writable().is_empty() && !other.writable().is_empty();
        let grant = if is_writable { Grant::Write } else { Grant::Read };
        let mut shared = Vec::new();
        for own in self.readable() {
            // Two prefixes have keys in common only if one covers the other.
            for others in other.readable() {
                if covers(own, others) {
                    shared.push(grant(others.clone()));
                } else if covers(others, own) {
                    shared.push(grant(own.clone()));
                }
            }
        }
        shared
    }

    /// A warning if the prefix looks like a pattern of a Redis ACL. It is valid all the same, since keys may have any bytes.
    pub fn pattern_warning(&self) -> Option<String> {
        let text = self.to_string();
        let (verb, prefix) = text.split_once('=')?;
        let first = prefix.find(['*', '?', '['])?;

        // Only a pattern that ends with its only * means the same as a prefix.
        let advice = match (prefix[..first].trim_start_matches('~'), &prefix[first..]) {
            ("", "*") => format!("for all keys, use {} alone", verb_for_all_keys(verb)),
            (meant, "*") => format!("you probably mean {}", shown(format!("{verb}={meant}").as_bytes())),
            _ => "give each prefix a right of its own".into(),
        };

        Some(format!(
            "{} covers only keys that begin with exactly {}, because a right has a prefix and not a pattern; {advice}",
            shown(text.as_bytes()),
            shown(prefix.as_bytes())
        ))
    }
}

/// `own` needs a prefix, and `write` alone covers all locks too.
fn verb_for_all_keys(verb: &str) -> &str {
    if verb == "own" { "write" } else { verb }
}

/// Whether all keys of `range` are in `granted`.
fn covers(granted: &Range, range: &Range) -> bool {
    let ends_within = granted.end.is_empty() || (!range.end.is_empty() && range.end <= granted.end);
    range.start >= granted.start && ends_within
}

impl FromStr for Grant {
    type Err = String;

    fn from_str(text: &str) -> Result<Grant, String> {
        let (verb, prefix) = match text.split_once('=') {
            None => (text, ""),
            Some((verb, "")) => {
                return Err(format!("{verb}= has no prefix; {} alone is for all keys", verb_for_all_keys(verb)));
            }
            Some((verb, prefix)) => (verb, prefix),
        };

        let keys_below = |parent: &str| Range::of_prefix(Bytes::from(format!("{parent}{prefix}")));
        match verb {
            "read" => Ok(Grant::Read(keys_below(""))),
            "write" => Ok(Grant::Write(keys_below(""))),
            "own" if !prefix.is_empty() => {
                Ok(Grant::Own(Box::new(["", lock::PREFIX, lock::QUEUE_PREFIX].map(keys_below))))
            }
            "monitor" if prefix.is_empty() => Ok(Grant::Monitor),
            "admin" if prefix.is_empty() => Ok(Grant::Admin),
            _ => Err(format!(
                "{} is not a right; rights are read=PREFIX, write=PREFIX, own=PREFIX, read, write, monitor and admin",
                quote(text.as_bytes())
            )),
        }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (verb, keys) = match self {
            Grant::Read(keys) => ("read", keys),
            Grant::Write(keys) => ("write", keys),
            Grant::Own(owned) => ("own", &owned[0]),
            Grant::Monitor => return f.write_str("monitor"),
            Grant::Admin => return f.write_str("admin"),
        };
        match &keys.start[..] {
            b"" => f.write_str(verb),
            prefix => write!(f, "{verb}={}", String::from_utf8_lossy(prefix)),
        }
    }
}

/// Ends the sentence "NAME may not …".
impl fmt::Display for Right<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Right::Nothing | Right::User => f.write_str("use this node"),
            Right::Read(key) => write!(f, "read {}", shown(key)),
            Right::ReadRange(range) => match (&range.start[..], &range.end[..]) {
                (b"", b"") => f.write_str("read all keys"),
                (start, end) if end == end_of_prefix(start) => {
                    write!(f, "read all keys with the prefix {}", shown(start))
                }
                (start, end) if end == next_key(start) => write!(f, "read {}", shown(start)),
                (start, b"") => write!(f, "read all keys from {} on", shown(start)),
                (start, end) => write!(f, "read all keys from {} to {}", shown(start), shown(end)),
            },
            Right::Write(key) => write!(f, "write {}", shown(key)),
            Right::WriteSome => f.write_str("write any key"),
            Right::Monitor => f.write_str("do this: it requires the admin right or the monitor right"),
            Right::Admin => f.write_str("do this: it requires the admin right"),
        }
    }
}

/// A key in quotes, shortened so that refusals stay small.
pub(crate) fn shown(key: &[u8]) -> String {
    match key.get(..SHOWN_BYTES) {
        Some(beginning) if key.len() > SHOWN_BYTES => format!("{}…", quote(beginning)),
        _ => quote(key),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(text: &str) -> Grant {
        text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    fn range(start: &'static str, end: &'static str) -> Range {
        Range { start: start.into(), end: end.into(), ..Range::default() }
    }

    #[test]
    fn a_prefix_covers_the_keys_and_ranges_that_begin_with_it() {
        let read = grant("read=app/");
        for (key, is_covered) in [("app/", true), ("app/x", true), ("app", false), ("apple", false), ("b", false)] {
            assert_eq!(read.permits(Right::Read(key.as_bytes())), is_covered, "{key}");
        }
        for (start, end, is_covered) in [
            ("app/", "app0", true),
            ("app/x", "app/y", true),
            ("app/x", "app0", true),
            ("app/", "", false),
            ("app/", "app1", false),
            ("app", "app0", false),
            ("", "", false),
        ] {
            let range = range(start, end);
            assert_eq!(read.permits(Right::ReadRange(&range)), is_covered, "{start} to {end}");
            assert!(grant("read").permits(Right::ReadRange(&range)));
        }
        assert!(read.permits(Right::ReadRange(&Range::of_key("app/x"))));
    }

    #[test]
    fn writing_includes_reading_and_admin_includes_everything() {
        let all = range("", "");
        let rights = [
            Right::Nothing,
            Right::User,
            Right::Read(b"app/x"),
            Right::ReadRange(&all),
            Right::Write(b"app/x"),
            Right::WriteSome,
            Right::Admin,
        ];
        let permitted = |text: &str| rights.map(|right| u8::from(grant(text).permits(right)));
        assert_eq!(permitted("read=app/"), [1, 1, 1, 0, 0, 0, 0]);
        assert_eq!(permitted("write=app/"), [1, 1, 1, 0, 1, 1, 0]);
        assert_eq!(permitted("write=other/"), [1, 1, 0, 0, 0, 1, 0]);
        assert_eq!(permitted("read"), [1, 1, 1, 1, 0, 0, 0]);
        assert_eq!(permitted("write"), [1, 1, 1, 1, 1, 1, 0]);
        assert_eq!(permitted("admin"), [1; 7]);
        assert_eq!(permitted("monitor"), [1, 1, 0, 0, 0, 0, 0]);
        let monitors = ["read", "write", "monitor", "admin"].map(|text| grant(text).permits(Right::Monitor));
        assert_eq!(monitors, [false, false, true, true]);
    }

    #[test]
    fn owner_has_the_keys_and_locks_of_the_prefix() {
        let may_write = |text, key: &str| grant(text).permits(Right::Write(key.as_bytes()));
        for key in ["shop/cart", "lock/shop/job", "lock/shop/job/17", "lock-queue/shop/job/17"] {
            assert!(may_write("own=shop/", key), "{key}");
            assert!(grant("own=shop/").permits(Right::ReadRange(&Range::of_prefix(key))), "{key}");
        }
        for key in ["shop", "lock/job", "lock/shops", "lock-queue/job/17", "lease/17"] {
            assert!(!may_write("own=shop/", key), "{key}");
        }
        assert!(!may_write("write=shop/", "lock/shop/job"));
    }

    #[test]
    fn a_right_is_read_and_shown_as_it_is_written() {
        for text in ["read", "write", "admin", "monitor", "read=app/", "write=a=b c", "own=app/"] {
            assert_eq!(grant(text).to_string(), text);
        }
        for (text, part) in [
            ("read=", "read alone is for all keys"),
            ("own=", "write alone is for all keys"),
            ("own", "is not a right"),
            ("admin=app/", "is not a right"),
            ("READ", "is not a right"),
            ("all", "rights are read=PREFIX"),
        ] {
            let error = text.parse::<Grant>().unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn a_prefix_that_looks_like_a_pattern_gets_a_warning() {
        for (text, advice) in [
            ("write=app/*", "you probably mean \"write=app/\""),
            ("read=~app:*", "you probably mean \"read=app:\""),
            ("read=*", "use read alone"),
            ("write=*/logs", "a right of its own"),
            ("write=app/[ab]?", "a right of its own"),
        ] {
            let warning = grant(text).pattern_warning().expect(text);
            assert!(warning.ends_with(advice), "{warning}");
        }
        assert_eq!(["admin", "read", "write=app/"].map(|text| grant(text).pattern_warning()), [None, None, None]);
    }

    #[test]
    fn refusals_are_short_and_name_the_keys() {
        let long = [b'k'; 1024];
        let words = Right::Write(&long).to_string();
        assert!(words.starts_with("write \"kkk") && words.len() < 80, "{words}");
        assert_eq!(Right::ReadRange(&range("a", "b")).to_string(), "read all keys with the prefix \"a\"");
        assert_eq!(Right::ReadRange(&Range::of_key("a")).to_string(), "read \"a\"");
        assert_eq!(Right::ReadRange(&range("a", "c")).to_string(), "read all keys from \"a\" to \"c\"");
    }
}
