//! Why an undo ends before it has written anything.

use crate::cli::CliError;
use std::io;
use synod_client::Cause;
use synod_client::blocking::Error;
use synod_engine::salvage::{RestorePoint, Target};
use synod_proto::wire::Code;

pub(super) enum UndoError {
    /// A request has failed.
    Cluster(Error),
    Source(Shortfall),
    Local(CliError),
}

/// Why a source cannot show a mistake. `refusals::of_source` explains each case.
pub(super) enum Shortfall {
    Future { revision: u64, end: u64 },
    FlushLeftMemory,
    OtherCluster,
    LostWrites,
    FilesBeginLate { from: Target, first: RestorePoint, damage: Option<String> },
    FilesEndEarly { end: u64, damage: Option<String> },
    FilesEndBeforeDate(RestorePoint),
    Misdated { revision: u64, unix_ms: u64 },
}

pub(super) fn is_forbidden(error: &Error) -> bool {
    matches!(error, Error::NotDone(failure) if failure.cause == Cause::Code(Code::Forbidden))
}

impl From<Error> for UndoError {
    fn from(error: Error) -> UndoError {
        UndoError::Cluster(error)
    }
}

impl From<Shortfall> for UndoError {
    fn from(shortfall: Shortfall) -> UndoError {
        UndoError::Source(shortfall)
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
