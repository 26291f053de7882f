//! Replies, and their bytes in both versions of the protocol.

use crate::error::Error;
use crate::number;
use bytes::Bytes;

/// The version of the protocol that a client has chosen with HELLO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// RESP2: strings, numbers, errors and arrays.
    #[default]
    Resp2,
    /// RESP3: also maps, sets and a null of its own.
    Resp3,
}

impl Protocol {
    /// The number of the version.
    pub fn number(self) -> i64 {
        match self {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        }
    }
}

/// A reply.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// A word without a line end, such as `OK`.
    Status(&'static str),
    /// The same, made of other words.
    Line(String),
    /// An error.
    Error(Error),
    /// A whole number.
    Number(i64),
    /// A floating-point number: a string in RESP2.
    Double(f64),
    /// True or false: 1 or 0 in RESP2.
    Bool(bool),
    /// The digits of an integer of any size: a string in RESP2.
    BigNumber(Bytes),
    /// A string with the name of its format, such as `txt`: only the string in RESP2.
    Verbatim([u8; 3], Bytes),
    /// A string of any bytes.
    Bulk(Bytes),
    /// Text for a person: a string to older clients.
    Text(String),
    /// No value.
    Null,
    /// No array: the answer of a transaction that did not run.
    NullArray,
    /// Several replies.
    Array(Vec<Reply>),
    /// An array whose replies are encoded already.
    Written {
        /// Number of replies. If it is 0 although there are bytes, those are a whole set or map with its own head.
        count: usize,
        /// Their bytes.
        items: Vec<u8>,
    },
    /// Keys with values: an array of both in turn to older clients.
    Map(Vec<(Reply, Reply)>),
    /// Replies without an order: an array to older clients.
    Set(Vec<Reply>),
    /// A message that answers no command: an array to older clients.
    Push(Vec<Reply>),
}

/// The reply of most commands that return nothing.
pub const OK: Reply = Reply::Status("OK");

impl Reply {
    /// A string from text.
    pub fn text(text: impl Into<String>) -> Reply {
        Reply::Bulk(text.into().into())
    }

    /// A string from borrowed bytes.
    pub fn copy(bytes: &[u8]) -> Reply {
        Reply::Bulk(Bytes::copy_from_slice(bytes))
    }

