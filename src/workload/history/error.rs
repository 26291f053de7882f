//! Why a file is not a history.

use std::{fmt, io};

/// A [`Malformed`] lists this many bad lines. Further ones are only counted.
pub(super) const BAD_LINES_NAMED_MAX: usize = 20;

/// Why a line does not fit into a history.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum LineError {
    /// Not JSON, or not an object. Contains the parser's message.
    NotAnObject(String),
    /// Not EDN. Contains the parser's message.
    NotEdn(String),
    /// A field is missing.
    Missing(&'static str),
    /// A field has an invalid value.
    Field { name: &'static str, expected: &'static str, found: String },
    /// The process began a second operation before its first one ended.
    StillOpen {
        /// Line of the first invocation.
        since: u64,
    },
    /// The process was used again after an info.
    UsedAfterInfo {
        /// Line of the info.
        since: u64,
    },
    /// A completion without an invocation.
    NotOpen,
    /// A completion whose `f` or key differs from the invocation.
    OtherOperation {
        /// Line of the invocation.
        invoked: u64,
    },
    /// The time of a completion is before that of its invocation.
    EndsBeforeItBegins {
        /// Line of the invocation.
        invoked: u64,
    },
    /// Some lines have a `time` and some do not.
    TimeOnSomeLines,
}

/// The errors of a file that is not a history.
#[derive(Debug)]
pub struct Malformed {
    /// The first bad lines, with their numbers from 1.
    pub lines: Vec<(u64, LineError)>,
    /// Number of all bad lines.
    pub count: u64,
}

/// Why a history could not be read.
#[derive(Debug)]
pub enum ReadError {
    /// The file could not be read.
    Io(io::Error),
    /// The file was read but is not a history.
    Malformed(Malformed),
}

impl Malformed {
    /// Counts a bad line, and keeps it if it is one of the first.
    pub(super) fn add(&mut self, line: u64, error: LineError) {
        self.count += 1;
        if self.lines.len() < BAD_LINES_NAMED_MAX {
            self.lines.push((line, error));
        }
    }
}

impl fmt::Display for LineError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LineError::NotAnObject(why) => write!(f, "not a JSON object: {why}"),
            LineError::NotEdn(why) => write!(f, "not EDN: {why}"),
            LineError::Missing(name) => write!(f, "the field \"{name}\" is missing"),
            LineError::Field { name, expected, found } => write!(f, "\"{name}\" must be {expected}, and is {found}"),
            LineError::StillOpen { since } => write!(f, "the process has an operation open since line {since}"),
            LineError::UsedAfterInfo { since } => {
                write!(f, "the process must not be used again after its info in line {since}")
            }
            LineError::NotOpen => write!(f, "an end, but the process has no operation open"),
            LineError::OtherOperation { invoked } => write!(f, "\"f\" and \"key\" are not those of line {invoked}"),
            LineError::EndsBeforeItBegins { invoked } => write!(f, "its time is before that of line {invoked}"),
            LineError::TimeOnSomeLines => write!(f, "either every line or no line must have a \"time\""),
        }
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (line, error) in &self.lines {
            writeln!(f, "line {line}: {error}")?;
        }
        match self.count - self.lines.len() as u64 {
            0 => write!(f, "{} bad line(s)", self.count),
            more => write!(f, "{} bad lines, {more} of them not shown", self.count),
        }
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadError::Io(error) => write!(f, "cannot read the history: {error}"),
            ReadError::Malformed(malformed) => malformed.fmt(f),
        }
    }
}

impl std::error::Error for ReadError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            ReadError::Io(error) => Some(error),
            ReadError::Malformed(_) => None,
        }
    }
}
