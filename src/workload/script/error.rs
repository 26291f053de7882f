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
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the names say it")]
pub enum ScriptErrorKind {
    /// The file is not UTF-8.
    #[error("not UTF-8")]
    NotText,
    /// A character is wrong.
    #[error("{0}")]
    Word(WordFault),
    /// A word names no node.
    #[error("`{}` is neither a node's id nor `leader`", word.escape_debug())]
    Node { word: String },
    /// The first word of a line is not a verb.
    #[error("unknown verb `{verb}`; verbs are {}", super::verbs::verbs().join(", "))]
    UnknownVerb { verb: String },
    /// A data command or a fault has invalid arguments.
    #[error("{0}")]
    Command(ParseError),
    /// A statement has invalid arguments.
    #[error("write it as: {usage}")]
    Usage {
        /// The correct form.
        usage: &'static str,
    },
    /// A word is not a number within its bounds.
    #[error("`{word}` is not a whole number from {min} to {max}")]
    Number { word: String, min: u64, max: u64 },
    /// A word is not a duration or size.
    #[error("{0}")]
    Unit(UnitError),
    /// A word is not a valid name.
    #[error("`{word}` is not a valid name: letters, digits and `_`, not beginning with a digit")]
    BadName { word: String },
    /// A name is defined twice.
    #[error("`{name}` is already defined")]
    NameTaken { name: String },
    /// A `$name` is not defined above its use.
    #[error("no {kind} is named `{name}` above this line")]
    UnknownName {
        name: String,
        /// What the name should refer to.
        kind: &'static str,
    },
    /// The caller sets a parameter that the script does not have.
    #[error("the script has no `param {name}`")]
    UnknownParameter { name: String },
    /// A word is not a valid `expect`.
    #[error(
        "`{word}` is not a valid expectation: a class (done, not_done, unknown), an answer (ok, no, absent, found, \
         written, exists, not_found, cas_failed, not_held, not_a_number), the name of an error, `value [<] TEXT`, or \
         of the whole run `[get] p99 < 50ms`, `unknown < 20`"
    )]
    UnknownExpectation { word: String },
    /// A statement is not allowed here.
    #[error("`{verb}` belongs {belongs}")]
    Misplaced {
        verb: &'static str,
        /// Where the statement is allowed.
        belongs: &'static str,
    },
    /// An `end` without a block.
    #[error("`end`, but no block is open")]
    NothingToEnd,
    /// A block without an `end`.
    #[error("this `{verb}` has no `end`")]
    NotEnded { verb: &'static str },
    /// A mix without arms.
    #[error("a mix needs at least one line `WEIGHT COMMAND`")]
    EmptyMix,
    /// The script needs more workers than one process can drive.
    #[error("clients times pipeline is {wanted}, and the maximum is {max}")]
    TooManyWorkers { wanted: u64, max: u64 },
    /// A history cannot contain the operation.
    #[error("a history cannot contain this: {why}")]
    NotForHistory { why: &'static str },
    /// `kill` or `start` in a run that does not own the nodes' processes.
    #[error("`kill` and `start` need the script to run under `synod cluster`, which owns the nodes' processes")]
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

impl std::error::Error for ScriptError {}
