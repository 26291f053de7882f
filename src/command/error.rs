//! Why a line is not a command.

use super::lexer::{WordError, WordFault};
use super::quote::quote;
use clap::error::ErrorKind;
use synod_proto::kv::command::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// Why a line is not a valid command. Each message is a single line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the names say it")]
pub enum ParseError {
    /// The line has no words.
    #[error("no command")]
    Empty,
    /// A quote is not closed, or the line ends in a backslash.
    #[error("{}", WordFault::Quotes)]
    Quotes,
    /// The first word is not a command.
    #[error("unknown command {}", quote(verb.as_bytes()))]
    UnknownCommand { verb: String },
    /// An argument is missing, unexpected or invalid.
    #[error("{message}")]
    Usage { message: String },
    #[error("the key is empty: a key has 1 to {KEY_BYTES_MAX} bytes")]
    EmptyKey,
    /// The key has this many bytes, which is above the limit.
    #[error("the key has {bytes} bytes: a key has 1 to {KEY_BYTES_MAX}")]
    KeyTooLong { bytes: usize },
    /// The value has this many bytes, which is above the limit.
    #[error("the value has {bytes} bytes: a value has at most {VALUE_BYTES_MAX}")]
    ValueTooLong { bytes: usize },
    /// The command as a whole is above a limit.
    #[error("{message}")]
    TooLarge { message: String },
}

impl ParseError {
    /// The error code of [`ParseError::UnknownCommand`].
    pub(super) const UNKNOWN_COMMAND: &str = "unknown_command";

    /// An error about an argument.
    pub fn usage(message: impl Into<String>) -> ParseError {
        ParseError::Usage { message: message.into() }
    }

    /// The error code that the debug port sends after `ERR`.
    pub fn code(&self) -> &'static str {
        match self {
            ParseError::UnknownCommand { .. } => ParseError::UNKNOWN_COMMAND,
            ParseError::KeyTooLong { .. } | ParseError::ValueTooLong { .. } | ParseError::TooLarge { .. } => {
                "too_large"
            }
            ParseError::Empty | ParseError::Quotes | ParseError::Usage { .. } | ParseError::EmptyKey => "bad_request",
        }
    }
}

impl From<WordError> for ParseError {
    fn from(error: WordError) -> ParseError {
        let message = error.fault.to_string();
        match error.fault {
            WordFault::Quotes => ParseError::Quotes,
            WordFault::TooManyWords => ParseError::TooLarge { message },
            _ => ParseError::Usage { message },
        }
    }
}

impl From<clap::Error> for ParseError {
    /// Clap's error message as a single line, without usage and tips.
    fn from(error: clap::Error) -> ParseError {
        let text = error.to_string();
        let message_lines: Vec<&str> = text
            .lines()
            .map(str::trim)
            .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more information"))
            .filter(|line| !line.is_empty() && !line.starts_with("tip:"))
            .collect();
        let message = message_lines.join(" ");
        let message = message.strip_prefix("error: ").unwrap_or(&message);

        let message = match error.kind() {
            ErrorKind::MissingRequiredArgument => {
                message.replace("the following required arguments were not provided", "missing")
            }
            _ => message.to_string(),
        };
        ParseError::Usage { message }
    }
}
