//! The exit codes of `synod`, and the mapping of outcomes to them.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use synod_client::probe::ReplyEnd;
use synod_client::{Cause, End, WrongCluster};
use synod_command::{Class, render};

/// Done; the answer is yes.
pub const DONE: u8 = 0;
/// Done; the answer is no: absent, mismatch, or an expectation that failed.
pub const NO: u8 = 1;
/// The command line, a script or an input file is wrong.
pub const USAGE: u8 = 2;
/// Certainly not done.
pub const NOT_DONE: u8 = 3;
/// Unknown: it may have taken effect, or may still do so.
pub const UNKNOWN: u8 = 4;
/// No endpoint could be reached; nothing was done.
pub const UNREACHABLE: u8 = 5;
/// The other side speaks another protocol or version or belongs to another cluster, or bytes are damaged; nothing was
/// done.
pub const PROTOCOL: u8 = 6;
/// A file or the data of a node is damaged. The same code as [`PROTOCOL`].
pub const DAMAGED: u8 = PROTOCOL;
/// The command of `lock`, `lease run` or `watch` exists and cannot be run. Shells have the same code, and the next one.
pub const CANNOT_RUN: u8 = 126;
/// The command of `lock`, `lease run` or `watch` does not exist.
pub const NOT_FOUND: u8 = 127;
/// Interrupted; the outcome of operations in flight is unknown.
pub const INTERRUPTED: u8 = 130;

/// The next step if no endpoint answers.
pub(super) const CHECK_ENDPOINTS: &str = "are the nodes up? Set their addresses with --endpoints or SYNOD_ENDPOINTS";

/// Part of `--help`.
pub const HELP: &str = "\
Exit codes:
  0    success
  1    negative result: key absent, comparison failed, or expectation not met
  2    usage error
  3    not done: the operation definitely had no effect
  4    unknown: the operation may or may not have taken effect
  5    no endpoint could be reached
  6    protocol, version or corruption error
  130  interrupted: the process is killed by the signal, which shells report as 130";

/// The exit code of an operation.
pub fn of(end: &End) -> u8 {
    match end {
        End::Done(served) if render::is_no(served) => NO,
        End::Done(_) => DONE,
        End::Unknown(_) => UNKNOWN,
        End::NotDone(failure) => match failure.cause {
            Cause::Rejected(_) => NO,
            Cause::NoEndpoint => UNREACHABLE,
            Cause::Protocol | Cause::ClusterReplaced => PROTOCOL,
            Cause::Code(_)
            | Cause::ConnectionLost
            | Cause::Deadline
            | Cause::TooManyOperations
            | Cause::Closed
            | Cause::Compacted
            | Cause::LockLost
            | Cause::LeaseLost => NOT_DONE,
        },
    }
}

/// The exit code of an error that ended a command early: a flag that cannot be used, nodes that are not of the pinned
/// cluster, or a failure of this process.
pub fn of_error(error: &io::Error) -> u8 {
    if let Some(wrong) = error.get_ref().and_then(|cause| cause.downcast_ref::<WrongCluster>()) {
        return if wrong.found.is_some() { PROTOCOL } else { UNREACHABLE };
    }
    match error.kind() {
        io::ErrorKind::InvalidInput if error.get_ref().is_some() => USAGE,
        _ => NOT_DONE,
    }
}

/// The exit code that passes on the end of another command.
pub fn of_process(status: ExitStatus) -> u8 {
    match (status.code(), status.signal()) {
        (Some(code), _) => u8::try_from(code).unwrap_or(u8::MAX),
        (None, signal) => of_signal(signal.unwrap_or_default()),
    }
}

/// What shells report of a process that a signal has ended.
pub fn of_signal(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

/// The exit code if a command cannot be started.
pub fn of_start(error: &io::Error) -> u8 {
    match error.kind() {
        io::ErrorKind::NotFound => NOT_FOUND,
        _ => CANNOT_RUN,
    }
}

/// The exit code of a reply of the debug port.
pub fn of_debug_reply(end: &ReplyEnd) -> u8 {
    match end {
        ReplyEnd::Ok => DONE,
        ReplyEnd::Err { code, .. } => match Class::of_error_code(code) {
            Class::Yes => DONE,
            Class::No => NO,
            Class::Invalid => USAGE,
            Class::NotDone => NOT_DONE,
            Class::Unknown => UNKNOWN,
        },
    }
}
