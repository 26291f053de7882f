//! The error that ends a command.
//!
//! A command returns it, and `main` or the shell prints it. The parsers of flags and input files give only a reason,
//! because their caller knows the rest: the exit code, the name of the flag or file, and whether anything was written.

use super::Exit;
use std::{fmt, io};
use synod_command::ParseError;
use synod_command::console::print_error;

/// `Ok` has the exit code of a command that has printed its own result, which may be a failure of the cluster.
pub(super) type CliResult<T = Exit> = Result<T, CliError>;

#[derive(Debug)]
pub(super) enum CliError {
    /// The operating system failed this process, standard output cannot be written, or the connection flags are wrong.
    Io(io::Error),
    Failed {
        exit: Exit,
        message: String,
    },
}

impl CliError {
    pub(super) fn new(exit: Exit, message: impl fmt::Display) -> CliError {
        CliError::Failed { exit, message: message.to_string() }
    }

    pub(super) fn usage(message: impl fmt::Display) -> CliError {
        CliError::new(Exit::Usage, message)
    }

    pub(super) fn not_done(message: impl fmt::Display) -> CliError {
        CliError::new(Exit::NotDone, message)
    }

    pub(super) fn exit(&self) -> Exit {
        match self {
            CliError::Io(error) => Exit::of_error(error),
            CliError::Failed { exit, .. } => *exit,
        }
    }

    /// Prints the message, and returns the exit code.
    pub(super) fn report(self) -> Exit {
        print_error(&self.to_string());
        self.exit()
    }

    /// As [`CliError::report`], for a caller that goes on after a failed command, but not after an I/O error.
    pub(super) fn report_unless_io(self) -> io::Result<Exit> {
        match self {
            CliError::Io(error) => Err(error),
            failed => Ok(failed.report()),
        }
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CliError::Io(error) => error.fmt(f),
            CliError::Failed { message, .. } => f.write_str(message),
        }
    }
}

impl From<io::Error> for CliError {
    fn from(error: io::Error) -> CliError {
        CliError::Io(error)
    }
}

impl From<ParseError> for CliError {
    fn from(error: ParseError) -> CliError {
        CliError::usage(error)
    }
}
