//! Replies in RESP2, and what RESP3 adds for the same commands. Its maps and pushes become arrays.

use std::fmt;
use synod_redis::value::Value;

/// Deepest nesting of arrays: the reply to an MGET within a transaction.
const DEPTH_MAX: usize = 2;

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A simple string, such as `OK`.
    Status(String),
    /// The text of an error, which begins with its code.
    Error(String),
    /// An integer.
    Number(i64),
    /// A bulk string.
    Bulk(String),
    /// A null string or a null array.
    Null,
    /// An array, a map or a push.
    Array(Vec<Reply>),
}

/// Why the input does not start with a reply.
#[derive(Debug, PartialEq, Eq)]
pub enum ParseError {
    /// More bytes are needed.
    Incomplete,
    /// No simulated command has such a reply.
    Invalid,
}

impl Reply {
    pub(super) fn ok() -> Reply {
        Reply::Status("OK".into())
    }

    /// Parses the first reply, and returns it with the rest of the input.
    pub fn parse(input: &str) -> Result<(Reply, &str), ParseError> {
        let (value, length) = Value::parse(input.as_bytes()).ok_or(ParseError::Incomplete)?;
        Ok((Reply::of(value, 0).ok_or(ParseError::Invalid)?, &input[length..]))
    }

    /// `None`: no simulated command has such a reply.
    fn of(value: Value, depth: usize) -> Option<Reply> {
        match value {
            Value::Line(line) => match line.split_at_checked(1)? {
                ("+", text) => Some(Reply::Status(text.into())),
                ("-", text) => Some(Reply::Error(text.into())),
                (":", number) => number.parse().ok().map(Reply::Number),
                ("$" | "*", "-1") | ("_", _) => Some(Reply::Null),
                _ => None,
            },
            Value::Bulk('$', bytes) => String::from_utf8(bytes).ok().map(Reply::Bulk),
            Value::Many('*' | '>' | '%', items) if depth < DEPTH_MAX => {
                items.into_iter().map(|item| Reply::of(item, depth + 1)).collect::<Option<_>>().map(Reply::Array)
            }
            Value::Bulk(..) | Value::Many(..) => None,
        }
    }

    /// The first word of an error. An uncertain EXEC has its error in place of each command's reply.
    pub fn code(&self) -> Option<&str> {
        match self {
            Reply::Error(text) => text.split(' ').next(),
            Reply::Array(items) if !items.is_empty() && items.iter().all(Reply::is_uncertain) => Some("UNCERTAIN"),
            _ => None,
        }
    }

    /// Whether this is an error that promises that the command has not run and never will.
    pub fn is_not_done(&self) -> bool {
        const CODES: [&str; 7] = ["LOADING", "TRYAGAIN", "NOTDONE", "MISCONF", "OOM", "NOPERM", "NOAUTH"];
        let is_at_limit = matches!(self, Reply::Error(text) if text.starts_with("ERR nothing was done"));
        is_at_limit || self.code().is_some_and(|code| CODES.contains(&code))
    }

    pub(super) fn is_uncertain(&self) -> bool {
        self.code() == Some("UNCERTAIN")
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reply::Status(text) | Reply::Error(text) => f.write_str(text),
            Reply::Number(number) => write!(f, "{number}"),
            Reply::Bulk(value) => write!(f, "{value:?}"),
            Reply::Null => f.write_str("nil"),
            Reply::Array(items) => {
                let items: Vec<String> = items.iter().map(Reply::to_string).collect();
                write!(f, "[{}]", items.join(", "))
            }
        }
    }
}
