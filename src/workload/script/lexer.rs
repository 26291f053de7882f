//! The words of a script with their positions.
//!
//! Quotes group words, but do not prevent the substitution of `$name` (`$$` is a dollar).

use super::error::{Position, ScriptError, ScriptErrorKind};
use synod_command::lexer::{self, WordError};

/// A word of a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Word {
    /// The word as a key or value, which may have any bytes.
    pub(super) bytes: Vec<u8>,
    /// The word as a verb, name or number. Bytes that are not UTF-8 are replaced.
    pub(super) text: String,
    pub(super) at: Position,
}

impl Word {
    pub(super) fn new(bytes: Vec<u8>, at: Position) -> Word {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        Word { bytes, text, at }
    }
}

/// The statements of a script, without blank lines and comments.
pub(super) fn statements(text: &[u8]) -> impl Iterator<Item = Result<Vec<Word>, ScriptError>> {
    lexer::statements(text).map(|statement| match statement {
        Ok(tokens) => {
            let words = tokens.into_iter().map(|token| {
                let line = token.line;
                let column = token.column;
                Word::new(token.bytes, Position { line, column })
            });
            Ok(words.collect())
        }
        Err(WordError { line, column, fault }) => {
            Err(ScriptError::new(Position { line, column }, ScriptErrorKind::Word(fault)))
        }
    })
}
