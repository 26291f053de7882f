//! When two replies count as equal.

use synod_redis::testing::Value;

/// Whether the reply of the session to `command` is as good as the expected one. The clocks of both differ a little, and the
/// order of all keys does not matter.
pub(super) fn is_like(expected: &Value, found: &Value, command: &str) -> bool {
    let name = command.split(' ').next().unwrap_or_default().to_uppercase();
    match &*name {
        "TTL" | "EXPIRETIME" => is_near(expected, found, 3),
        "PTTL" | "PEXPIRETIME" => is_near(expected, found, 3_000),
        "KEYS" | "SCAN" => sorted(expected) == sorted(found),
        "HELLO" => match (expected, found) {
            (Value::Many(one, _), Value::Many(other, _)) => one == other,
            _ => expected == found,
        },
        _ => expected == found,
    }
}

fn is_near(expected: &Value, found: &Value, most: i64) -> bool {
    let number = |value: &Value| match value {
        Value::Line(line) => line.strip_prefix(':').and_then(|number| number.parse::<i64>().ok()),
        _ => None,
    };
    match (number(expected), number(found)) {
        (Some(one @ 0..), Some(other @ 0..)) => (one - other).abs() <= most,
        _ => expected == found,
    }
}

pub(super) fn sorted(value: &Value) -> Value {
    match value {
        Value::Many(kind, items) => {
            let mut items: Vec<Value> = items.iter().map(sorted).collect();
            items.sort_by_key(ToString::to_string);
            Value::Many(*kind, items)
        }
        other => other.clone(),
    }
}