    /// A map with these names as its keys.
    pub fn fields(fields: Vec<(&'static str, Reply)>) -> Reply {
        let named = |(name, value): (&'static str, Reply)| (Reply::Bulk(name.into()), value);
        Reply::Map(fields.into_iter().map(named).collect())
    }

    /// Pairs, such as members with their scores: an array of arrays in RESP3, and one flat array in RESP2.
    pub fn pairs(pairs: Vec<(Reply, Reply)>, protocol: Protocol) -> Reply {
        let pairs = pairs.into_iter();
        Reply::Array(match protocol {
            Protocol::Resp2 => pairs.flat_map(<[Reply; 2]>::from).collect(),
            Protocol::Resp3 => pairs.map(|(one, other)| Reply::Array(vec![one, other])).collect(),
        })
    }

    /// A string, or no value.
    #[inline]
    pub(crate) fn optional(value: Option<Bytes>) -> Reply {
        value.map_or(Reply::Null, Reply::Bulk)
    }

    /// 1 for yes, and 0 for no.
    pub fn yes(is_so: bool) -> Reply {
        Reply::Number(is_so.into())
    }

    /// A number of things.
    pub fn count(count: usize) -> Reply {
        Reply::Number(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// The bytes of all strings and encoded parts in it.
    pub fn bytes(&self) -> usize {
        match self {
            Reply::Bulk(bytes) | Reply::BigNumber(bytes) | Reply::Verbatim(_, bytes) => bytes.len(),
            Reply::Map(pairs) => pairs.iter().map(|(key, value)| key.bytes() + value.bytes()).sum(),
            Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => items.iter().map(Reply::bytes).sum(),
            Reply::Written { items, .. } => items.len(),
            _ => 0,
        }
    }

    /// Appends the bytes of the reply.
    pub fn write(&self, protocol: Protocol, out: &mut Vec<u8>) {
        let is_resp3 = protocol == Protocol::Resp3;
        match self {
            Reply::Status(word) => line(out, b'+', word.as_bytes()),
            Reply::Line(words) => line(out, b'+', words.replace(['\r', '\n'], " ").as_bytes()),
            // A line end in a client's own words would begin another reply.
            Reply::Error(Error(text)) => line(out, b'-', text.replace(['\r', '\n'], " ").as_bytes()),
            Reply::Number(number) => head(out, b':', *number),
            Reply::Double(value) if is_resp3 => number::with_double(*value, |text| line(out, b',', text)),
            Reply::Double(value) => number::with_double(*value, |text| string(out, text)),
            Reply::Bool(is_true) if is_resp3 => line(out, b'#', if *is_true { b"t" } else { b"f" }),
            Reply::Bool(is_true) => head(out, b':', u8::from(*is_true)),
            Reply::BigNumber(digits) if is_resp3 => {
                let blank = |byte: &u8| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte };
                line(out, b'(', &digits.iter().map(blank).collect::<Vec<u8>>());
            }
            Reply::Verbatim(format, bytes) if is_resp3 => verbatim(out, format, bytes),
            Reply::Bulk(bytes) | Reply::BigNumber(bytes) | Reply::Verbatim(_, bytes) => string(out, bytes),
            Reply::Text(text) if is_resp3 => verbatim(out, b"txt", text.as_bytes()),
            Reply::Text(text) => string(out, text.as_bytes()),
            Reply::Null | Reply::NullArray if is_resp3 => out.extend_from_slice(b"_\r\n"),
            Reply::Null => out.extend_from_slice(b"$-1\r\n"),
            Reply::NullArray => out.extend_from_slice(b"*-1\r\n"),
            Reply::Array(items) => list(out, b'*', items, protocol),
            Reply::Written { count, items } => {
                // Bytes with a count of 0 are a whole set or map, which has its own head.
                if *count > 0 || items.is_empty() {
                    length(out, b'*', *count);
                }
                out.extend_from_slice(items);
            }
            Reply::Set(items) => list(out, if is_resp3 { b'~' } else { b'*' }, items, protocol),
            Reply::Push(items) => list(out, if is_resp3 { b'>' } else { b'*' }, items, protocol),
            Reply::Map(pairs) => {
                if is_resp3 {
                    head(out, b'%', pairs.len());
                } else {
                    head(out, b'*', 2 * pairs.len());
                }
                for (key, value) in pairs {
                    key.write(protocol, out);
                    value.write(protocol, out);
                }
            }
        }
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Reply {
        Reply::Error(error)
    }
}

fn line(out: &mut Vec<u8>, kind: u8, text: &[u8]) {
    out.push(kind);
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}

fn head(out: &mut Vec<u8>, kind: u8, number: impl itoa::Integer) {
    line(out, kind, itoa::Buffer::new().format(number).as_bytes());
}

/// The head of a string or an aggregate. Most are short, and a copy of a fixed size needs no call of `memcpy`.
#[inline(always)]
pub(crate) fn length(out: &mut Vec<u8>, kind: u8, count: usize) {
    let digit = |unit: usize| b'0' + (count / unit % 10) as u8;
    match count {
        0..10 => out.extend_from_slice(&[kind, digit(1), b'\r', b'\n']),
        10..100 => out.extend_from_slice(&[kind, digit(10), digit(1), b'\r', b'\n']),
        _ => head(out, kind, count),
    }
}

#[inline(always)]
pub(crate) fn string(out: &mut Vec<u8>, bytes: &[u8]) {
    length(out, b'$', bytes.len());
    out.reserve(bytes.len() + 2); // the line end after a large string must not double the buffer
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

fn verbatim(out: &mut Vec<u8>, format: &[u8; 3], bytes: &[u8]) {
    head(out, b'=', bytes.len() + 4);
    out.extend_from_slice(format);
    line(out, b':', bytes);
}

fn list(out: &mut Vec<u8>, kind: u8, items: &[Reply], protocol: Protocol) {
    head(out, kind, items.len());
    for item in items {
        item.write(protocol, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_has_its_own_bytes() {
        let map = Reply::Map(vec![(Reply::text("a"), Reply::Number(-1))]);
        let table = [
            (OK, "+OK\r\n", "+OK\r\n"),
            (Reply::Error(Error::new("ERR a\r\nb")), "-ERR a  b\r\n", "-ERR a  b\r\n"),
            (Reply::text("é"), "$2\r\né\r\n", "$2\r\né\r\n"),
            (Reply::Text("a\n".into()), "$2\r\na\n\r\n", "=6\r\ntxt:a\n\r\n"),
            (Reply::Double(1.5), "$3\r\n1.5\r\n", ",1.5\r\n"),
            (Reply::Bool(true), ":1\r\n", "#t\r\n"),
            (Reply::BigNumber("12".into()), "$2\r\n12\r\n", "(12\r\n"),
            (Reply::Null, "$-1\r\n", "_\r\n"),
            (Reply::NullArray, "*-1\r\n", "_\r\n"),
            (map, "*2\r\n$1\r\na\r\n:-1\r\n", "%1\r\n$1\r\na\r\n:-1\r\n"),
            (Reply::Set(vec![Reply::yes(true)]), "*1\r\n:1\r\n", "~1\r\n:1\r\n"),
            (Reply::Push(vec![Reply::yes(true)]), "*1\r\n:1\r\n", ">1\r\n:1\r\n"),
            (Reply::Array(vec![]), "*0\r\n", "*0\r\n"),
        ];
        for (reply, old, new) in table {
            for (protocol, expected) in [(Protocol::Resp2, old), (Protocol::Resp3, new)] {
                let mut out = Vec::new();
                reply.write(protocol, &mut out);
                assert_eq!(String::from_utf8_lossy(&out), expected);
            }
        }
    }
}
