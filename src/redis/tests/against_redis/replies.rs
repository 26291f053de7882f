//! When two replies count as equal: Redis leaves some orders open, some replies are random, and the clocks differ.

use crate::testing::Value;

/// Times and idle times are compared in these units. The requests use only multiples of it.
const TIME_UNIT_MS: i64 = 50_000;

/// The reply to a request, without what may differ. `unix_ms` is the time at the side that gave it.
pub(super) fn canonical(line: &str, reply: &Value, unix_ms: u64) -> Value {
    let mut reply = reply.clone();
    let name = line.split(' ').next().unwrap_or_default();
    match (name, &mut reply) {
        ("HKEYS" | "HVALS" | "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF" | "KEYS", all) => sort(all, 1),
        ("HGETALL", all) => sort(all, 2),
        ("HSCAN" | "ZSCAN", Value::Many(_, page)) => sort(&mut page[1], 2),
        ("SSCAN", Value::Many(_, page)) => sort(&mut page[1], 1),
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
        ("TTL", ttl) if ttl.integer().is_some_and(|ttl| ttl > 0) => *ttl = Value::Line("some".into()),
        _ => {}
    }
    drop_sign_of_zero(&mut reply);
    drop_cached_count(&mut reply);
    reply
}

fn sort(list: &mut Value, width: usize) {
    if let Value::Many(_, items) = list {
        let mut groups: Vec<&[Value]> = items.chunks(width).collect();
        groups.sort();
        *items = groups.concat();
    }
}

fn keep_shape(value: &mut Value) {
    match value {
        Value::Bulk(_, bytes) => bytes.clear(),
        Value::Line(line) if line.starts_with(',') => line.truncate(1),
        Value::Line(_) => {}
        Value::Many(_, items) => items.iter_mut().for_each(keep_shape),
    }
}

/// Whether Redis keeps a score of minus zero depends on its encoding of the set. Synod never stores one.
fn drop_sign_of_zero(value: &mut Value) {
    match value {
        Value::Bulk(_, bytes) if bytes == b"-0" => *bytes = b"0".to_vec(),
        Value::Line(line) if line == ",-0" => *line = ",0".into(),
        Value::Many(_, items) => items.iter_mut().for_each(drop_sign_of_zero),
        _ => {}
    }
}

/// PFCOUNT leaves its result in the header of a HyperLogLog only in Redis.
fn drop_cached_count(value: &mut Value) {
    match value {
        Value::Bulk(_, bytes) if bytes.starts_with(b"HYLL") => bytes[8..16].fill(0),
        Value::Many(_, items) => items.iter_mut().for_each(drop_cached_count),
        _ => {}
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
