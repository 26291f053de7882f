//! Who has a lock, for people: in the value of its key, and in messages.

use crate::client::blocking::{Client, LockOptions};
use crate::command::render;
use crate::kv::{Entry, Range};
use crate::units::format_duration;
use bytes::Bytes;
use std::time::{Duration, SystemTime};

/// This process, in the value of its lock: `host=web-3,pid=4711,since=2026-01-31T12:00:00Z`.
pub(super) fn describe() -> String {
    let since = humantime::format_rfc3339_seconds(unix_now());
    format!("{},since={since}", LockOptions::default().holder)
}

/// Who has the lock with this key, and for how long.
pub(super) fn of(client: &mut Client, key: Bytes) -> String {
    let entry = client.entries(Range::of_key(key.clone())).next();
    match entry {
        Some(Ok(entry)) => sentence(&entry, unix_now()),
        Some(Err(error)) => format!(
            "another client holds {}, and its owner could not be read: {error}",
            name(&key)
        ),
        None => format!("{} was free for a moment, and others were faster", name(&key)),
    }
}

fn name(key: &[u8]) -> String {
    String::from_utf8_lossy(&render::field(key)).into_owned()
}

fn sentence(entry: &Entry, now: SystemTime) -> String {
    let key = name(&entry.key);
    let value = String::from_utf8_lossy(&render::field(&entry.value.value)).into_owned();
    let mut owner = Vec::new();
    let mut held_for = String::new();
    for field in value.split(',') {
        match field.split_once('=') {
            Some(("id", _)) => {}
            Some(("since", since)) => {
                let since = humantime::parse_rfc3339(since).ok();
                let passed = since.and_then(|since| now.duration_since(since).ok());
                held_for = passed.map_or_else(String::new, |passed| {
                    format!(" for {}", format_duration(Duration::from_secs(passed.as_secs())))
                });
            }
            _ => owner.push(field),
        }
    }
    let ends = match entry.ttl_ms {
        Some(ttl_ms) => format!(
            "it expires in {} unless it is renewed",
            format_duration(Duration::from_secs(ttl_ms.div_ceil(1000)))
        ),
        None => "it never expires, so `synod lock` did not create it".into(),
    };
    format!("{key} is held by {}{held_for}; {ends}", owner.join(" "))
}

#[expect(
    clippy::disallowed_methods,
    reason = "people read this time, and nothing else depends on it"
)]
fn unix_now() -> SystemTime {
    SystemTime::now()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::Versioned;

    #[test]
    fn a_holder_is_described_with_the_time_that_passed() {
        let now = humantime::parse_rfc3339("2026-01-31T12:00:00Z").expect("a time");
        let entry = |value: &str, ttl_ms| Entry {
            key: "lock/job".into(),
            value: Versioned {
                value: value.to_owned().into(),
                created: 1,
                version: 1,
            },
            ttl_ms,
        };
        for (value, ttl_ms, expected) in [
            (
                "host=a,pid=7,since=2026-01-31T11:58:55Z,id=12-0",
                Some(7_500),
                "lock/job is held by host=a pid=7 for 1m5s; it expires in 8s unless it is renewed",
            ),
            (
                "host=a,pid=7,id=12-0",
                Some(7_000),
                "lock/job is held by host=a pid=7; it expires in 7s unless it is renewed",
            ),
            (
                "mine",
                None,
                "lock/job is held by mine; it never expires, so `synod lock` did not create it",
            ),
        ] {
            assert_eq!(sentence(&entry(value, ttl_ms), now), expected);
        }
    }
}
