//! When two replies count as equal: Redis leaves some orders open, some replies are random, and the clocks differ.

use super::Value;

/// Times and idle times are compared in these units. The requests use only multiples of it.
const TIME_UNIT_MS: i64 = 50_000;
/// A TTL above this many seconds comes from a fixed date.
const FAR_SECONDS: i64 = 1_000_000;

/// The name of a request's command.
pub(super) fn name(request: &str) -> String {
    request.split(' ').next().unwrap_or_default().to_uppercase()
}

/// Removes from a reply what may differ. `unix_ms` is the time at the side that gave it.
pub(super) fn make_canonical(request: &str, reply: &mut Value, unix_ms: u64) {
    match (&*name(request), &mut *reply) {
        ("HELLO", Value::Many(_, fields)) => fields.clear(),
        ("HKEYS" | "HVALS" | "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF" | "KEYS" | "CONFIG", all) => sort(all, 1),
        ("HGETALL", all) => sort(all, 2),
        ("HSCAN", Value::Many(_, page)) if request.contains(" NOVALUES") => sort(&mut page[1], 1),
        ("HSCAN" | "ZSCAN", Value::Many(_, page)) => sort(&mut page[1], 2),
        ("SCAN" | "SSCAN", Value::Many(_, page)) => sort(&mut page[1], 1),
        ("SPOP" | "SRANDMEMBER" | "HRANDFIELD" | "ZRANDMEMBER", all) => keep_shape(all),
        ("XPENDING", Value::Many(_, items)) => {
            for item in items {
                if let Value::Many(_, fields) = item
                    && let [_, _, idle @ Value::Line(_), _] = &mut fields[..]
                {
                    round_time(idle, unix_ms);
                }
            }
        }
        ("XINFO", all) => round_times(all, unix_ms),
        (name @ ("TTL" | "PTTL" | "EXPIRETIME" | "PEXPIRETIME"), time) => round_expiry(name, time, unix_ms),
        (name @ ("HTTL" | "HPTTL" | "HEXPIRETIME" | "HPEXPIRETIME"), Value::Many(_, times)) => {
            for time in times.iter_mut() {
                round_expiry(&name[1..], time, unix_ms);
            }
        }
        // The last bit of a stored distance depends on the platform's trigonometry.
        ("ZRANGE", all) if request.starts_with("ZRANGE distances ") => reprint_doubles(all, |it| format!("{it:.9e}")),
        (name, all) if name.starts_with("GEO") => {
            // Redis prints a few doubles with other digits than the shortest and closest ones.
            reprint_doubles(all, crate::number::format_double);
            let has = |option| request.contains(option);
            let is_sorted = has(" ASC") || has(" DESC") || has(" COUNT") && !has(" ANY");
            if !is_sorted && !matches!(name, "GEOPOS" | "GEOHASH") {
                sort(all, 1);
            }
        }
        _ => {}
    }
    drop_cached_count(reply);
    drop_limit(reply);
    if name(request).contains('Z') {
        drop_sign_of_zero(reply);
    }
}

/// The requests use TTLs of at most 5 s, multiples of 10 s, and fixed dates.
fn round_expiry(name: &str, reply: &mut Value, unix_ms: u64) {
    let Some(time @ 0..) = reply.integer() else { return };
    let unit = if name.starts_with('P') { 1_000 } else { 1 };
    let is_ttl = name.ends_with("TTL");
    match time / unit - if is_ttl { 0 } else { unix_ms as i64 / 1_000 } {
        seconds @ ..FAR_SECONDS => *reply = Value::Line(format!("in about {} s", (seconds + 3) / 10 * 10)),
        _ if is_ttl => *reply = Value::Line("in years".into()),
        _ => {}
    }
}

fn sort(list: &mut Value, width: usize) {
    if let Value::Many(_, items) = list {
        let mut groups: Vec<&[Value]> = items.chunks(width).collect();
        groups.sort();
        *items = groups.concat();
    }
}

/// Replaces the text of each double that has more digits than a distance.
fn reprint_doubles(value: &mut Value, print: fn(f64) -> String) {
    let reprinted = |text: &str| {
        if text.len() > 13 && text.contains('.') {
            text.parse().ok().map(print)
        } else {
            None
        }
    };
    match value {
        Value::Bulk(_, bytes) => {
            if let Some(text) = str::from_utf8(bytes).ok().and_then(reprinted) {
                *bytes = text.into();
            }
        }
        Value::Line(line) => {
            if let Some(text) = line.strip_prefix(',').and_then(reprinted) {
                *line = format!(",{text}");
            }
        }
        Value::Many(_, items) => {
            for item in items.iter_mut() {
                reprint_doubles(item, print);
            }
        }
    }
}

fn keep_shape(value: &mut Value) {
    match value {
        Value::Bulk(_, bytes) => bytes.clear(),
        Value::Line(line) if line.starts_with(',') => line.truncate(1),
        Value::Line(_) => {}
        Value::Many(_, items) => {
            for item in items {
                keep_shape(item);
            }
        }
    }
}

/// Whether Redis keeps a score of minus zero depends on its encoding of the set. Synod never stores one.
fn drop_sign_of_zero(value: &mut Value) {
    match value {
        Value::Bulk(_, bytes) if bytes == b"-0" => *bytes = b"0".to_vec(),
        Value::Line(line) if line == ",-0" => *line = ",0".into(),
        Value::Many(_, items) => {
            for item in items {
                drop_sign_of_zero(item);
            }
        }
        _ => {}
    }
}

/// PFCOUNT leaves its result in the header of a HyperLogLog only in Redis.
fn drop_cached_count(value: &mut Value) {
    match value {
        Value::Bulk(_, bytes) if bytes.starts_with(b"HYLL") => bytes[8..16].fill(0),
        Value::Many(_, items) => {
            for item in items {
                drop_cached_count(item);
            }
        }
        _ => {}
    }
}

/// Only Synod's errors say what the limit of a value is.
fn drop_limit(value: &mut Value) {
    match value {
        Value::Line(line) => line.truncate(line.find(": the limit is 16 MiB").unwrap_or(line.len())),
        Value::Many(_, items) => {
            for item in items {
                drop_limit(item);
            }
        }
        Value::Bulk(..) => {}
    }
}

/// Turns a recent Unix time into its age, and rounds that.
fn round_time(value: &mut Value, unix_ms: u64) {
    if let Some(time) = value.integer() {
        let age = if time > 1 << 40 { unix_ms as i64 - time } else { time };
        *value = Value::Line(format!("about {}", age.saturating_add(TIME_UNIT_MS / 2) / TIME_UNIT_MS));
    }
}

fn round_times(value: &mut Value, unix_ms: u64) {
    let Value::Many(_, items) = value else { return };
    let mut name = Vec::new();
    for item in items {
        // The format that DUMP writes has no active time. XINFO CONSUMERS shows it as `inactive`.
        if name.starts_with(b"radix-tree") || name == b"active-time" {
            *item = Value::Line("any".into());
        } else if name == b"idle"
            || name == b"inactive" && item.integer() != Some(-1)
            || item.integer().is_some_and(|time| time > 1 << 40)
        {
            round_time(item, unix_ms);
        }
        round_times(item, unix_ms);
        name = if let Value::Bulk(_, bytes) = item { bytes.clone() } else { Vec::new() };
    }
}
