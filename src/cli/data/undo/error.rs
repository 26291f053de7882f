//! Why an undo ends before it has written anything.

use crate::cli::data::history::{OTHER_SOURCES, is_compacted};
use crate::cli::data::show::show_error;
use crate::cli::{CliError, CliResult, Exit, Global};
use std::{fmt, io};
use synod_client::Cause;
use synod_client::blocking::Error;
use synod_command::console::print_error;
use synod_proto::wire::Code;

pub(super) enum UndoError {
    /// A request has failed.
    Cluster(Error),
    Local(CliError),
}

impl UndoError {
    /// The source has only a part of the mistake.
    pub(super) fn incomplete(why: impl fmt::Display) -> UndoError {
        CliError::new(Exit::No, format!("nothing was changed, because {why}")).into()
    }

    /// Shows the error with its next step. `is_one_key`: the command has `--key`.
    pub(super) fn show(self, global: &Global, is_one_key: bool) -> CliResult {
        let error = match self {
            UndoError::Cluster(error) => error,
            UndoError::Local(error) => return Err(error),
        };

        let next_step = if is_compacted(&error) {
            Some(OTHER_SOURCES)
        } else if is_forbidden(&error) && !is_one_key {
            Some("name keys that you may read with --prefix or --key")
        } else {
            None
        };
        let code = show_error(global, error);
        if let Some(next_step) = next_step {
            print_error(next_step);
        }
        code
    }
}

pub(super) fn is_forbidden(error: &Error) -> bool {
    matches!(error, Error::NotDone(failure) if failure.cause == Cause::Code(Code::Forbidden))
}

impl From<Error> for UndoError {
    fn from(error: Error) -> UndoError {
        UndoError::Cluster(error)
    }
}

impl From<CliError> for UndoError {
    fn from(error: CliError) -> UndoError {
        UndoError::Local(error)
    }
}

impl From<io::Error> for UndoError {
    fn from(error: io::Error) -> UndoError {
        UndoError::Local(error.into())
    }
}
