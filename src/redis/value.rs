//! Replies as a client reads them, in RESP2 and RESP3. Only the simulator, torture and tests are such clients.

use std::fmt;

/// A reply. As text it is a line such as `:1`, a string such as `$"a"`, or a list such as `*[:1 :2 ]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// A status, an error, a number or a null, with its first character.
    Line(String),
    /// A string, after this character.
    Bulk(char, Vec<u8>),
    /// Several replies, after this character.
    Many(char, Vec<Value>),
}

impl Value {
    /// The first reply in `bytes` and its length, if it is complete. A malformed reply is returned as its first line.
    pub fn parse(bytes: &[u8]) -> Option<(Value, usize)> {
        let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
        let line = String::from_utf8_lossy(&bytes[..end]);
        let mut chars = line.chars();
        let kind = chars.next().unwrap_or_default();
        let mut length = end + 2;
        let value = match (kind, chars.as_str().parse::<u32>().map(|count| count as usize)) {
            ('$' | '=', Ok(count)) if bytes.get(length + count..length + count + 2)? == b"\r\n" => {
                let content = bytes[length..length + count].to_vec();
                length += count + 2;
                Value::Bulk(kind, content)
            }
            ('*' | '~' | '>' | '%', Ok(count)) => {
                let mut items = Vec::new();
                for _ in 0..count * if kind == '%' { 2 } else { 1 } {
                    let (item, item_length) = Value::parse(&bytes[length..])?;
                    items.push(item);
                    length += item_length;
                }
                Value::Many(kind, items)
            }
            _ => Value::Line(line.into_owned()),
        };
        Some((value, length))
    }

    /// The number, if the reply is one.
    pub fn integer(&self) -> Option<i64> {
        match self {
            Value::Line(line) => line.strip_prefix(':')?.parse().ok(),
            _ => None,
        }
    }

    /// The replies in a list; none for any other reply.
    pub fn items(&self) -> &[Value] {
        match self {
            Value::Many(_, items) => items,
            _ => &[],
        }
    }

    /// All strings in the reply, at any depth.
    pub fn strings(&self) -> Vec<bytes::Bytes> {
        match self {
            Value::Bulk(_, bytes) => vec![bytes.clone().into()],
            _ => self.items().iter().flat_map(Value::strings).collect(),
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
