//! Replies in RESP2, and what RESP3 adds for the same commands. Its maps and pushes become arrays.

use std::fmt;

/// Deepest nesting of arrays: the reply to an MGET within a transaction.
const DEPTH_MAX: usize = 2;

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Status(String),
    Error(String),
    Number(i64),
    Bulk(String),
    /// A null string or a null array.
    Null,
    Array(Vec<Reply>),
}

/// Why the input does not start with a reply.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ParseError {
    Incomplete,
    Invalid,
}

impl Reply {
    pub(super) fn ok() -> Reply {
        Reply::Status("OK".into())
    }

    /// Parses the first reply, and returns it with the rest of the input. No value that clients write contains a line
    /// break.
    pub(crate) fn parse(input: &str) -> Result<(Reply, &str), ParseError> {
        Reply::parse_nested(input, 0)
    }

    fn parse_nested(input: &str, depth: usize) -> Result<(Reply, &str), ParseError> {
        let (line, mut rest) = input.split_once("\r\n").ok_or(ParseError::Incomplete)?;
        let (kind, text) = line.split_at_checked(1).ok_or(ParseError::Invalid)?;
        let reply = match (kind, text.parse::<i64>()) {
            ("+", _) => Reply::Status(text.into()),
            ("-", _) => Reply::Error(text.into()),
            (":", Ok(number)) => Reply::Number(number),
            ("$" | "*", Ok(-1)) | ("_", _) => Reply::Null,
            ("$", Ok(length)) => {
                let value;
                (value, rest) = rest.split_once("\r\n").ok_or(ParseError::Incomplete)?;
                if usize::try_from(length) != Ok(value.len()) {
                    return Err(ParseError::Invalid);
                }
                Reply::Bulk(value.into())
            }
            ("*" | ">" | "%", Ok(count @ 0..)) if depth < DEPTH_MAX => {
                let mut items = Vec::new();
                for _ in 0..count.saturating_mul(if kind == "%" { 2 } else { 1 }) {
                    let item;
                    (item, rest) = Reply::parse_nested(rest, depth + 1)?;
                    items.push(item);
                }
                Reply::Array(items)
            }
            _ => return Err(ParseError::Invalid),
        };
        Ok((reply, rest))
    }

    /// The first word of an error.
    pub(crate) fn code(&self) -> Option<&str> {
        match self {
            Reply::Error(text) => text.split(' ').next(),
            _ => None,
        }
    }

    /// Whether this is an error that promises that the command has not run and never will.
    pub(super) fn is_not_done(&self) -> bool {
        const CODES: [&str; 7] = ["LOADING", "TRYAGAIN", "NOTDONE", "MISCONF", "OOM", "NOPERM", "NOAUTH"];
        let is_at_limit = matches!(self, Reply::Error(text) if text.starts_with("ERR nothing was done"));
        is_at_limit || self.needs_upgrade() || self.code().is_some_and(|code| CODES.contains(&code))
    }

    /// Whether the command was refused because the cluster still uses protocol version 1.
    pub(super) fn needs_upgrade(&self) -> bool {
        matches!(self, Reply::Error(text) if text.starts_with("ERR") && text.contains("finish-upgrade"))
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
