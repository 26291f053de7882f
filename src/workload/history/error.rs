//! Why a file is not a history.

use std::{fmt, io};

/// A [`Malformed`] lists this many bad lines. Further ones are only counted.
pub(super) const BAD_LINES_NAMED_MAX: usize = 20;

/// Why a line does not fit into a history.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the names say it")]
pub enum LineError {
    /// Not JSON, or not an object. Contains the parser's message.
    #[error("not a JSON object: {0}")]
    NotAnObject(String),
    /// Not EDN. Contains the parser's message.
    #[error("not EDN: {0}")]
    NotEdn(String),
    /// A field is missing.
    #[error("the field \"{0}\" is missing")]
    Missing(&'static str),
    /// A field has an invalid value.
    #[error("\"{name}\" must be {expected}, but is {found}")]
    Field { name: &'static str, expected: &'static str, found: String },
    /// The process began a second operation before its first one ended.
    #[error("the process has an operation open since line {since}")]
    StillOpen {
        /// Line of the first invocation.
        since: u64,
    },
    /// The process was used again after an info.
    #[error("the process must not be used again after its info in line {since}")]
    UsedAfterInfo {
        /// Line of the info.
        since: u64,
    },
    /// A completion without an invocation.
    #[error("a completion, but the process has no operation open")]
    NotOpen,
    /// A completion whose `f` or key differs from the invocation.
    #[error("\"f\" and \"key\" are not those of line {invoked}")]
    OtherOperation {
        /// Line of the invocation.
        invoked: u64,
    },
    /// The time of a completion is before that of its invocation.
    #[error("its time is before that of line {invoked}")]
    EndsBeforeItBegins {
        /// Line of the invocation.
        invoked: u64,
    },
    /// Some lines have a `time` and some do not.
    #[error("either every line or no line must have a \"time\"")]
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
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file could not be read.
    #[error("cannot read the history: {0}")]
    Io(#[source] io::Error),
    /// The file was read but is not a history.
    #[error("{0}")]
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
