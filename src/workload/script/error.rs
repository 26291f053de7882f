//! Errors in scripts, with their positions.

use std::fmt;
use synod_command::ParseError;
use synod_command::lexer::WordFault;
use synod_proto::units::UnitError;

/// A position in a script. A column is one character.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// From 1; 0 for errors outside the script.
    pub line: u32,
    /// From 1.
    pub column: u32,
}

/// An error that was found before any line of the script was executed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct ScriptError {
    pub at: Position,
    pub kind: ScriptErrorKind,
}

/// Why a script is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum ScriptErrorKind {
    /// The file is not UTF-8.
    NotText,
    /// A character is wrong.
    Word(WordFault),
    /// The first word of a line is not a verb.
    UnknownVerb { verb: String },
    /// A data command or a fault has invalid arguments.
    Command(ParseError),
    /// A statement has invalid arguments.
    Usage {
        /// The correct form.
        usage: &'static str,
    },
    /// A word is not a number within its bounds.
    Number { word: String, min: u64, max: u64 },
    /// A word is not a duration or size.
    Unit(UnitError),
    /// A word is not a valid name.
    BadName { word: String },
    /// A name is defined twice.
    NameTaken { name: String },
    /// A `$name` is not defined above its use.
    UnknownName {
        name: String,
        /// What the name should refer to.
        kind: &'static str,
    },
    /// The caller sets a parameter that the script does not have.
    UnknownParameter { name: String },
    /// A word is not a valid `expect`.
    UnknownExpectation { word: String },
    /// A statement is not allowed here.
    Misplaced {
        verb: &'static str,
        /// Where the statement is allowed.
        belongs: &'static str,
    },
    /// An `end` without a block.
    NothingToEnd,
    /// A block without an `end`.
    NotEnded { verb: &'static str },
    /// A mix without arms.
    EmptyMix,
    /// The script needs more workers than one process can drive.
    TooManyWorkers { wanted: u64, max: u64 },
    /// A history cannot contain the operation.
    NotForHistory { why: &'static str },
    /// `kill` or `start` in a run that does not own the nodes' processes.
    NoCluster,
}

impl ScriptError {
    /// An error at a position.
    pub(super) fn new(at: Position, kind: ScriptErrorKind) -> ScriptError {
        ScriptError { at, kind }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

impl fmt::Display for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Line 0 is outside the script: the error is in a parameter of the caller.
        if self.at.line == 0 {
            return self.kind.fmt(f);
        }
        write!(f, "{}: {}", self.at, self.kind)
    }
}

impl fmt::Display for ScriptErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ScriptErrorKind::NotText => write!(f, "not UTF-8"),
            ScriptErrorKind::Word(fault) => fault.fmt(f),
            ScriptErrorKind::UnknownVerb { verb } => {
                write!(f, "unknown verb `{verb}`; verbs are {}", super::verbs::verbs().join(", "))
            }
            ScriptErrorKind::Command(error) => error.fmt(f),
            ScriptErrorKind::Usage { usage } => write!(f, "write it as: {usage}"),
            ScriptErrorKind::Number { word, min, max } => {
                write!(f, "`{word}` is not a whole number from {min} to {max}")
            }
            ScriptErrorKind::Unit(error) => error.fmt(f),
            ScriptErrorKind::BadName { word } => {
                write!(f, "`{word}` is not a valid name: letters, digits and `_`, not beginning with a digit")
            }
            ScriptErrorKind::NameTaken { name } => write!(f, "`{name}` is already defined"),
            ScriptErrorKind::UnknownName { name, kind } => write!(f, "no {kind} is named `{name}` above this line"),
            ScriptErrorKind::UnknownParameter { name } => write!(f, "the script has no `param {name}`"),
            ScriptErrorKind::UnknownExpectation { word } => write!(
                f,
                "`{word}` is not a valid expectation: a class (done, not_done, unknown), an answer (ok, no, absent, found, \
                 written, exists, not_found, cas_failed, not_held, not_a_number), the name of an error, `value [<] TEXT`, or of the whole run \
                 `[get] p99 < 50ms`, `unknown < 20`"
            ),
            ScriptErrorKind::Misplaced { verb, belongs } => write!(f, "`{verb}` belongs {belongs}"),
            ScriptErrorKind::NothingToEnd => write!(f, "`end`, but no block is open"),
            ScriptErrorKind::NotEnded { verb } => write!(f, "this `{verb}` has no `end`"),
            ScriptErrorKind::EmptyMix => write!(f, "a mix needs at least one line `WEIGHT COMMAND`"),
            ScriptErrorKind::TooManyWorkers { wanted, max } => {
                write!(f, "clients times pipeline is {wanted}, and the maximum is {max}")
            }
            ScriptErrorKind::NotForHistory { why } => write!(f, "a history cannot contain this: {why}"),
            ScriptErrorKind::NoCluster => write!(
                f,
                "`kill` and `start` need the script to run under `synod cluster`, which owns the nodes' processes"
            ),
        }
    }
}

impl std::error::Error for ScriptError {}
