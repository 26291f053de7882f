//! Replies in both versions of the protocol, and when two of them count as equal.

use std::fmt;

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    /// A line with its first character: a word, an error, a number, or nothing.
    Line(String),
    Bulk(char, Vec<u8>),
    /// Several replies, after this character.
    Many(char, Vec<Value>),
}

/// The first reply in `bytes` and its length, if it is complete.
pub(super) fn parse(bytes: &[u8]) -> Option<(Value, usize)> {
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let line = std::str::from_utf8(&bytes[..end]).expect("a line is text");
    let (kind, rest) = (line.chars().next().expect("a line has a kind"), &line[1..]);
    let count = || rest.parse::<usize>().ok();
    let mut length = end + 2;
    let value = match (kind, count()) {
        ('$' | '=', Some(count)) => {
            let content = bytes.get(length..length + count)?.to_vec();
            length += count + 2;
            Value::Bulk(kind, content)
        }
        ('*' | '~' | '>' | '%', Some(count)) => {
            let mut items = Vec::new();
            for _ in 0..count * if kind == '%' { 2 } else { 1 } {
                let (item, item_length) = parse(&bytes[length..])?;
                items.push(item);
                length += item_length;
            }
            Value::Many(kind, items)
        }
        _ => Value::Line(line.to_string()),
    };
    (length <= bytes.len()).then_some((value, length))
}

impl Value {
    /// Whether the reply of the session to `command` is as good as this one. The clocks of both differ a little, and the
    /// order of all keys does not matter.
    pub(super) fn is_like(&self, found: &Value, command: &str) -> bool {
        let name = command.split(' ').next().unwrap_or_default().to_uppercase();
        match &*name {
            "TTL" | "EXPIRETIME" => self.is_near(found, 3),
            "PTTL" | "PEXPIRETIME" => self.is_near(found, 3_000),
            "KEYS" | "SCAN" => self.sorted() == found.sorted(),
            "HELLO" => match (self, found) {
                (Value::Many(one, _), Value::Many(other, _)) => one == other,
                _ => self == found,
            },
            _ => self == found,
        }
    }

    fn is_near(&self, found: &Value, most: i64) -> bool {
        let number = |value: &Value| match value {
            Value::Line(line) => line.strip_prefix(':').and_then(|number| number.parse::<i64>().ok()),
            _ => None,
        };
        match (number(self), number(found)) {
            (Some(one @ 0..), Some(other @ 0..)) => (one - other).abs() <= most,
            _ => self == found,
        }
    }

    fn sorted(&self) -> Value {
        match self {
            Value::Many(kind, items) => {
                let mut items: Vec<Value> = items.iter().map(Value::sorted).collect();
                items.sort_by_key(ToString::to_string);
                Value::Many(*kind, items)
            }
            other => other.clone(),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Line(line) => f.write_str(line),
            Value::Bulk(kind, bytes) => write!(f, "{kind}\"{}\"", bytes.escape_ascii()),
            Value::Many(kind, items) => {
                write!(f, "{kind}[")?;
                items.iter().try_for_each(|item| write!(f, "{item} "))?;
                f.write_str("]")
            }
        }
    }
}
