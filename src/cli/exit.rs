//! The exit codes of `synod`, and the mapping of outcomes to them.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use synod_client::probe::ReplyEnd;
use synod_client::{Cause, End, WrongCluster};
use synod_command::{Class, render};

/// How a command ends. The codes from 0 to 6 are ordered by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Exit {
    /// Done; the answer is yes.
    Done,
    /// Done; the answer is no: absent, mismatch, or an expectation that failed.
    No,
    /// The command line, a script or an input file is wrong.
    Usage,
    /// Certainly not done.
    NotDone,
    /// The operation may have taken effect, or may still do so.
    Unknown,
    /// No endpoint could be reached; nothing was done.
    Unreachable,
    /// The other side speaks another protocol or version or belongs to another cluster, or bytes are damaged; nothing
    /// was done.
    Protocol,
    /// The command of `lock`, `lease run` or `watch` exists and cannot be run. Shells have the same code, and the next one.
    CannotRun,
    /// The command of `lock`, `lease run` or `watch` does not exist.
    NotFound,
    /// The outcome of operations in flight is unknown.
    Interrupted,
    /// Any other code of a child process. Only [`Exit::from`] makes it, so that each number has one variant.
    Other(u8),
}

/// The next step if no endpoint answers.
pub(super) const CHECK_ENDPOINTS: &str = "are the nodes up? Set their addresses with --endpoints or SYNOD_ENDPOINTS";

/// Part of `--help`.
pub(super) const HELP: &str = "\
Exit codes:
  0    success
  1    negative result: key absent, comparison failed, or expectation not met
  2    usage error
  3    not done: the operation definitely had no effect
  4    unknown: the operation may or may not have taken effect
  5    no endpoint could be reached
  6    protocol, version or corruption error
  130  interrupted: the process is killed by the signal, which shells report as 130";

impl Exit {
    /// A file or the data of a node is damaged.
    pub(super) const DAMAGED: Exit = Exit::Protocol;

    pub(super) fn code(self) -> u8 {
        match self {
            Exit::Done => 0,
            Exit::No => 1,
            Exit::Usage => 2,
            Exit::NotDone => 3,
            Exit::Unknown => 4,
            Exit::Unreachable => 5,
            Exit::Protocol => 6,
            Exit::CannotRun => 126,
            Exit::NotFound => 127,
            Exit::Interrupted => 130,
            Exit::Other(code) => code,
        }
    }

    /// The exit code of an operation.
    pub(super) fn of(end: &End) -> Exit {
        match end {
            End::Done(served) if render::is_no(served) => Exit::No,
            End::Done(_) => Exit::Done,
            End::Unknown(_) => Exit::Unknown,
            End::NotDone(failure) => match failure.cause {
                Cause::Rejected(_) => Exit::No,
                Cause::NoEndpoint => Exit::Unreachable,
                Cause::Protocol | Cause::ClusterReplaced => Exit::Protocol,
                Cause::Code(_)
                | Cause::ConnectionLost
                | Cause::Deadline
                | Cause::TooManyOperations
                | Cause::Closed
                | Cause::Compacted
                | Cause::LockLost
                | Cause::LeaseLost => Exit::NotDone,
            },
        }
    }

    /// The exit code of an error that ended a command early: a flag that cannot be used, nodes that are not of the pinned
    /// cluster, or a failure of this process.
    pub(super) fn of_error(error: &io::Error) -> Exit {
        if let Some(wrong) = error.get_ref().and_then(|cause| cause.downcast_ref::<WrongCluster>()) {
            return if wrong.found.is_some() { Exit::Protocol } else { Exit::Unreachable };
        }
        match error.kind() {
            io::ErrorKind::InvalidInput if error.get_ref().is_some() => Exit::Usage,
            _ => Exit::NotDone,
        }
    }

    /// The exit code that passes on the end of another command.
    pub(super) fn of_process(status: ExitStatus) -> Exit {
        match (status.code(), status.signal()) {
            (Some(code), _) => u8::try_from(code).unwrap_or(u8::MAX).into(),
            (None, signal) => Exit::of_signal(signal.unwrap_or_default()),
        }
    }

    /// What shells report of a process that a signal has ended.
    pub(super) fn of_signal(signal: i32) -> Exit {
        u8::try_from(128 + signal).unwrap_or(u8::MAX).into()
    }

    /// The exit code if a command cannot be started.
    pub(super) fn of_start(error: &io::Error) -> Exit {
        match error.kind() {
            io::ErrorKind::NotFound => Exit::NotFound,
            _ => Exit::CannotRun,
        }
    }

    /// The exit code of a reply of the debug port.
    pub(super) fn of_debug_reply(end: &ReplyEnd) -> Exit {
        match end {
            ReplyEnd::Ok => Exit::Done,
            ReplyEnd::Err { code, .. } => match Class::of_error_code(code) {
                Class::Yes => Exit::Done,
                Class::No => Exit::No,
                Class::Invalid => Exit::Usage,
                Class::NotDone => Exit::NotDone,
                Class::Unknown => Exit::Unknown,
            },
        }
    }
}

impl From<u8> for Exit {
    fn from(code: u8) -> Exit {
        match code {
            0 => Exit::Done,
            1 => Exit::No,
            2 => Exit::Usage,
            3 => Exit::NotDone,
            4 => Exit::Unknown,
            5 => Exit::Unreachable,
            6 => Exit::Protocol,
            126 => Exit::CannotRun,
            127 => Exit::NotFound,
            130 => Exit::Interrupted,
            _ => Exit::Other(code),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_of_a_child_process_is_passed_on() {
        for code in 0..=u8::MAX {
            assert_eq!(Exit::of_process(ExitStatus::from_raw(i32::from(code) << 8)).code(), code);
        }
        assert_eq!(Exit::of_process(ExitStatus::from_raw(0)), Exit::Done);
        assert_eq!(Exit::of_signal(2), Exit::Interrupted);
    }
}
