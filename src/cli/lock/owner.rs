//! Who has a lock, for people: in the value of its key, and in messages.

use std::time::{Duration, SystemTime};
use synod_client::blocking::{Client, Error, LockOptions};
use synod_client::lock::{holders_in, is_kept, key_of, seat_range};
use synod_command::render;
use synod_proto::kv::{Entry, Range};
use synod_proto::units::format_duration;

/// A message names at most this many holders.
const SEATS_SHOWN: usize = 3;

/// This process, in the value of its lock: `host=web-3,pid=4711,since=2026-01-31T12:00:00Z`.
pub(super) fn describe() -> String {
    let since = humantime::format_rfc3339_seconds(unix_now());
    format!("{},since={since}", LockOptions::default().holder)
}

/// What a contender has to wait for.
pub(super) struct Owner {
    /// Who has the lock, and for how long.
    pub(super) words: String,
    /// Whether the lock's key has no TTL, so that it does not end by itself.
    pub(super) is_permanent: bool,
}

impl Owner {
    fn temporary(words: String) -> Owner {
        Owner { words, is_permanent: false }
    }
}

/// Who keeps a contender that asks for this number of holders from the lock.
pub(super) fn of(client: &mut Client, lock: &[u8], holders: u32) -> Owner {
    let key = name(&key_of(lock));
    match to_wait_for(client, lock, holders, false) {
        Ok(Some(owner)) => owner,
        Err(error) => Owner::temporary(format!("another client holds {key}, and its owner could not be read: {error}")),
        Ok(None) => Owner::temporary(format!("{key} is free at the moment, but others came first")),
    }
}

/// Who has the lock, if a contender has to wait. `is_once`: the contender does not wait for a lock that is kept.
pub(super) fn to_wait_for(
    client: &mut Client,
    lock: &[u8],
    holders: u32,
    is_once: bool,
) -> Result<Option<Owner>, Error> {
    let key = name(&key_of(lock));
    let entry = client.entries(Range::of_key(key_of(lock))).next().transpose()?;
    let admitted = entry.as_ref().and_then(|entry| holders_in(&entry.value.value));
    let is_permanent = entry.as_ref().is_some_and(|entry| entry.ttl_ms.is_none());

    let words = match (entry, admitted) {
        (Some(entry), None) if is_once && is_kept(&entry.value.value) => None,
        (Some(entry), None) if holders == 1 => Some(sentence(&entry, unix_now())),
        (Some(entry), None) => Some(format!("{key} is in use without --holders: {}", sentence(&entry, unix_now()))),
        (_, Some(admitted)) if admitted != holders => {
            Some(format!("{key} is in use with --holders {admitted}, and this command has --holders {holders}"))
        }
        (_, Some(_)) => {
            let seats = seats(client, lock, holders)?;
            let is_full = seats.len() == holders as usize;
            is_full.then(|| format!("all {holders} seats of {key} are taken: {}", list(&seats)))
        }
        (None, None) if holders == 1 => None,
        (None, None) => {
            let seats = seats(client, lock, holders)?;
            (!seats.is_empty()).then(|| format!("{key} was broken, and its holders have not ended: {}", list(&seats)))
        }
    };
    Ok(words.map(|words| Owner { words, is_permanent }))
}

fn seats(client: &mut Client, lock: &[u8], holders: u32) -> Result<Vec<Entry>, Error> {
    client.entries(seat_range(lock)).take(holders as usize).collect()
}

/// The first holders of these seats.
fn list(seats: &[Entry]) -> String {
    let mut parts = Vec::new();
    for seat in seats.iter().take(SEATS_SHOWN) {
        let (holder, held_for) = holder(seat, unix_now());
        parts.push(format!("{} by {holder}{held_for}", name(&seat.key)));
    }
    if seats.len() > SEATS_SHOWN {
        parts.push(format!("and {} more", seats.len() - SEATS_SHOWN));
    }
    parts.join(", ")
}

fn name(key: &[u8]) -> String {
    String::from_utf8_lossy(&render::field(key)).into_owned()
}

/// The holder of a lock or a seat, and the words for the time since it has started.
fn holder(entry: &Entry, now: SystemTime) -> (String, String) {
    let value = String::from_utf8_lossy(&entry.value.value);
    let holder = value.rsplit_once(",id=").map_or(&*value, |(holder, _)| holder);
    let holder = holder.rsplit_once(",ttl_ms=").map_or(holder, |(holder, _)| holder);
    let (holder, held_for) = match holder.strip_prefix("host=") {
        Some(_) => described(holder, now),
        None => (holder.to_owned(), String::new()),
    };
    (name(holder.as_bytes()), held_for)
}

fn sentence(entry: &Entry, now: SystemTime) -> String {
    let key = name(&entry.key);
    let (holder, held_for) = holder(entry, now);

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
