//! Parses the arguments of a verb. Errors contain the position of the argument.

use super::error::{Position, ScriptError, ScriptErrorKind};
use super::lexer::Word;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::units::parse_duration;

/// The error for a statement with invalid arguments.
pub(super) fn usage(at: Position, usage: &'static str) -> ScriptError {
    ScriptError::new(at, ScriptErrorKind::Usage { usage })
}

/// The error for a statement that is not allowed here.
pub(super) fn misplaced(verb: &'static str, at: Position, belongs: &'static str) -> ScriptError {
    ScriptError::new(at, ScriptErrorKind::Misplaced { verb, belongs })
}

/// The only argument of a verb.
pub(super) fn only_argument<'w>(at: Position, rest: &'w [Word], form: &'static str) -> Result<&'w Word, ScriptError> {
    match rest {
        [word] => Ok(word),
        _ => Err(usage(at, form)),
    }
}

/// Checks that a verb has no arguments.
pub(super) fn no_arguments(at: Position, rest: &[Word], form: &'static str) -> Result<(), ScriptError> {
    match rest {
        [] => Ok(()),
        [..] => Err(usage(at, form)),
    }
}

/// A whole number within bounds.
pub(super) fn number(word: &Word, min: u64, max: u64) -> Result<u64, ScriptError> {
    let parsed = word.text.parse().ok().filter(|number| (min..=max).contains(number));
    parsed.ok_or_else(|| {
        let word_text = word.text.clone();
        let kind = ScriptErrorKind::Number { word: word_text, min, max };
        ScriptError::new(word.at, kind)
    })
}

/// A duration with its unit.
pub(super) fn duration(word: &Word) -> Result<Duration, ScriptError> {
    parse_duration(&word.text).map_err(|error| ScriptError::new(word.at, ScriptErrorKind::Unit(error)))
}

/// The id of a node.
pub(super) fn node(word: &Word) -> Result<NodeId, ScriptError> {
    let id = number(word, 1, u64::from(u16::MAX))?;
    Ok(NodeId(u16::try_from(id).expect("checked against the bound")))
}
