//! Parses the arguments of a verb. Errors contain the position of the argument.

use super::error::{Position, ScriptError, ScriptErrorKind};
use super::lexer::Word;
use super::program::LEADER;
use std::ffi::OsString;
use std::time::Duration;
use synod_command::{FaultCommand, ParseError};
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

/// The id of a node, or [`LEADER`].
pub(super) fn node(word: &Word) -> Result<NodeId, ScriptError> {
    match word.text.parse() {
        Ok(id @ 1..) => Ok(NodeId(id)),
        _ if word.text == "leader" => Ok(LEADER),
        _ => Err(ScriptError::new(word.at, ScriptErrorKind::Node { word: word.text.clone() })),
    }
}

/// A fault, whose peer may be [`LEADER`].
pub(super) fn fault(mut words: Vec<OsString>) -> Result<FaultCommand, ParseError> {
    // The debug port's parser knows only ids, so it gets a stand-in.
    if let [kind, peer, ..] = &mut words[..]
        && (kind == "drop" || kind == "delay")
        && let Some(direction @ ("" | ":in" | ":out")) = peer.to_str().and_then(|peer| peer.strip_prefix("leader"))
    {
        *peer = format!("1{direction}").into();
        let mut command = FaultCommand::from_words(&words)?;
        if let FaultCommand::Drop { peer, .. } | FaultCommand::Delay { peer, .. } = &mut command {
            *peer = LEADER;
        }
        return Ok(command);
    }

    FaultCommand::from_words(&words)
}
