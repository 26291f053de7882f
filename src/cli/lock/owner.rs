//! Who has a lock, for people: in the value of its key, and in messages.

use bytes::Bytes;
use std::time::{Duration, SystemTime};
use synod_client::blocking::{Client, Error, LockOptions};
use synod_client::lock::is_kept;
use synod_command::render;
use synod_proto::kv::{Entry, Range};
use synod_proto::units::format_duration;

/// This process, in the value of its lock: `host=web-3,pid=4711,since=2026-01-31T12:00:00Z`.
pub(super) fn describe() -> String {
    let since = humantime::format_rfc3339_seconds(unix_now());
    format!("{},since={since}", LockOptions::default().holder)
}

/// Who has the lock with this key, and for how long.
pub(super) fn of(client: &mut Client, key: &Bytes) -> String {
    match entry(client, key) {
        Ok(Some(entry)) => sentence(&entry, unix_now()),
        Err(error) => format!("another client holds {}, and its owner could not be read: {error}", name(key)),
        Ok(None) => format!("{} is free at the moment, but others came first", name(key)),
    }
}

/// Who has the lock, if a contender has to wait. `is_once`: the contender does not wait for a lock that is kept.
pub(super) fn to_wait_for(client: &mut Client, key: &Bytes, is_once: bool) -> Result<Option<String>, Error> {
    let entry = entry(client, key)?.filter(|entry| !(is_once && is_kept(&entry.value.value)));
    Ok(entry.map(|entry| sentence(&entry, unix_now())))
}

fn entry(client: &mut Client, key: &Bytes) -> Result<Option<Entry>, Error> {
    client.entries(Range::of_key(key.clone())).next().transpose()
}

fn name(key: &[u8]) -> String {
    String::from_utf8_lossy(&render::field(key)).into_owned()
}

fn sentence(entry: &Entry, now: SystemTime) -> String {
    let key = name(&entry.key);
    let value = String::from_utf8_lossy(&entry.value.value);
    let holder = value.rsplit_once(",id=").map_or(&*value, |(holder, _)| holder);
    let (holder, held_for) = match holder.strip_prefix("host=") {
        Some(_) => described(holder, now),
        None => (holder.to_owned(), String::new()),
    };
    let holder = name(holder.as_bytes());

    let left = |ttl_ms: u64| format_duration(Duration::from_secs(ttl_ms.div_ceil(1000)));
    let ends = match entry.ttl_ms.map(left) {
        Some(left) if is_kept(&entry.value.value) => {
            return format!("{key} is kept for another {left}, since {holder} has done the work");
        }
        Some(left) => format!("it expires in {left} unless it is renewed"),
        None => "it never expires, so `synod lock` did not create it".into(),
    };
    format!("{key} is held by {holder}{held_for}; {ends}")
}

/// The process that [`describe`] has described, and the words for the time since then.
fn described(holder: &str, now: SystemTime) -> (String, String) {
    let (process, since) = holder.rsplit_once(",since=").unwrap_or((holder, ""));
    let since = humantime::parse_rfc3339(since).ok();
    let passed = since.and_then(|since| now.duration_since(since).ok());
    let held_for = passed.map(|passed| format!(" for {}", format_duration(Duration::from_secs(passed.as_secs()))));
    (process.replace(',', " "), held_for.unwrap_or_default())
}

#[expect(clippy::disallowed_methods, reason = "people read this time, and nothing else depends on it")]
fn unix_now() -> SystemTime {
    SystemTime::now()
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_proto::kv::Versioned;

    #[test]
    fn a_holder_is_described_with_the_time_that_passed() {
        let now = humantime::parse_rfc3339("2026-01-31T12:00:00Z").expect("a time");
        let entry = |value: &str, ttl_ms| Entry {
            key: "lock/job".into(),
            value: Versioned { value: value.to_owned().into(), created: 1, version: 1 },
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
                "db1:5432,db2:5432,id=12-0",
                Some(7_000),
                "lock/job is held by db1:5432,db2:5432; it expires in 7s unless it is renewed",
            ),
            (
                "host=a,pid=7,since=2026-01-31T11:58:55Z,id=12-0,done",
                Some(60_000),
                "lock/job is kept for another 1m, since host=a pid=7 has done the work",
            ),
            ("mine", None, "lock/job is held by mine; it never expires, so `synod lock` did not create it"),
        ] {
            assert_eq!(sentence(&entry(value, ttl_ms), now), expected);
        }
    }
}
